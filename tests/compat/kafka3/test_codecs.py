"""A topic's `compression.type`, and the codec of a copy."""

from contextlib import closing
from dataclasses import replace

import kafka
import pytest
from confluent_kafka import KafkaError
from harness.marks import slow_except
from harness.processes import TIMEOUT_S, wait_until
from harness.rdkafka import COMPACT, raises, unique
from harness.records import CODECS, Record, numbered, varied
from harness.transactions import read_all, values
from kafka.record.memory_records import MemoryRecords

PAIRS = [f"{sent}-{stored}" for sent in CODECS for stored in CODECS]
QUICK = ("none-gzip", "lz4-none", "zstd-snappy")


def codec_config(codec, **more):
    return {"compression.type": "uncompressed" if codec == "none" else codec, **more}


def stored_codecs(rdkafka, topic):
    """Reads partition 0 with kafka-python, and returns the codecs of its batches with records."""
    found, next_batch = set(), MemoryRecords.next_batch

    def watch(records):
        batch = next_batch(records)
        if batch and not batch.is_control_batch and batch.records_count:
            found.add(CODECS[batch.compression_type])
        return batch

    partition = kafka.TopicPartition(topic, 0)
    consumer = kafka.KafkaConsumer(
        bootstrap_servers=rdkafka.bootstrap, auto_offset_reset="earliest"
    )
    with closing(consumer), pytest.MonkeyPatch.context() as patch:
        patch.setattr(MemoryRecords, "next_batch", watch)
        consumer.assign([partition])
        end = consumer.end_offsets([partition])[partition]
        wait_until(lambda: (consumer.poll(100), consumer.position(partition))[1] >= end, "the end")
    return found


@pytest.mark.parametrize("pair", slow_except(PAIRS, *QUICK))
def test_records_and_transactions_get_the_codec_of_their_topic(rdkafka, group, pair):
    sent, stored = pair.split("-")
    topic = rdkafka.create_topic(config=codec_config(stored))
    rdkafka.produce(topic, varied(), compression_type=sent, batch_num_messages=7)
    assert rdkafka.consume(topic, len(varied())) == varied()

    producer = rdkafka.producer(transactional_id=group, compression_type=sent)
    producer.init_transactions(TIMEOUT_S)
    for word, end in [
        ("abort", producer.abort_transaction),
        ("commit", producer.commit_transaction),
    ]:
        producer.begin_transaction()
        producer.produce(topic, word * 100)
        assert producer.flush(TIMEOUT_S) == 0
        end(TIMEOUT_S)
    assert [it.value() for it in read_all(rdkafka, topic)[len(varied()) :]] == [b"commit" * 100]
    assert stored_codecs(rdkafka, topic) == {stored}


@pytest.mark.tidelog_only
@pytest.mark.parametrize("pair", slow_except(PAIRS, QUICK[0]))
def test_compaction_and_append_times_keep_the_codec(rdkafka, pair):
    sent, stored = pair.split("-")
    config = codec_config(stored, **COMPACT, **{"message.timestamp.type": "LogAppendTime"})
    topic = rdkafka.create_topic(config=config)
    records = [replace(it, key=b"%d" % (it.offset % 5)) for it in numbered(20)]
    reports = rdkafka.produce(topic, records, compression_type=sent)
    kept = [replace(it, timestamp=reports[it.offset].timestamp()[1]) for it in records[15:]]
    assert kept[0].timestamp > records[-1].timestamp

    def is_compacted():
        rdkafka.produce(topic, [Record(0, 0, b"roll", b"x" * 500)])
        return rdkafka.consume(topic, 5) == kept

    wait_until(is_compacted, "compaction")
    assert stored_codecs(rdkafka, topic) == {stored}


def test_the_size_limit_applies_with_the_codec_of_the_topic(rdkafka):
    topic = rdkafka.create_topic(config=codec_config("none", **{"max.message.bytes": "5000"}))
    with raises(KafkaError.MSG_SIZE_TOO_LARGE):
        rdkafka.produce(topic, [Record(0, 0, None, b"x" * 5000)], compression_type="zstd")
    rdkafka.produce(topic, [Record(0, 0, None, b"x" * 4000)], compression_type="zstd")
    assert values(rdkafka, topic) == ["x" * 4000]


@pytest.mark.tidelog_only
def test_the_rust_client_splits_a_batch_that_grows_beyond_the_limit(cli, rdkafka):
    topic = rdkafka.create_topic(config=codec_config("none", **{"max.message.bytes": "5000"}))
    cli.produce(topic, numbered(200), "zstd")
    assert rdkafka.consume(topic, 200) == numbered(200)


@pytest.mark.tidelog_only
@pytest.mark.parametrize("codec", slow_except(CODECS, "none", "gzip"))
def test_a_copy_has_the_codec_of_its_source(cli, rdkafka, topic, codec):
    rdkafka.produce(topic, numbered(3))
    rdkafka.produce(topic, numbered(500, start=3), compression_type=codec)
    copy = unique("copy")
    cli.run("topic", "copy", topic, copy, "--partitions", 1, "--partitioner", "murmur2", "-y")
    assert rdkafka.consume(copy, 503) == numbered(503)
    assert stored_codecs(rdkafka, copy) == {"none", codec}
