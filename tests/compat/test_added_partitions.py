"""A group with `auto.offset.reset=latest` reads the partitions that are newer than its subscription."""

import pytest
from confluent_kafka.admin import NewPartitions
from harness.rdkafka import Member, poll_until, result, wait_for_shares
from harness.records import numbered

pytestmark = pytest.mark.tidelog_only

CLASSIC = {"group_protocol": "classic", "heartbeat_interval_ms": 100}
PROTOCOLS = {
    "eager": CLASSIC,
    "cooperative": {**CLASSIC, "partition_assignment_strategy": "cooperative-sticky"},
    "consumer": {"group_protocol": "consumer"},
}


@pytest.fixture
def join(rdkafka, group):
    def join(protocol, *topics):
        consumer = rdkafka.consumer(group, auto_offset_reset="latest", **PROTOCOLS[protocol])
        return Member(consumer, *topics)

    return join


def grow(rdkafka, topic, old, new):
    """Adds partitions with two records each."""
    result(rdkafka.admin.create_partitions([NewPartitions(topic, new)]))
    rdkafka.wait_for_topic(topic, new)
    for partition in range(old, new):
        rdkafka.produce(topic, numbered(2), partition)


def assert_read(members, partitions):
    def read():
        return sorted((m.partition(), m.offset()) for member in members for m in member.messages)

    expected = [(partition, offset) for partition in partitions for offset in range(2)]
    poll_until(members, lambda: len(read()) >= len(expected), "the records of the new partitions")
    assert read() == expected


@pytest.mark.parametrize("then", PROTOCOLS)
def test_a_stopped_group_reads_them_and_shows_their_lag(cluster, rdkafka, group, join, then):
    topic = rdkafka.create_topic(partitions=2)
    rdkafka.produce(topic, numbered(2), 1)
    first = join("eager", topic)
    wait_for_shares([first], 2)
    first.consumer.close()
    grow(rdkafka, topic, 2, 4)
    # This commit is newer than the records of the new partitions.
    rdkafka.commit(group, topic, 0)
    shown = cluster.cli.run("group", "describe", group, "--lag")
    assert all(f"{topic}\t{partition}\t" in shown for partition in (2, 3)), shown
    # Partition 1 is as old as the subscription, so `latest` skips its records.
    assert_read([join(then, topic)], [2, 3])


@pytest.mark.parametrize(
    ("running", "joining"), [("eager", "eager"), ("cooperative",) * 2, ("eager", "consumer")]
)
def test_a_running_group_reads_them_although_it_notices_late(rdkafka, join, running, joining):
    topic = rdkafka.create_topic()
    first = join(running, topic)
    wait_for_shares([first], 1)
    grow(rdkafka, topic, 1, 4)
    # A join makes the leader look at the topic again.
    second = join(joining, topic)
    first.consumer.list_topics(topic)
    assert_read([first, second], [1, 2, 3])


def test_a_group_reads_a_topic_that_is_created_again_after_it_subscribed(rdkafka, join):
    topic = rdkafka.create_topic()
    first = join("eager", topic)
    wait_for_shares([first], 1)
    first.consumer.close()
    result(rdkafka.admin.delete_topics([topic]))
    rdkafka.create_topic(partitions=2, name=topic)
    for partition in range(2):
        rdkafka.produce(topic, numbered(2), partition)
    assert_read([join("eager", topic)], [0, 1])
