"""Producing, fetching and looking up offsets with confluent-kafka."""

import time
from dataclasses import replace

import pytest
from confluent_kafka import (
    OFFSET_BEGINNING,
    OFFSET_END,
    TIMESTAMP_CREATE_TIME,
    TIMESTAMP_LOG_APPEND_TIME,
    KafkaError,
    KafkaException,
    TopicPartition,
)
from confluent_kafka.admin import OffsetSpec
from harness.processes import TIMEOUT_S
from harness.rdkafka import Rdkafka, poll, raises, to_record, unique
from harness.records import BASE_TIME_MS, CODECS, Record, numbered, varied


@pytest.mark.parametrize("codec", CODECS)
def test_records_come_back_unchanged(rdkafka: Rdkafka, topic: str, codec: str) -> None:
    records = varied()
    reports = rdkafka.produce(topic, records, compression_type=codec)
    assert [report.offset() for report in reports] == [record.offset for record in records]
    assert [report.timestamp() for report in reports] == [
        (TIMESTAMP_CREATE_TIME, record.timestamp) for record in records
    ]
    assert rdkafka.consume(topic, len(records)) == records


@pytest.mark.parametrize("acks", ["0", "1", "all"])
def test_every_acks_setting_delivers(rdkafka: Rdkafka, topic: str, acks: str) -> None:
    records = numbered(100)
    rdkafka.produce(topic, records, acks=acks)
    assert rdkafka.consume(topic, len(records)) == records


def test_pipelined_idempotent_batches_keep_their_order(rdkafka: Rdkafka, topic: str) -> None:
    records = numbered(500)
    rdkafka.produce(topic, records, batch_num_messages=5, linger_ms=0)
    assert rdkafka.consume(topic, len(records)) == records


def test_a_log_append_time_topic_replaces_timestamps(rdkafka: Rdkafka) -> None:
    topic = rdkafka.create_topic(config={"message.timestamp.type": "LogAppendTime"})
    before = int(time.time() * 1000)
    (report,) = rdkafka.produce(topic, numbered(1))
    kind, appended = report.timestamp()
    assert kind == TIMESTAMP_LOG_APPEND_TIME
    assert before <= appended <= time.time() * 1000

    consumer = rdkafka.consumer()
    consumer.assign([TopicPartition(topic, 0, 0)])
    assert poll(consumer, 1)[0].timestamp() == (kind, appended)
    assert rdkafka.list_offset(topic, OffsetSpec.for_timestamp(before)).offset == 0


def test_a_producer_creates_a_missing_topic(rdkafka: Rdkafka) -> None:
    topic = unique("created")
    rdkafka.produce(topic, numbered(3))
    rdkafka.wait_for_topic(topic, partitions=1)
    assert rdkafka.consume(topic, 3) == numbered(3)


def test_a_consumer_does_not_create_a_missing_topic(rdkafka: Rdkafka, group: str) -> None:
    topic = unique("missing")
    consumer = rdkafka.consumer(group)
    consumer.subscribe([topic])
    with raises(KafkaError.UNKNOWN_TOPIC_OR_PART):
        poll(consumer, 1)
    assert topic not in rdkafka.topics()


def test_a_fetch_can_start_inside_a_batch(rdkafka: Rdkafka, topic: str) -> None:
    rdkafka.produce(topic, numbered(20), compression_type="lz4")
    assert rdkafka.consume(topic, 7, offset=13) == numbered(7, start=13)


def test_a_batch_above_the_fetch_limits_is_delivered(rdkafka: Rdkafka, topic: str) -> None:
    records = varied()
    rdkafka.produce(topic, records)
    limits = {"max_partition_fetch_bytes": 1000, "fetch_max_bytes": 1000, "message_max_bytes": 1000}
    assert rdkafka.consume(topic, len(records), **limits) == records


def test_a_waiting_fetch_returns_when_any_partition_gets_a_record(rdkafka: Rdkafka) -> None:
    topic = rdkafka.create_topic(partitions=6)
    # The fetch would outlast the test's deadline if the broker did not end it.
    consumer = rdkafka.consumer(fetch_wait_max_ms=200_000, socket_timeout_ms=300_000)
    consumer.list_topics(topic, TIMEOUT_S)
    consumer.assign([TopicPartition(topic, partition, 0) for partition in range(6)])
    assert consumer.poll(0.5) is None
    for partition in range(6):
        rdkafka.produce(topic, numbered(1), partition)
    assert {message.partition() for message in poll(consumer, 6)} == set(range(6))


@pytest.mark.parametrize("codec", ["none", "zstd"])
def test_offsets_are_found_by_time(rdkafka: Rdkafka, topic: str, codec: str) -> None:
    rdkafka.produce(topic, numbered(30), batch_num_messages=10, compression_type=codec)
    consumer = rdkafka.consumer()

    def offset_at(after_ms: int) -> int:
        query = TopicPartition(topic, 0, BASE_TIME_MS + after_ms)
        return consumer.offsets_for_times([query], TIMEOUT_S)[0].offset

    assert [offset_at(ms) for ms in (-1, 0, 14_000, 14_001, 29_000)] == [0, 0, 14, 15, 29]
    assert offset_at(29_001) == OFFSET_END
    assert consumer.get_watermark_offsets(TopicPartition(topic, 0), TIMEOUT_S) == (0, 30)


def test_the_record_with_the_largest_timestamp_is_found(rdkafka: Rdkafka, topic: str) -> None:
    records = numbered(10)
    records[4] = replace(records[4], timestamp=BASE_TIME_MS + 60_000)
    rdkafka.produce(topic, records, batch_num_messages=3)
    found = rdkafka.list_offset(topic, OffsetSpec.max_timestamp())
    assert (found.offset, found.timestamp) == (4, records[4].timestamp)


def test_an_offset_past_the_end_is_out_of_range(rdkafka: Rdkafka, topic: str) -> None:
    rdkafka.produce(topic, numbered(3))
    with pytest.raises(KafkaException, match="Offset out of range"):
        rdkafka.consume(topic, 1, offset=100, auto_offset_reset="error")
    assert rdkafka.consume(topic, 3, offset=100, auto_offset_reset="earliest") == numbered(3)


def test_a_consumer_sees_the_end_of_a_partition(rdkafka: Rdkafka, topic: str) -> None:
    rdkafka.produce(topic, numbered(2))
    consumer = rdkafka.consumer(enable_partition_eof=True, isolation_level="read_committed")
    consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
    assert [to_record(message) for message in poll(consumer, 2)] == numbered(2)
    with raises(KafkaError._PARTITION_EOF):
        poll(consumer, 1)


@pytest.mark.parametrize(
    ("config", "record", "code"),
    [
        (
            {"max.message.bytes": "2000"},
            Record(0, BASE_TIME_MS, b"k", b"x" * 5000),
            KafkaError.MSG_SIZE_TOO_LARGE,
        ),
        (
            {"cleanup.policy": "compact"},
            Record(0, BASE_TIME_MS, None, b"no key"),
            KafkaError.INVALID_RECORD,
        ),
        (
            {"message.timestamp.before.max.ms": "60000"},
            Record(0, BASE_TIME_MS, b"k", b"too old"),
            KafkaError.INVALID_TIMESTAMP,
        ),
    ],
    ids=["too large", "no key in a compacted topic", "too old"],
)
def test_an_invalid_record_is_rejected(
    rdkafka: Rdkafka, config: dict[str, str], record: Record, code: int
) -> None:
    topic = rdkafka.create_topic(config=config)
    with raises(code):
        rdkafka.produce(topic, [record])
    assert rdkafka.list_offset(topic, OffsetSpec.latest()).offset == 0


def test_an_illegal_topic_name_is_rejected(rdkafka: Rdkafka) -> None:
    with raises(KafkaError.TOPIC_EXCEPTION):
        rdkafka.produce("not a name", numbered(1))
