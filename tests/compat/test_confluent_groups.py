"""Consumer groups of both protocols, and committed offsets, with confluent-kafka."""

import pytest
from confluent_kafka import OFFSET_INVALID, KafkaError, TopicPartition
from confluent_kafka.admin import NewPartitions
from harness.processes import TIMEOUT_S, wait_until
from harness.rdkafka import (
    Member,
    Rdkafka,
    poll,
    poll_until,
    raises,
    result,
    unique,
    wait_for_shares,
)
from harness.records import numbered

CLASSIC = {"group_protocol": "classic", "heartbeat_interval_ms": 100}
PROTOCOLS: dict[str, dict[str, object]] = {
    "eager": {**CLASSIC, "partition_assignment_strategy": "range"},
    "cooperative": {**CLASSIC, "partition_assignment_strategy": "cooperative-sticky"},
    "uniform": {"group_protocol": "consumer", "group_remote_assignor": "uniform"},
    "range": {"group_protocol": "consumer", "group_remote_assignor": "range"},
}
each_assignor = pytest.mark.parametrize("config", PROTOCOLS.values(), ids=PROTOCOLS)
each_protocol = pytest.mark.parametrize(
    "config", [PROTOCOLS["eager"], PROTOCOLS["uniform"]], ids=["classic", "consumer"]
)


@each_assignor
def test_members_share_partitions_and_take_over_at_the_committed_offsets(
    rdkafka: Rdkafka, group: str, config: dict[str, object]
) -> None:
    topic = rdkafka.create_topic(partitions=4)
    members = first, second = [Member(rdkafka.consumer(group, **config), topic) for _ in range(2)]
    wait_for_shares(members, 2)
    for partition in range(4):
        rdkafka.produce(topic, numbered(5), partition)
    poll_until(members, lambda: len(first.messages) == len(second.messages) == 10, "all records")
    for member in members:
        member.consumer.commit(asynchronous=False)

    second.consumer.close()
    wait_for_shares([first], 4)
    for partition in range(4):
        rdkafka.produce(topic, numbered(1, start=5), partition)
    poll_until([first], lambda: len(first.messages) >= 14, "the new records")
    assert [message.offset() for message in first.messages[10:]] == [5] * 4


@pytest.mark.parametrize("name", ["cooperative", "uniform"])
def test_an_incremental_rebalance_revokes_only_the_partitions_that_move(
    rdkafka: Rdkafka, group: str, name: str
) -> None:
    topic = rdkafka.create_topic(partitions=4)
    first = Member(rdkafka.consumer(group, **PROTOCOLS[name]), topic)
    wait_for_shares([first], 4)
    second = Member(rdkafka.consumer(group, **PROTOCOLS[name]), topic)
    wait_for_shares([first, second], 2)
    assert sorted(first.revoked) == sorted(partition for _, partition in second.partitions())


def test_the_range_assignor_keeps_equal_partition_numbers_together(
    rdkafka: Rdkafka, group: str
) -> None:
    topics = [rdkafka.create_topic(partitions=2) for _ in range(2)]
    members = [Member(rdkafka.consumer(group, **PROTOCOLS["range"]), *topics) for _ in range(2)]
    wait_for_shares(members, 2)
    for member in members:
        assert len({partition for _, partition in member.partitions()}) == 1


@each_protocol
def test_a_static_member_restarts_without_a_rebalance(
    rdkafka: Rdkafka, group: str, config: dict[str, object]
) -> None:
    topic = rdkafka.create_topic(partitions=4)

    def start(instance: str) -> Member:
        return Member(rdkafka.consumer(group, group_instance_id=instance, **config), topic)

    stays = start("stays")
    wait_for_shares([stays], 4)
    restarts = start("restarts")
    wait_for_shares([stays, restarts], 2)
    held = restarts.partitions()
    stays.revoked.clear()

    restarts.consumer.close()
    restarted = start("restarts")
    wait_for_shares([stays, restarted], 2)
    assert restarted.partitions() == held
    assert stays.revoked == []


@pytest.mark.parametrize(
    ("name", "loser", "reason"), [("eager", 0, "fenced"), ("uniform", 1, "still used")]
)
def test_two_members_cannot_share_an_instance_id(
    rdkafka: Rdkafka, topic: str, group: str, name: str, loser: int, reason: str
) -> None:
    config = {"group_instance_id": "same", **PROTOCOLS[name]}
    members = [Member(rdkafka.consumer(group, **config), topic)]
    wait_for_shares(members, 1)
    members.append(Member(rdkafka.consumer(group, **config), topic))

    def errors() -> list[KafkaError]:
        for member in members:
            member.poll()
        return members[loser].errors

    assert reason in wait_until(errors, "an error")[0].str()
    assert not members[1 - loser].errors


@each_protocol
def test_a_pattern_subscription_picks_up_new_topics_and_partitions(
    rdkafka: Rdkafka, group: str, config: dict[str, object]
) -> None:
    prefix = unique("pattern")
    first = rdkafka.create_topic(name=f"{prefix}-1")
    rdkafka.create_topic(name=f"{prefix}-other")
    consumer = rdkafka.consumer(group, topic_metadata_refresh_interval_ms=200, **config)
    member = Member(consumer, f"^{prefix}-[0-9]+")
    wait_for_shares([member], 1)

    second = rdkafka.create_topic(name=f"{prefix}-2")
    result(rdkafka.admin.create_partitions([NewPartitions(first, 2)]))
    wait_for_shares([member], 3)
    assert member.partitions() == {(first, 0), (first, 1), (second, 0)}


def test_a_member_without_a_common_assignor_is_rejected(
    rdkafka: Rdkafka, topic: str, group: str
) -> None:
    wait_for_shares([Member(rdkafka.consumer(group, **PROTOCOLS["eager"]), topic)], 1)
    consumer = rdkafka.consumer(group, partition_assignment_strategy="roundrobin")
    consumer.subscribe([topic])
    with raises(KafkaError.INCONSISTENT_GROUP_PROTOCOL):
        poll(consumer, 1)


def test_an_unknown_server_side_assignor_is_rejected(
    rdkafka: Rdkafka, topic: str, group: str
) -> None:
    consumer = rdkafka.consumer(group, group_protocol="consumer", group_remote_assignor="unknown")
    member = Member(consumer, topic)
    errors = wait_until(lambda: member.poll() or member.errors, "an error")
    assert "assignor" in errors[0].str()


def test_an_empty_group_changes_its_protocol_and_keeps_its_offsets(
    rdkafka: Rdkafka, topic: str, group: str
) -> None:
    rdkafka.produce(topic, numbered(3))
    for offset, name in enumerate(["eager", "uniform", "cooperative"]):
        consumer = rdkafka.consumer(group, **PROTOCOLS[name])
        consumer.subscribe([topic])
        (message,) = poll(consumer, 1)
        assert message.offset() == offset
        consumer.commit(message, asynchronous=False)
        consumer.close()


@each_protocol
def test_a_commit_keeps_its_metadata_and_may_move_back(
    rdkafka: Rdkafka, topic: str, group: str, config: dict[str, object]
) -> None:
    rdkafka.produce(topic, numbered(10))
    consumer = rdkafka.consumer(group, **config)
    consumer.subscribe([topic])
    epoch = poll(consumer, 10)[-1].leader_epoch()
    assert consumer.committed([TopicPartition(topic, 0)], TIMEOUT_S)[0].offset == OFFSET_INVALID

    for offset, metadata in [(8, "first"), (3, "back"), (1000, "past the end")]:
        commit = TopicPartition(topic, 0, offset, metadata, epoch)
        consumer.commit(offsets=[commit], asynchronous=False)
        (found,) = consumer.committed([TopicPartition(topic, 0)], TIMEOUT_S)
        assert (found.offset, found.metadata, found.leader_epoch) == (offset, metadata, epoch)


@each_protocol
def test_a_commit_without_membership_needs_an_empty_group(
    rdkafka: Rdkafka, topic: str, group: str, config: dict[str, object]
) -> None:
    rdkafka.commit(group, topic, 0)
    wait_for_shares([Member(rdkafka.consumer(group, **config), topic)], 1)
    with raises(KafkaError.UNKNOWN_MEMBER_ID):
        rdkafka.commit(group, topic, 1)
    assert rdkafka.committed(group, topic) == {0: 0}


def test_oversized_commit_metadata_is_rejected(rdkafka: Rdkafka, topic: str, group: str) -> None:
    consumer = rdkafka.consumer(group)
    consumer.committed([TopicPartition(topic, 0)], TIMEOUT_S)
    with raises(KafkaError.OFFSET_METADATA_TOO_LARGE):
        consumer.commit(offsets=[TopicPartition(topic, 0, 0, "x" * 5000)], asynchronous=False)
