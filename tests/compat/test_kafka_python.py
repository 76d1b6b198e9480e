"""kafka-python, which shares no code with the other clients and frames snappy as Java does."""

from contextlib import closing

import pytest
from harness.clusters import Cluster
from harness.processes import TIMEOUT_S, wait_until
from harness.rdkafka import Rdkafka, unique
from harness.records import CODECS, Record, numbered, varied
from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer, TopicPartition
from kafka.admin import NewTopic
from kafka.errors import InvalidRecordError, TopicAlreadyExistsError


def poll(consumer: KafkaConsumer, count: int) -> list[Record]:
    records: list[Record] = []

    def has_all() -> bool:
        for batch in consumer.poll(1000, max_records=count - len(records)).values():
            records.extend(
                Record(m.offset, m.timestamp, m.key, m.value, tuple(m.headers)) for m in batch
            )
        return len(records) == count

    wait_until(has_all, f"{count} records")
    return records


@pytest.mark.parametrize("codec", CODECS)
def test_records_come_back_unchanged(cluster: Cluster, topic: str, codec: str) -> None:
    records = varied()
    compression = None if codec == "none" else codec
    producer = KafkaProducer(bootstrap_servers=cluster.bootstrap, compression_type=compression)
    with closing(producer):
        sent = [
            producer.send(topic, r.value, r.key, list(r.headers), timestamp_ms=r.timestamp)
            for r in records
        ]
        assert [future.get(TIMEOUT_S).offset for future in sent] == [r.offset for r in records]
    consumer = KafkaConsumer(bootstrap_servers=cluster.bootstrap, auto_offset_reset="earliest")
    with closing(consumer):
        consumer.assign([TopicPartition(topic, 0)])
        assert poll(consumer, len(records)) == records


def test_a_group_resumes_where_it_stopped(rdkafka: Rdkafka, topic: str, group: str) -> None:
    rdkafka.produce(topic, numbered(6))
    for start in (0, 3):
        consumer = KafkaConsumer(
            topic,
            bootstrap_servers=rdkafka.bootstrap,
            group_id=group,
            auto_offset_reset="earliest",
            enable_auto_commit=False,
        )
        with closing(consumer):
            assert poll(consumer, 3) == numbered(3, start)
            consumer.commit()


def test_a_topic_is_created_once_and_deleted(rdkafka: Rdkafka) -> None:
    topic = unique("topic")
    with closing(KafkaAdminClient(bootstrap_servers=rdkafka.bootstrap)) as admin:
        admin.create_topics([NewTopic(topic, 2, 3)])
        rdkafka.wait_for_topic(topic, partitions=2)
        with pytest.raises(TopicAlreadyExistsError):
            admin.create_topics([NewTopic(topic, 2, 3)])
        admin.delete_topics([topic])
        wait_until(lambda: topic not in admin.list_topics(), "the topic to disappear")


@pytest.mark.parametrize("codec", [None, "gzip"])
def test_only_the_invalid_records_of_a_batch_are_blamed(
    rdkafka: Rdkafka, codec: str | None
) -> None:
    topic = rdkafka.create_topic(config={"cleanup.policy": "compact"})
    producer = KafkaProducer(
        bootstrap_servers=rdkafka.bootstrap, compression_type=codec, linger_ms=20_000
    )
    with closing(producer):
        sent = [producer.send(topic, b"v" * 100, None if n in (3, 7) else b"k") for n in range(10)]
        producer.flush(TIMEOUT_S)
    assert all(future.failed() for future in sent)
    blamed = [n for n, it in enumerate(sent) if isinstance(it.exception, InvalidRecordError)]
    assert blamed == [3, 7]


def test_partitions_are_described_in_pages(rdkafka: Rdkafka) -> None:
    prefix = unique("topic")
    first, missing, last = (f"{prefix}-{suffix}" for suffix in "abc")
    rdkafka.create_topic(4, name=first)
    rdkafka.create_topic(1, name=last)
    with closing(KafkaAdminClient(bootstrap_servers=rdkafka.bootstrap)) as admin:

        def page(limit: int, start: tuple[str, int] | None) -> tuple[object, object]:
            cursor = start and {"topic_name": start[0], "partition_index": start[1]}
            found = admin.describe_topic_partitions([last, missing, first], limit, cursor)
            topics = {
                it["name"]: it["error_code"] or [p["partition_index"] for p in it["partitions"]]
                for it in found["topics"]
            }
            return topics, found["next_cursor"] and tuple(found["next_cursor"].values())

        unknown, invalid = 3, 42
        assert page(2, None) == ({first: [0, 1]}, (first, 2))
        assert page(2, (first, 2)) == ({first: [2, 3]}, (missing, 0))
        assert page(2, (missing, 0)) == ({missing: unknown, last: [0]}, None)
        assert page(0, None) == ({first: [0]}, (first, 1))
        for start in [(first, -1), ("not-requested", 0)]:
            assert page(2, start) == (dict.fromkeys([first, missing, last], invalid), None)
        cursor = {"topic_name": last, "partition_index": 0}
        (topic,) = admin.describe_topic_partitions([], 1, cursor)["topics"]
        assert topic["name"] == last
        assert sorted(topic["partitions"][0]["replica_nodes"]) == [1, 2, 3]


def test_config_resources_are_listed_by_type(cluster: Cluster, rdkafka: Rdkafka) -> None:
    topic = rdkafka.create_topic()
    with closing(KafkaAdminClient(bootstrap_servers=cluster.bootstrap)) as admin:
        assert topic in admin.list_config_resources()["topic"]
        brokers = admin.list_config_resources(["broker"])
        assert {kind: sorted(names) for kind, names in brokers.items()} == {
            "broker": [str(broker) for broker in cluster.ids]
        }


def test_a_fetch_session_follows_transactions_pauses_and_seeks(rdkafka: Rdkafka) -> None:
    topic = rdkafka.create_topic(partitions=12)
    partitions = [TopicPartition(topic, number) for number in range(12)]
    producer = rdkafka.producer(transactional_id=unique("session"))
    producer.init_transactions(TIMEOUT_S)
    consumer = KafkaConsumer(
        bootstrap_servers=rdkafka.bootstrap,
        auto_offset_reset="earliest",
        isolation_level="read_committed",
        fetch_max_wait_ms=50,
    )

    def begin(value: bytes, partition: int) -> None:
        producer.begin_transaction()
        producer.produce(topic, value, partition=partition)
        assert producer.flush(TIMEOUT_S) == 0

    def sees_open_transaction() -> bool:
        assert not consumer.poll(50)
        return consumer.highwater(partitions[3]) == 1

    with closing(consumer):
        consumer.assign(partitions)
        begin(b"first", 3)
        wait_until(sees_open_transaction, "the new high watermark")
        producer.commit_transaction(TIMEOUT_S)
        assert poll(consumer, 1)[0].value == b"first"

        consumer.pause(partitions[7])
        begin(b"aborted", 7)
        producer.abort_transaction(TIMEOUT_S)
        begin(b"second", 7)
        producer.commit_transaction(TIMEOUT_S)
        consumer.seek(partitions[3], 0)
        assert poll(consumer, 1)[0].value == b"first"
        consumer.resume(partitions[7])
        assert poll(consumer, 1)[0].value == b"second"

        # The client has no public way to tell whether it fell back to full fetches.
        sessions = consumer._fetcher._session_handlers.values()
        assert any(session.next_metadata.epoch > 1 for session in sessions)
