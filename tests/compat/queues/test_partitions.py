"""Running consumers get the records of a partition that is added to their topic."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from confluent_kafka import ShareConsumer
from harness.amqp import Inbox
from harness.processes import wait_until
from sqs.clients import Queue, bodies

from .operations import record

pytestmark = pytest.mark.tidelog_only


def send_to_new_partition(operator, rdkafka, topic, partition=1):
    operator.run("topic", "add-partitions", topic, "--total", partition + 1, "-y")
    rdkafka.wait_for_topic(topic, partition + 1)
    rdkafka.produce(topic, [record(b"new")], partition)


@pytest.mark.parametrize("partitions", [1, 2])
def test_a_long_poll_covers_an_added_partition(operator, rdkafka, sqs, partitions):
    queue = Queue(sqs, rdkafka.create_topic(partitions))
    with ThreadPoolExecutor() as pool:
        poll = pool.submit(queue.poll, WaitTimeSeconds=20)
        assert queue.poll(WaitTimeSeconds=1) == []
        send_to_new_partition(operator, rdkafka, queue.name, partitions)
        assert bodies(poll.result()) == ["new"]


def test_an_amqp_consumer_covers_an_added_partition(operator, rdkafka, channel, name):
    channel.queue_declare(name, durable=True)
    inbox = Inbox(channel, name, auto_ack=True)
    send_to_new_partition(operator, rdkafka, name)
    # The consumer's first request for records waits for 30 s.
    (message,) = wait_until(inbox.poll, "the record", timeout=20)
    assert message.body == b"new"


@pytest.mark.slow
def test_a_share_group_covers_an_added_partition(cluster, operator, rdkafka, topic, group):
    with ShareConsumer({"bootstrap.servers": cluster.bootstrap, "group.id": group}) as consumer:
        consumer.subscribe([topic])
        wait_until(lambda: list(consumer.poll(0.2)) or group in operator.run("queue", "list"), "it")
        send_to_new_partition(operator, rdkafka, topic)
        (message,) = wait_until(lambda: list(consumer.poll(0.2)), "the record", timeout=20)
        assert (message.partition(), message.value()) == (1, b"new")


@pytest.mark.slow
def test_only_the_active_consumer_gets_an_added_partition(operator, rdkafka, channel, name):
    channel.queue_declare(name, durable=True, arguments={"x-single-active-consumer": True})
    active, *standbys = (Inbox(channel, name, auto_ack=True) for _ in range(6))
    send_to_new_partition(operator, rdkafka, name)
    wait_until(lambda: any(inbox.poll() for inbox in [active, *standbys]), "the record")
    assert [message.body for message in active.messages] == [b"new"]
