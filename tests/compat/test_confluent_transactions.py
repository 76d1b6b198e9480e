"""Transactions with librdkafka, which speaks transaction protocol V1."""

from contextlib import closing
from threading import Thread

import pytest
from confluent_kafka import KafkaError, KafkaException, Producer, TopicPartition
from harness.cli import Cli
from harness.clusters import Cluster
from harness.processes import TIMEOUT_S, wait_until
from harness.rdkafka import Rdkafka, list_topics, raises, result, unique
from harness.transactions import has_open_transaction, values


def begin(rdkafka: Rdkafka, name: str, **config: object) -> Producer:
    producer = rdkafka.producer(transactional_id=name, **config)
    producer.init_transactions(TIMEOUT_S)
    producer.begin_transaction()
    return producer


def write(producer: Producer, topic: str, value: str) -> None:
    producer.produce(topic, value, partition=0)
    producer.list_topics(topic, TIMEOUT_S)
    assert producer.flush(TIMEOUT_S) == 0


def wait_for_markers(rdkafka: Rdkafka, topic: str) -> None:
    wait_until(lambda: not has_open_transaction(rdkafka, topic), "the markers")


@pytest.mark.parametrize("codec", ["none", "zstd"])
def test_interleaved_transactions_are_read_by_their_outcomes(
    rdkafka: Rdkafka, topic: str, codec: str
) -> None:
    commits, aborts = (begin(rdkafka, unique("id"), compression_type=codec) for _ in range(2))
    for number in range(2):
        write(commits, topic, f"committed {number}" + " " * 200)
        write(aborts, topic, f"aborted {number}" + " " * 200)
    aborts.abort_transaction(TIMEOUT_S)
    assert has_open_transaction(rdkafka, topic)
    commits.commit_transaction(TIMEOUT_S)
    wait_for_markers(rdkafka, topic)
    assert [value.strip() for value in values(rdkafka, topic)] == ["committed 0", "committed 1"]
    assert len(values(rdkafka, topic, "read_uncommitted")) == 4


def test_offsets_commit_and_abort_with_their_transaction(
    rdkafka: Rdkafka, topic: str, group: str
) -> None:
    member = rdkafka.consumer(group).consumer_group_metadata()
    producer = begin(rdkafka, unique("id"))
    producer.send_offsets_to_transaction([TopicPartition(topic, 0, 3)], member, TIMEOUT_S)
    producer.commit_transaction(TIMEOUT_S)
    producer.begin_transaction()
    producer.send_offsets_to_transaction([TopicPartition(topic, 0, 8)], member, TIMEOUT_S)
    producer.abort_transaction(TIMEOUT_S)
    assert rdkafka.committed(group, topic) == {0: 3}


@pytest.mark.tidelog_only
def test_offsets_are_sent_after_the_group_coordinator_was_killed(own_cluster: Cluster) -> None:
    with closing(Rdkafka(own_cluster.bootstrap)) as rdkafka:
        topic, group = rdkafka.create_topic(), unique("group")
        member = rdkafka.consumer(group).consumer_group_metadata()
        producer = begin(rdkafka, unique("id"))
        producer.send_offsets_to_transaction([TopicPartition(topic, 0, 1)], member, TIMEOUT_S)
        producer.commit_transaction(TIMEOUT_S)

        coordinator = result(rdkafka.admin.describe_consumer_groups([group])).coordinator.id
        own_cluster.brokers[coordinator].kill()

        def knows_of_the_kill() -> bool:
            partition = list_topics(producer)[topic].partitions[0]
            return coordinator not in partition.isrs

        wait_until(knows_of_the_kill, "the producer to refresh its metadata")
        producer.begin_transaction()
        # This call ignores its timeout if it hangs, so it needs its own thread.
        offsets = [TopicPartition(topic, 0, 2)]
        send = Thread(
            target=producer.send_offsets_to_transaction, args=(offsets, member), daemon=True
        )
        send.start()
        send.join(TIMEOUT_S)
        assert not send.is_alive()
        producer.commit_transaction(TIMEOUT_S)
        assert rdkafka.committed(group, topic) == {0: 2}


def test_a_fenced_producer_cannot_commit(rdkafka: Rdkafka, topic: str) -> None:
    name = unique("id")
    old = begin(rdkafka, name)
    write(old, topic, "old")
    new = begin(rdkafka, name)
    write(new, topic, "new")
    with raises(KafkaError._FENCED):
        old.commit_transaction(TIMEOUT_S)
    new.commit_transaction(TIMEOUT_S)
    wait_for_markers(rdkafka, topic)
    assert values(rdkafka, topic) == ["new"]


def test_a_timeout_above_the_maximum_is_rejected(rdkafka: Rdkafka) -> None:
    with raises(KafkaError.INVALID_TRANSACTION_TIMEOUT):
        begin(rdkafka, unique("id"), transaction_timeout_ms=3_600_001)


@pytest.mark.tidelog_only
def test_a_topic_without_fsync_refuses_transactions(rdkafka: Rdkafka) -> None:
    topic = rdkafka.create_topic(config={"durability": "replicated"})
    producer = begin(rdkafka, unique("id"))
    write(producer, topic, "unsafe")
    with pytest.raises(KafkaException) as caught:
        producer.commit_transaction(TIMEOUT_S)
    assert caught.value.args[0].txn_requires_abort()
    assert values(rdkafka, topic, "read_uncommitted") == []


@pytest.mark.tidelog_only
def test_the_command_line_shows_and_aborts_a_transaction(
    rdkafka: Rdkafka, cli: Cli, topic: str
) -> None:
    name = unique("id")
    producer = begin(rdkafka, name)
    write(producer, topic, "committed")
    producer.commit_transaction(TIMEOUT_S)
    producer.begin_transaction()
    write(producer, topic, "stuck")
    cli.run("produce", topic, stdin="plain\n")
    assert [record.value for record in cli.consume(topic)] == [b"committed"]
    assert name in cli.run("transaction", "list")
    assert topic in cli.run("transaction", "describe", name)

    cli.run("transaction", "abort", name, "--yes")
    assert [record.value for record in cli.consume(topic)] == [b"committed", b"plain"]
    with raises(KafkaError._FENCED):
        producer.commit_transaction(TIMEOUT_S)
