"""A million records from three Apache Kafka brokers, while leaders on both sides are killed."""

import pytest
from confluent_kafka import TopicPartition
from harness.processes import TIMEOUT_S, wait_until
from harness.rdkafka import COMPACT, result
from harness.records import CODECS

from .sites import Source

pytestmark = [pytest.mark.jvm, pytest.mark.tidelog_only]

ROUNDS = 20
PER_ROUND = 50_000
TOPICS = {
    "plain": {},
    "stamped": {"message.timestamp.type": "LogAppendTime"},
    "decided": {},
    "compacted": COMPACT,
}


def send(producer, topic, numbers):
    for number in numbers:
        producer.produce(
            topic,
            f"value {number}" * 3,
            str(number),
            headers={"n": str(number)},
            partition=number % 2,
        )


def compact_and_trim(kafka):
    """Leaves holes before the copy starts. Later keys are unique, so neither side adds more."""
    producer = kafka.rdkafka.producer(enable_idempotence=True, compression_type="lz4")
    send(producer, "plain", range(1_000))
    send(producer, "compacted", range(-10_000, 0))
    send(producer, "compacted", range(-10_000, 0, 3))
    producer.produce("compacted", None, "-2", partition=0)
    fillers = []

    def is_compacted():
        fillers.extend(-20_000 - len(fillers) for _ in range(100))
        send(producer, "compacted", fillers[-100:])
        assert producer.flush(TIMEOUT_S) == 0
        return len(kafka.records("compacted")) == 10_000 + len(fillers)

    wait_until(is_compacted, "compaction")
    result(kafka.rdkafka.admin.delete_records([TopicPartition("plain", 0, 123)]))
    return 1_000 - 123 + 10_000 + len(fillers)


def write_round(kafka, number, kill):
    """Commits `PER_ROUND` records and aborts some more. `kill` runs while they are in flight."""
    config = {
        "compression_type": CODECS[number % len(CODECS)],
        "batch_size": 16_000,
        "message_timeout_ms": 240_000,
    }
    producer = kafka.rdkafka.producer(enable_idempotence=True, **config)
    committer, aborter = (
        kafka.rdkafka.producer(transactional_id=name, transaction_timeout_ms=240_000, **config)
        for name in ("committer", "aborter")
    )
    for each in (committer, aborter):
        each.init_transactions(TIMEOUT_S)
        each.begin_transaction()
    for each in (producer, committer, aborter):
        for topic in TOPICS:
            each.list_topics(topic, TIMEOUT_S)
    for step, start in enumerate(range(number * PER_ROUND, (number + 1) * PER_ROUND, 2_000)):
        for topic in TOPICS:
            send(committer if topic == "decided" else producer, topic, range(start, start + 500))
        send(aborter, "decided", range(50))
        if step == 12:
            assert producer.flush(TIMEOUT_S) == 0
            kill()
    assert producer.flush(4 * TIMEOUT_S) == aborter.flush(4 * TIMEOUT_S) == 0
    aborter.abort_transaction(4 * TIMEOUT_S)
    committer.commit_transaction(4 * TIMEOUT_S)


def test_both_clusters_return_the_same_records(site, installed, tmp_path, report):
    with Source(tmp_path, installed.java("kafka4")) as kafka:
        for name, config in TOPICS.items():
            kafka.rdkafka.create_topic(2, config, name)
        expected = compact_and_trim(kafka) + ROUNDS * PER_ROUND
        mirror = site.mirror(kafka, ".*")
        for number in range(ROUNDS):
            leaders = {
                side: side.rdkafka.leader(list(TOPICS)[number % 4]) for side in (site, kafka)
            }

            def kill(leaders=leaders):
                for side, leader in leaders.items():
                    side.brokers[leader].kill()
                    side.start(leader)

            write_round(kafka, number, kill)
            kafka.wait_until_healthy()
            site.wait_until_healthy()
        mirror.run("promote", "--all")
        total = 0
        for topic in TOPICS:
            copy = site.records(topic)
            assert not copy.items() ^ kafka.records(topic).items(), topic
            total += len(copy)
        assert total == expected == sum(it["equal"] for it in mirror.run("verify"))
        report(f"{total} equal records after {ROUNDS} leader kills in each cluster")
