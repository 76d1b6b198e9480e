"""When queues and exchanges end, and what they leave behind."""

from contextlib import closing

import pytest
from harness.amqp import (
    Channel,
    Inbox,
    Pika,
    bind_new,
    closes,
    declare,
    declare_exchange,
    drain,
    get,
    numbers,
    send,
)
from harness.clusters import Tidelog
from harness.processes import wait_until
from harness.rdkafka import Rdkafka, unique
from pika.exceptions import ChannelClosedByBroker, UnroutableError


def test_an_exclusive_queue_belongs_to_its_connection(clients: Pika, channel: Channel) -> None:
    owner = clients.channel(2)
    queue = declare(owner, exclusive=True)
    for use in (Channel.queue_declare, Channel.basic_get, Channel.queue_delete, Inbox):
        other = channel.connection.channel()
        with closes(other, 405):
            use(other, queue)
    send(channel, queue, b"anyone may publish")
    assert get(owner.connection.channel(), queue).body == b"anyone may publish"
    owner.connection.close()
    wait_until(lambda: not clients.has_queue(queue), "the queue to be deleted")


def test_an_auto_delete_queue_and_its_exchange_end_with_the_last_consumer(
    clients: Pika, channel: Channel
) -> None:
    queue = declare(channel, auto_delete=True)
    exchange = declare_exchange(channel, "fanout", auto_delete=True)
    channel.queue_bind(queue, exchange)
    first, last = (Inbox(clients.channel(broker), queue) for broker in (2, 3))
    first.channel.basic_cancel(first.tag)
    assert channel.queue_declare(queue, passive=True).method.consumer_count == 1
    last.channel.close()
    wait_until(lambda: not clients.has_queue(queue), "the queue to be deleted")
    with closes(channel, 404):
        channel.exchange_declare(exchange, passive=True)


@pytest.mark.slow
def test_an_unused_queue_expires(clients: Pika, channel: Channel) -> None:
    exchange = declare_exchange(channel, "fanout")
    used, unused = (declare(channel, {"x-expires": 3000}) for _ in range(2))
    Inbox(channel, used)
    channel.queue_bind(unused, exchange)

    # Declaring the queue would count as a use, but publishing does not.
    def is_gone() -> bool:
        try:
            channel.basic_publish(exchange, "", b"", mandatory=True)
        except UnroutableError:
            return True
        return False

    wait_until(is_gone, "the queue to expire")
    assert (clients.has_queue(used), clients.has_queue(unused)) == (True, False)


def test_purge_spares_the_unacked_messages(channel: Channel, queue: str) -> None:
    send(channel, queue, *numbers(4))
    held = get(channel, queue)
    assert channel.queue_purge(queue).method.message_count == 3
    channel.basic_nack(held.tag)
    assert (get(channel, queue).body, drain(channel, queue)) == (b"0", [])


@pytest.mark.slow
def test_deleting_a_queue_cancels_its_consumers_and_its_successor_starts_empty(
    clients: Pika, channel: Channel, queue: str
) -> None:
    consumer, cancelled = clients.channel(2), []
    consumer.add_on_cancel_callback(lambda frame: cancelled.append(frame.method.consumer_tag))
    consumer.basic_qos(prefetch_count=1)
    inbox = Inbox(consumer, queue)
    send(channel, queue, *numbers(3))
    inbox.wait(1)
    assert channel.queue_delete(queue).method.message_count == 2
    wait_until(lambda: inbox.poll() and cancelled == [inbox.tag], "the cancellation")

    channel.queue_declare(queue, durable=True)
    send(channel, queue, b"new")
    assert drain(consumer, queue) == [b"new"]


def test_any_name_is_a_valid_queue_name(channel: Channel) -> None:
    prefix = unique("name")
    names = [f"{prefix} ü/:", f"{prefix} ü:/", f"__{prefix}", prefix.ljust(255, "x")]
    for name in names:
        channel.queue_declare(name, durable=True)
        send(channel, name, name.encode())
    assert [drain(channel, name) for name in names] == [[name.encode()] for name in names]


@pytest.mark.tidelog_only
def test_virtual_hosts_need_no_setup_and_are_separate(clients: Pika, queue: str) -> None:
    other = clients.channel(virtual_host="staging")
    with pytest.raises(ChannelClosedByBroker, match="404"):
        other.connection.channel().queue_declare(queue, passive=True)
    other.queue_declare(queue)
    send(other, queue, b"staged")
    assert get(other, queue).body == b"staged"
    assert drain(clients.channel(), queue) == []


@pytest.mark.slow
@pytest.mark.tidelog_only
def test_a_thousand_exclusive_queues_leave_nothing_behind(own_cluster: Tidelog) -> None:
    def leftovers() -> tuple[set[str], int]:
        paths = own_cluster.folder.glob("data*/**/")
        return set(Rdkafka(own_cluster.bootstrap).topics()), len(list(paths))

    with closing(Pika(own_cluster)) as clients:
        exchange = declare_exchange(clients.channel(heartbeat=0), "fanout")
        before = leftovers()
        for round_ in range(100):
            channel = clients.channel(round_ % 3 + 1)
            queues = [bind_new(channel, exchange) for _ in range(10)]
            channel.basic_publish(exchange, "", b"hello")
            assert get(channel, queues[-1]).body == b"hello"
            channel.connection.close()
        # This fails if a binding is left.
        clients.channel().exchange_delete(exchange, if_unused=True)
    wait_until(lambda: leftovers() == before, "the topics and their folders to be deleted", 180)
    assert own_cluster.cli.query("queue", "list") == []
