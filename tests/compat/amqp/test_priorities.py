"""Queues with `x-max-priority` or `x-max-length-bytes`."""

import pytest
from harness.amqp import Inbox, bodies, closes, declare, drain, get, numbers, ready, send
from harness.processes import wait_until
from pika.exceptions import NackError

PRIORITIES = {"x-max-priority": 5}


def dead_lettering_to(queue):
    return {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": queue}


def test_higher_priorities_come_first_and_each_keeps_its_order(channel):
    queue = declare(channel, PRIORITIES)
    send(channel, queue, b"none")
    for body, priority in [(b"0", 0), (b"3a", 3), (b"5", 5), (b"above 5", 200), (b"3b", 3)]:
        send(channel, queue, body, priority=priority)
    assert ready(channel, queue) == 6
    assert get(channel, queue, auto_ack=True).properties.priority == 5
    assert drain(channel, queue) == [b"above 5", b"3a", b"3b", b"none", b"0"]


def test_a_queue_without_priorities_keeps_the_order_of_arrival(channel, queue):
    send(channel, queue, b"low", priority=1)
    send(channel, queue, b"high", priority=9)
    assert drain(channel, queue) == [b"low", b"high"]


def test_an_urgent_message_is_the_next_one_of_a_busy_consumer(channel, clients):
    queue = declare(channel, PRIORITIES)
    send(channel, queue, *numbers(20))
    consumer = clients.channel(2)
    consumer.basic_qos(prefetch_count=1)
    inbox = Inbox(consumer, queue)
    [first] = inbox.wait(1)
    send(channel, queue, b"urgent", priority=1)
    consumer.basic_ack(first.tag)
    consumer.basic_ack(inbox.wait(2)[1].tag)
    assert bodies(inbox.wait(3)) == [b"0", b"urgent", b"1"]


def test_a_requeued_message_keeps_its_priority(channel):
    queue = declare(channel, PRIORITIES)
    send(channel, queue, b"low")
    send(channel, queue, b"high", priority=2)
    channel.basic_nack(get(channel, queue).tag)
    assert drain(channel, queue) == [b"high", b"low"]


def test_messages_of_every_priority_expire_and_keep_it_as_dead_letters(channel):
    dead = declare(channel, PRIORITIES)
    queue = declare(channel, PRIORITIES | dead_lettering_to(dead) | {"x-message-ttl": 100})
    send(channel, queue, b"low 1", b"low 2")
    send(channel, queue, b"high 1", b"high 2", priority=4)
    wait_until(lambda: ready(channel, dead) == 4, "the dead letters")
    assert drain(channel, dead) == [b"high 1", b"high 2", b"low 1", b"low 2"]


def test_a_purge_counts_the_messages_of_every_priority(channel):
    queue = declare(channel, PRIORITIES)
    for priority in range(3):
        send(channel, queue, *numbers(4), priority=priority)
    assert channel.queue_purge(queue).method.message_count == 12
    send(channel, queue, b"later")
    assert drain(channel, queue) == [b"later"]


@pytest.mark.parametrize(
    "arguments", [{"x-max-priority": 256}, {"x-max-priority": -1}, {"x-max-length-bytes": "1k"}]
)
def test_an_invalid_limit_is_refused(channel, arguments):
    with closes(channel, 406, next(iter(arguments))):
        declare(channel, arguments)


def test_a_byte_limit_dead_letters_the_oldest_messages(channel):
    dead = declare(channel)
    queue = declare(channel, {"x-max-length-bytes": 10} | dead_lettering_to(dead))
    send(channel, queue, b"aaaa", b"bbb", b"ccc", headers={"not counted": "x" * 100})
    assert ready(channel, queue) == 3
    send(channel, queue, b"ddddd")
    wait_until(lambda: ready(channel, dead) == 2, "the dead letters")
    letter = get(channel, dead, auto_ack=True)
    assert (letter.body, letter.properties.headers["x-death"][0]["reason"]) == (b"aaaa", "maxlen")
    assert drain(channel, queue) == [b"ccc", b"ddddd"]


def test_a_byte_limit_rejects_publishes_and_ignores_unacked_messages(channel):
    queue = declare(channel, {"x-max-length-bytes": 10, "x-overflow": "reject-publish"})
    send(channel, queue, b"aaaaaa", b"bbbb")
    with pytest.raises(NackError):
        send(channel, queue, b"c")
    get(channel, queue)
    send(channel, queue, b"dddddd")
    assert drain(channel, queue) == [b"bbbb", b"dddddd"]


# RabbitMQ evicts the most urgent message.
@pytest.mark.tidelog_only
def test_a_length_limit_evicts_the_lowest_priority(channel):
    queue = declare(channel, PRIORITIES | {"x-max-length": 3})
    send(channel, queue, b"high 1", b"high 2", priority=2)
    send(channel, queue, b"low 1", b"low 2", b"low 3")
    wait_until(lambda: ready(channel, queue) == 3, "the evictions")
    assert drain(channel, queue) == [b"high 1", b"high 2", b"low 3"]
