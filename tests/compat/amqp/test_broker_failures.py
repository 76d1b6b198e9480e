"""What AMQP clients see when a broker is killed."""

import json
import time
from collections.abc import Iterator
from contextlib import closing

import pytest
from harness.amqp import Inbox, Pika, bodies, closes, declare, drain, get, numbers, ready, send
from harness.clusters import Tidelog
from harness.processes import wait_until
from harness.rdkafka import Rdkafka
from pika.exceptions import ConnectionClosedByBroker, NackError

# RabbitMQ reveals the leader of a queue only to its own tools.
pytestmark = [pytest.mark.slow, pytest.mark.tidelog_only]


@pytest.fixture
def clients(own_cluster: Tidelog) -> Iterator[Pika]:
    with closing(Pika(own_cluster)) as opened:
        yield opened


def roles(cluster: Tidelog, queue: str) -> list[int]:
    """Returns the queue's leader, and then the other brokers."""
    leader = wait_until(lambda: max(Rdkafka(cluster.bootstrap).leader(queue), 0), "a leader")
    return [leader, *(broker for broker in cluster.ids if broker != leader)]


def test_each_order_is_booked_once_although_the_leader_is_killed(
    own_cluster: Tidelog, clients: Pika
) -> None:
    clients.channel().queue_declare("orders")
    leader, survivor, _ = roles(own_cluster, "orders")
    inventory = Inbox(clients.channel(survivor), "orders", auto_ack=True)
    orders = [json.dumps({"order": number, "quantity": 2}).encode() for number in (1, 2)]

    def stock_after(count: int) -> int:
        shop = clients.channel(survivor)
        shop.queue_declare("orders")
        send(shop, "orders", orders[count - 1])
        shop.connection.close()
        return 100 - sum(json.loads(it.body)["quantity"] for it in inventory.wait(count))

    assert stock_after(1) == 98
    own_cluster.brokers[leader].kill()
    assert stock_after(2) == 96
    assert bodies(inventory.messages) == orders
    assert [it.value for it in own_cluster.cli.consume("orders", "--from", "earliest")] == orders
    assert [it.value for it in Rdkafka(own_cluster.bootstrap).consume("orders", 2)] == orders


def test_publishes_and_held_messages_survive_the_leader(
    own_cluster: Tidelog, clients: Pika
) -> None:
    queue = declare(clients.channel())
    leader, *survivors = roles(own_cluster, queue)
    publisher, consumer = (clients.channel(broker) for broker in survivors)
    inbox, messages = Inbox(consumer, queue), numbers(4000)
    send(publisher, queue, *messages[:2000])
    inbox.wait(100)
    own_cluster.brokers[leader].kill()
    send(publisher, queue, *messages[2000:])
    publisher.close()
    assert bodies(inbox.wait(4000)) == messages
    consumer.basic_ack(0, multiple=True)
    consumer.close()
    assert ready(clients.channel(survivors[0]), queue) == 0


def test_what_a_killed_brokers_clients_held_is_released(
    own_cluster: Tidelog, clients: Pika
) -> None:
    doomed, other = clients.channel(1), clients.channel(2, heartbeat=0)
    queue, exclusive = declare(doomed), declare(doomed, exclusive=True)
    reclaimed = declare(doomed, exclusive=True)
    send(doomed, queue, b"held")
    get(doomed, queue)
    own_cluster.brokers[1].kill()
    message = get(other, queue)
    assert (message.body, message.method.redelivered) == (b"held", True)
    other.queue_declare(reclaimed, durable=True, exclusive=True)
    wait_until(lambda: not clients.has_queue(exclusive, 2), "the queue to be deleted", 120)
    assert ready(other, reclaimed) == 0


def test_without_a_quorum_no_publish_looks_successful(own_cluster: Tidelog, clients: Pika) -> None:
    confirmed, plain = clients.channel(heartbeat=0), clients.channel(heartbeat=0)
    queue = declare(confirmed)
    confirmed.confirm_delivery()
    for broker in (2, 3):
        own_cluster.brokers[broker].kill()
    send(plain, queue, b"unconfirmed")
    with pytest.raises(NackError):
        send(confirmed, queue, b"nacked")
    with closes(plain, 541):
        plain.connection.process_data_events()


def test_a_commit_survives_the_leader_and_then_its_own_broker(
    own_cluster: Tidelog, clients: Pika
) -> None:
    queue = declare(clients.channel())
    leader, own, other = roles(own_cluster, queue)
    tx = clients.channel(own, heartbeat=0)
    send(tx, queue, b"input")
    tx.tx_select()
    tx.basic_ack(get(tx, queue).tag)
    send(tx, queue, b"output")
    own_cluster.brokers[leader].kill()
    tx.tx_commit()
    own_cluster.brokers[own].kill()
    own_cluster.start(leader)
    channel = clients.channel(other, heartbeat=0)
    assert get(channel, queue, auto_ack=True).body == b"output"
    # A lost ack would show only when the killed broker's lease ends.
    time.sleep(15)
    assert drain(channel, queue) == []


def test_without_a_quorum_an_ack_is_not_committed(own_cluster: Tidelog, clients: Pika) -> None:
    tx = clients.channel(heartbeat=0)
    queue = declare(tx)
    send(tx, queue, b"input")
    tx.tx_select()
    tx.basic_ack(get(tx, queue).tag)
    for broker in (2, 3):
        own_cluster.brokers[broker].kill()
    with closes(tx, 541, "the transaction may be committed in part"):
        tx.tx_commit()


def test_queues_bindings_and_acks_survive_a_full_restart(
    own_cluster: Tidelog, clients: Pika
) -> None:
    channel = clients.channel()
    queue = declare(channel)
    channel.queue_bind(queue, "amq.topic", "orders.#")
    send(channel, queue, b"acked", b"unacked", b"ready")
    channel.basic_ack(get(channel, queue).tag)
    get(channel, queue)
    own_cluster.brokers[1].stop()
    with pytest.raises(ConnectionClosedByBroker, match="320"):
        wait_until(channel.connection.process_data_events, "the broker to close the connection")
    for broker in own_cluster.ids:
        own_cluster.brokers[broker].kill()
    for broker in own_cluster.ids:
        own_cluster.start(broker)
    own_cluster.wait_until_healthy()

    channel = clients.channel(2)
    channel.basic_publish("amq.topic", "orders.new", b"routed")
    wait_until(lambda: ready(channel, queue) == 3, "the unacked message to return")
    assert drain(channel, queue) == [b"unacked", b"ready", b"routed"]


def test_the_single_active_consumer_stays_alone_after_a_failover(
    own_cluster: Tidelog, clients: Pika
) -> None:
    queue = declare(clients.channel(), {"x-single-active-consumer": True})
    leader, *survivors = roles(own_cluster, queue)
    active, standby = (Inbox(clients.channel(broker), queue) for broker in survivors)
    publisher = clients.channel(survivors[1])
    publisher.confirm_delivery()
    send(publisher, queue, b"held")
    active.wait(1)
    own_cluster.brokers[leader].kill()
    send(publisher, queue, b"next")
    assert bodies(active.wait(2)) == [b"held", b"next"]
    assert standby.poll() == []
