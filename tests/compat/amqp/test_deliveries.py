"""Prefetch, acks, requeueing, dead letters, and what a message keeps on its way."""

import random
import time
from datetime import UTC, datetime
from decimal import Decimal

import amqp
import pytest
from harness.amqp import (
    QUORUM,
    Channel,
    Inbox,
    Pika,
    bind_new,
    bodies,
    declare,
    declare_exchange,
    drain,
    get,
    numbers,
    ready,
    send,
)
from harness.clusters import Tidelog
from harness.processes import wait_until
from harness.rdkafka import unique
from pika.exceptions import NackError


def dead_letters_to(queue: str) -> dict[str, str]:
    return {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": queue}


def test_properties_and_headers_arrive_unchanged(channel: Channel, queue: str) -> None:
    headers = {
        "text": "größe",
        "bytes": b"\xff\x00",
        "numbers": [-1, 1 << 40, Decimal("1.25")],
        "table": {"flag": True, "void": None, "empty": {}},
        "time": datetime(2024, 2, 29, 12, tzinfo=UTC),
    }
    properties = {
        "content_type": "application/json",
        "content_encoding": "gzip",
        "headers": headers,
        "delivery_mode": 2,
        "priority": 3,
        "correlation_id": "call",
        "reply_to": "replies",
        "expiration": "600000",
        "message_id": "id",
        "timestamp": 1_700_000_000,
        "type": "order",
        "user_id": "guest",
        "app_id": "shop",
    }
    send(channel, queue, b"{}", **properties)
    send(channel, queue, b"")
    full, bare = get(channel, queue), get(channel, queue)
    assert {name: getattr(full.properties, name) for name in properties} == properties
    assert (full.method.message_count, bare.method.message_count) == (1, 0)
    assert (bare.body, set(vars(bare.properties).values())) == (b"", {None})


def test_the_largest_body_is_split_into_each_clients_frames(
    clients: Pika, channel: Channel, queue: str
) -> None:
    body = random.randbytes(4 << 20)
    send(channel, queue, body)
    assert get(clients.channel(2, frame_max=8192), queue, auto_ack=True).body == body


def test_prefetch_limits_the_unacked_messages(channel: Channel, queue: str) -> None:
    send(channel, queue, *numbers(10))
    channel.basic_qos(prefetch_count=3)
    inbox = Inbox(channel, queue)
    second = inbox.wait(3)[1]
    assert (ready(channel, queue), len(inbox.poll())) == (7, 3)
    channel.basic_ack(second.tag, multiple=True)
    inbox.wait(5)
    assert (ready(channel, queue), bodies(inbox.poll())) == (5, numbers(5))


def test_a_global_prefetch_is_shared_by_the_channels_consumers(channel: Channel) -> None:
    queues = [declare(channel), declare(channel)]
    for queue in queues:
        send(channel, queue, *numbers(3))
    channel.basic_qos(prefetch_count=4, global_qos=True)
    inboxes = [Inbox(channel, queue) for queue in queues]

    def received() -> int:
        return sum(len(inbox.poll()) for inbox in inboxes)

    wait_until(lambda: received() >= 4, "4 messages")
    wait_until(lambda: sum(ready(channel, it) for it in queues) == 2, "2 messages to stay ready")
    assert received() == 4
    channel.basic_ack(0, multiple=True)
    wait_until(lambda: received() == 6, "the other messages")


@pytest.mark.parametrize("how", ["nack", "reject", "recover", "close"])
def test_a_requeued_message_keeps_its_place(channel: Channel, queue: str, how: str) -> None:
    send(channel, queue, b"first", b"second")
    holder = channel.connection.channel()
    tag = get(holder, queue).tag
    {
        "nack": lambda: holder.basic_nack(tag),
        "reject": lambda: holder.basic_reject(tag),
        "recover": lambda: holder.basic_recover(requeue=True),
        "close": holder.close,
    }[how]()
    wait_until(lambda: ready(channel, queue) == 2, "the message to return")
    again = [get(channel, queue) for _ in range(2)]
    assert [(it.body, it.method.redelivered) for it in again] == [
        (b"first", True),
        (b"second", False),
    ]


def test_acked_and_discarded_messages_do_not_return(channel: Channel, queue: str) -> None:
    send(channel, queue, *numbers(5))
    holder = channel.connection.channel()
    tags = [message.tag for message in Inbox(holder, queue).wait(5)]
    holder.basic_ack(tags[3])
    holder.basic_nack(tags[1], multiple=True, requeue=False)
    holder.close()
    wait_until(lambda: ready(channel, queue) == 2, "the unacked messages to return")
    assert drain(channel, queue) == [b"2", b"4"]


def test_a_cancelled_consumer_can_still_ack(channel: Channel, queue: str) -> None:
    inbox = Inbox(channel.connection.channel(), queue)
    send(channel, queue, b"held")
    (held,) = inbox.wait(1)
    inbox.channel.basic_cancel(inbox.tag)
    send(channel, queue, b"later")
    inbox.channel.basic_ack(held.tag)
    inbox.channel.close()
    later = get(channel, queue, auto_ack=True)
    assert (later.body, later.method.redelivered, drain(channel, queue)) == (b"later", False, [])


def test_a_rejected_message_goes_to_the_dead_letter_exchange(channel: Channel) -> None:
    exchange = declare_exchange(channel, "direct")
    queue = declare(channel, {"x-dead-letter-exchange": exchange})
    dead = bind_new(channel, exchange, queue)
    send(channel, queue, b"poison", message_id="7", headers={"tenant": "a"})
    channel.basic_reject(get(channel, queue).tag, requeue=False)

    method, properties, body = get(channel, dead)
    assert (method.exchange, method.routing_key, method.redelivered) == (exchange, queue, False)
    assert (body, properties.message_id, properties.headers["tenant"]) == (b"poison", "7", "a")
    (death,) = properties.headers["x-death"]
    assert isinstance(death.pop("time"), datetime)
    expected = {"count": 1, "reason": "rejected", "queue": queue, "exchange": ""}
    assert death == {**expected, "routing-keys": [queue]}
    assert properties.headers["x-first-death-queue"] == queue


@pytest.mark.parametrize("replaced", [False, True], ids=["own keys", "dead-letter key"])
def test_a_dead_letter_is_routed_by_cc_unless_its_keys_are_replaced(
    channel: Channel, replaced: bool
) -> None:
    exchange = declare_exchange(channel, "direct")
    key = {"x-dead-letter-routing-key": "new"} if replaced else {}
    queue = declare(channel, {"x-dead-letter-exchange": exchange, **key})
    by_copy, by_new = bind_new(channel, exchange, "copy"), bind_new(channel, exchange, "new")
    send(channel, queue, b"poison", headers={"CC": ["copy"]})
    channel.basic_reject(get(channel, queue).tag, requeue=False)
    reached, missed = (by_new, by_copy) if replaced else (by_copy, by_new)
    assert get(channel, reached).properties.headers["CC"] == ["copy"]
    assert drain(channel, missed) == []


def test_messages_expire_without_a_consumer(channel: Channel, queue: str) -> None:
    by_queue = declare(channel, {"x-message-ttl": 100, **dead_letters_to(queue)})
    by_message = declare(channel, dead_letters_to(queue))
    send(channel, by_queue, b"by queue")
    assert get(channel, queue).properties.headers["x-first-death-reason"] == "expired"

    send(channel, by_message, b"by message", expiration="100")
    send(channel, by_message, b"kept")
    _, properties, body = get(channel, queue)
    assert (body, properties.expiration) == (b"by message", None)
    assert properties.headers["x-death"][0]["original-expiration"] == "100"
    assert (drain(channel, by_queue), drain(channel, by_message)) == ([], [b"kept"])


def test_a_retry_loop_through_a_waiting_queue_counts_its_rounds(channel: Channel) -> None:
    waiting = unique("waiting")
    work = declare(channel, dead_letters_to(waiting))
    arguments = {"x-message-ttl": 100, **dead_letters_to(work)}
    channel.queue_declare(waiting, durable=True, arguments=arguments)
    inbox = Inbox(channel, work)
    send(channel, work, b"job")
    for count in (1, 2):
        channel.basic_nack(inbox.wait(count)[-1].tag, requeue=False)
    deaths = inbox.wait(3)[-1].properties.headers["x-death"]
    summary = [(it["queue"], it["reason"], it["count"]) for it in deaths]
    assert summary == [(waiting, "expired", 2), (work, "rejected", 2)]


def test_the_delivery_limit_dead_letters_a_message(channel: Channel, queue: str) -> None:
    limited = declare(channel, {**QUORUM, "x-delivery-limit": 2, **dead_letters_to(queue)})
    inbox = Inbox(channel, limited)
    send(channel, limited, b"poison")
    for count in (1, 2, 3):
        channel.basic_reject(inbox.wait(count)[-1].tag)
    assert get(channel, queue).properties.headers["x-first-death-reason"] == "delivery_limit"
    counts = [(it.properties.headers or {}).get("x-delivery-count", 0) for it in inbox.poll()]
    assert counts == [0, 1, 2]


@pytest.mark.tidelog_only
def test_a_nack_does_not_count_against_the_delivery_limit(channel: Channel) -> None:
    queue = declare(channel, {**QUORUM, "x-delivery-limit": 0})
    inbox = Inbox(channel, queue)
    send(channel, queue, b"patient")
    for count in (1, 2):
        channel.basic_nack(inbox.wait(count)[-1].tag)
    assert bodies(inbox.wait(3)) == [b"patient"] * 3


def test_each_consumer_keeps_the_prefetch_count_that_it_started_with(channel: Channel) -> None:
    counts = (3, 1, 4)
    queues, inboxes = [declare(channel) for _ in counts], []
    for queue, count in zip(queues, counts, strict=True):
        channel.basic_qos(prefetch_count=count)
        inboxes.append(Inbox(channel, queue))
    for queue in queues:
        send(channel, queue, *numbers(5))
    for inbox, count in zip(inboxes, counts, strict=True):
        inbox.wait(count)
    assert [ready(channel, queue) for queue in queues] == [2, 4, 1]


@pytest.mark.tidelog_only
def test_a_new_prefetch_count_reaches_a_running_consumer_of_celerys_client(
    clients: Pika, channel: Channel, queue: str
) -> None:
    send(channel, queue, *numbers(3))
    with amqp.Connection(clients.addresses[1]) as connection:
        consumer = connection.channel()
        consumer.basic_qos(0, 1, False)
        consumer.basic_consume(queue, callback=lambda _: None)
        wait_until(lambda: ready(channel, queue) == 2, "the first delivery")
        consumer.basic_qos(0, 2, False)
        wait_until(lambda: ready(channel, queue) == 1, "the second delivery")


def test_a_full_queue_drops_its_oldest_messages(channel: Channel, queue: str) -> None:
    short = declare(channel, {"x-max-length": 2, **dead_letters_to(queue)})
    send(channel, short, *numbers(4))
    dropped = Inbox(channel, queue).wait(2)
    assert (bodies(dropped), drain(channel, short)) == ([b"0", b"1"], [b"2", b"3"])
    assert dropped[0].properties.headers["x-first-death-reason"] == "maxlen"


def test_a_full_queue_can_nack_publishes_instead(channel: Channel) -> None:
    short = declare(channel, {"x-max-length": 2, "x-overflow": "reject-publish"})
    send(channel, short, *numbers(2))
    with pytest.raises(NackError):
        send(channel, short, b"too many")
    assert drain(channel, short) == numbers(2)


def test_a_single_active_consumer_hands_over(clients: Pika, channel: Channel) -> None:
    queue = declare(channel, {"x-single-active-consumer": True})
    first, second = (Inbox(clients.channel(broker), queue) for broker in (2, 3))
    send(channel, queue, *numbers(4))
    first.channel.basic_ack(first.wait(4)[1].tag, multiple=True)
    assert second.poll() == []
    first.channel.close()
    assert bodies(second.wait(2)) == [b"2", b"3"]


def test_a_message_that_would_expire_in_a_cycle_is_dropped(channel: Channel) -> None:
    first, second = unique("first"), unique("second")
    for name, target in ((first, second), (second, first)):
        arguments = {**dead_letters_to(target), "x-max-length": 1}
        channel.queue_declare(name, durable=True, arguments=arguments)
    send(channel, first, b"a", b"b")
    wait_until(lambda: ready(channel, second) == 1, "the first dead letter")
    # This pushes "b" to the second queue, which pushes "a" back towards the first.
    send(channel, first, b"c")
    time.sleep(2)
    assert [get(channel, name).body for name in (first, second)] == [b"c", b"b"]


@pytest.mark.tidelog_only
def test_a_dead_letter_that_one_queue_refuses_is_not_repeated_in_the_others(
    channel: Channel,
) -> None:
    exchange = declare_exchange(channel, "fanout")
    full = declare(channel, {"x-max-length": 1, "x-overflow": "reject-publish"})
    roomy, source = declare(channel), declare(channel, {"x-dead-letter-exchange": exchange})
    for target in (full, roomy):
        channel.queue_bind(target, exchange)
    send(channel, full, b"in the way")
    send(channel, source, b"dead")
    channel.basic_reject(get(channel, source).tag, requeue=False)
    wait_until(lambda: ready(channel, roomy) == 1, "the first copy")
    channel.basic_ack(get(channel, full).tag)
    assert get(channel, full).body == b"dead"
    assert ready(channel, roomy) == 1


@pytest.mark.tidelog_only
def test_an_ack_and_the_next_delivery_share_a_quorum_write(
    cluster: Tidelog, channel: Channel, queue: str
) -> None:
    send(channel, queue, *numbers(200))
    channel.basic_qos(prefetch_count=1)
    before = cluster.metric("tidelog_raft_proposals_total")
    for body, (method, _, received) in zip(numbers(200), channel.consume(queue), strict=False):
        assert received == body
        channel.basic_ack(method.delivery_tag)
    assert cluster.metric("tidelog_raft_proposals_total") - before <= 300
