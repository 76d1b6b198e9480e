"""What a mirror does when something happens to its Apache Kafka source."""

import os
from contextlib import contextmanager

import pytest
from confluent_kafka import TopicPartition
from confluent_kafka.admin import NewPartitions
from harness.processes import TIMEOUT_S, run, wait_until
from harness.rdkafka import COMPACT, result
from harness.records import Record, numbered

pytestmark = [pytest.mark.jvm, pytest.mark.tidelog_only]


@contextmanager
def mirrored(kafka, site, *flags, config=None):
    """Yields a topic with 10 copied records. At the end, another topic must still be copied."""
    topic = kafka.rdkafka.create_topic(config=config)
    other = kafka.rdkafka.create_topic()
    kafka.rdkafka.produce(topic, numbered(10))
    mirror = site.mirror(kafka, f"{topic}|{other}", *flags)
    mirror.wait_for_end(topic, 10)
    yield mirror, topic
    kafka.rdkafka.produce(other, numbered(1))
    mirror.wait_for_end(other, 1)
    mirror.run("delete")


@contextmanager
def stopped(kafka):
    kafka.brokers[1].stop()
    yield
    kafka.start(1)
    kafka.wait_until_healthy()


def trim(kafka, topic, offset):
    result(kafka.rdkafka.admin.delete_records([TopicPartition(topic, 0, offset)]))


def test_the_log_start_and_the_partition_count_follow_an_idle_source(kafka, site):
    with mirrored(kafka, site) as (mirror, topic):
        trim(kafka, topic, 4)
        mirror.wait_for(topic, lambda it: it["partitions"][0]["log"]["start"] == 4)
        result(kafka.rdkafka.admin.create_partitions([NewPartitions(topic, 2)]))
        kafka.rdkafka.wait_for_topic(topic, 2)
        kafka.rdkafka.produce(topic, numbered(1), partition=1)
        mirror.wait_for(topic, lambda it: it["partitions"][-1]["log"] == {"start": 0, "end": 1})
        assert site.records(topic) == kafka.records(topic)


@pytest.mark.parametrize(("flags", "kept"), [([], 0), (["--own-retention"], 10)])
def test_records_that_are_deleted_before_their_copy_are_reported(kafka, site, flags, kept):
    with mirrored(kafka, site, *flags) as (mirror, topic):
        mirror.pause()
        kafka.rdkafka.produce(topic, numbered(10, start=10))
        trim(kafka, topic, 17)
        mirror.run("resume")
        assert mirror.wait_for_end(topic, 20)["lost"] == {"start": 10, "end": 17}
        assert f"{topic}/0: lost offsets 10 to 16" in site.warnings()
        assert site.metric("tidelog_mirror_lost_offsets") == 7
        assert site.offsets(topic) == [*range(kept), 17, 18, 19]


def test_a_source_that_loses_records_stops_the_partition(kafka, site):
    with mirrored(kafka, site) as (mirror, topic):
        with stopped(kafka):
            mirror.wait_for_problem(topic, "waiting", f"cannot connect to {kafka.bootstrap}")
            for file in kafka.segment(topic).parent.glob("0*"):
                file.unlink()
        mirror.wait_for_problem(topic, "stopped", "the source has lost records")
        kafka.rdkafka.produce(topic, numbered(20, start=100))
        mirror.run("resume")
        mirror.wait_for_problem(topic, "stopped", "differs from the copy at offset 9")
        assert "stopped: the source has lost records" in site.warnings()
        assert site.metric("tidelog_mirror_stopped_partitions") == 1
        assert "offset 0" in mirror.error("verify", topic)
        assert "stopped" in mirror.error("promote", topic)
        assert site.cli.consume(topic) == numbered(10)


def test_a_deleted_or_recreated_topic_keeps_its_copy(kafka, site, group):
    with mirrored(kafka, site, "--groups", group) as (mirror, topic):
        result(kafka.rdkafka.admin.delete_topics([topic]))
        mirror.wait_for_problem(topic, "stopped", "deleted at the source")
        kafka.rdkafka.create_topic(name=topic)
        kafka.rdkafka.produce(topic, numbered(20))
        kafka.rdkafka.commit(group, topic, 20)
        mirror.run("resume")
        mirror.wait_for_problem(topic, "stopped", "a new id")
        assert site.rdkafka.committed(group, topic) == {}
        assert site.cli.consume(topic) == numbered(10)


def test_a_tombstone_that_only_the_source_still_has_is_no_difference(kafka, site):
    with mirrored(kafka, site, config=COMPACT | {"delete.retention.ms": "1000"}) as (mirror, topic):
        kafka.rdkafka.produce(
            topic, [Record(0, 0, b"a", b"1"), Record(0, 0, b"b", None)], linger_ms=1_000
        )
        wait_until(lambda: site.offsets(topic)[-1] == 10, "the copy's compaction")
        mirror.pause()
        mirror.run("resume")
        kafka.rdkafka.produce(topic, [Record(0, 0, b"c", b"1")])
        mirror.wait_for_end(topic, 13)


def test_a_copy_that_may_have_missed_a_tombstone_stops(kafka, site):
    with mirrored(kafka, site, config=COMPACT | {"delete.retention.ms": "3000"}) as (mirror, topic):

        def has_dropped(cluster, key):
            kafka.rdkafka.produce(topic, [Record(0, 0, b"filler", b"x" * 200)])
            return all(record.key != key for record, _ in cluster.records(topic).values())

        kafka.rdkafka.produce(topic, [Record(0, 0, b"key-1", None)])
        wait_until(lambda: has_dropped(site, b"key-1"), "the copy's compaction")
        mirror.pause()
        kafka.rdkafka.produce(topic, [Record(0, 0, b"key-2", None)])
        wait_until(lambda: has_dropped(kafka, b"key-2"), "the source's compaction")
        mirror.run("resume")
        mirror.wait_for_problem(topic, "stopped", "delete.retention.ms")
        mirror.run("accept", f"tombstones:{topic}")
        mirror.run("resume")
        (last,) = kafka.rdkafka.produce(topic, numbered(1))
        mirror.wait_for_end(topic, last.offset() + 1)


def test_empty_fetches_below_the_high_watermark_are_reported(kafka, site):
    blocked = kafka.rdkafka.create_topic()
    producer = kafka.transact(blocked, "open")
    with mirrored(kafka, site) as (mirror, topic):
        with stopped(kafka):
            # The log now ends at offset 20, but has no batch after offset 9.
            kafka.segment(topic).with_stem(f"{20:020}").touch()
        mirror.pause()
        control = site.mirror(kafka, blocked)
        mirror.run("resume")
        mirror.wait_for_problem(topic, "waiting", "returns no records")
        assert "returns no records" in mirror.error("promote", topic, "--wait", "2s")
        # An open transaction also causes empty fetches, but is not a fault of the source.
        assert "returns no records" not in str(control.run("status"))
        kafka.rdkafka.produce(topic, numbered(1))
        mirror.wait_for_end(topic, 21)
        mirror.wait_for(topic, lambda status: status["state"] == "copying")
        assert site.offsets(topic) == [*range(10), 20]
    producer.abort_transaction(TIMEOUT_S)
    control.run("delete")


def corrupt(batch):
    return batch[:100] + bytes([batch[100] ^ 3]) + batch[101:]


def as_format_1(batch):
    # Format 1 has its compression codec where format 2 has the first byte of its CRC. With a codec
    # there, Kafka would refuse the fetch itself.
    return batch[:16] + bytes([1, 0]) + batch[18:]


@pytest.mark.parametrize(("damage", "cause"), [(corrupt, "CRC"), (as_format_1, "record format 1")])
def test_a_corrupt_or_old_batch_is_named_and_copied_after_its_repair(kafka, site, damage, cause):
    with mirrored(kafka, site) as (mirror, topic), kafka.segment(topic).open("r+b", 0) as file:
        position = len(file.read())
        mirror.pause()
        kafka.rdkafka.produce(topic, numbered(1, start=10))
        batch = file.read()
        os.pwrite(file.fileno(), damage(batch), position)
        mirror.run("resume")
        mirror.wait_for_problem(topic, "stopped", "batch at offset 10")
        mirror.wait_for_problem(topic, "stopped", cause)
        os.pwrite(file.fileno(), batch, position)
        mirror.run("resume")
        mirror.wait_for_end(topic, 11)


@pytest.mark.parametrize("mebibytes", [17, 40])
def test_a_batch_above_16_mib_is_named(kafka, site, mebibytes):
    with mirrored(kafka, site, config={"max.message.bytes": str(50 << 20)}) as (mirror, topic):
        for size in (15, mebibytes):
            kafka.rdkafka.produce(
                topic, [Record(0, 0, None, bytes(size << 20))], message_max_bytes=50 << 20
            )
        mirror.wait_for_problem(topic, "stopped", "batch at offset 11")
        assert site.offsets(topic) == list(range(11))


def test_a_source_can_start_at_a_high_offset(kafka, site):
    topic = kafka.rdkafka.create_topic()
    with stopped(kafka):
        for file in list(kafka.segment(topic).parent.glob("0*")):
            file.rename(file.with_stem(f"{10**12:020}"))
    kafka.rdkafka.produce(topic, numbered(2))
    status = site.mirror(kafka, topic).wait_for_end(topic, 10**12 + 2)
    assert (status["log"]["start"], status["lost"]) == (10**12, None)
    assert site.records(topic) == kafka.records(topic)


def test_a_quota_is_reported_and_the_copy_completes(kafka, site, kafka_bin):
    alter = [
        kafka_bin / "kafka-configs.sh",
        "--bootstrap-server",
        kafka.bootstrap,
        "--alter",
        "--client",
        "tidelog-mirror",
    ]
    with mirrored(kafka, site) as (mirror, topic):
        run([*alter, "--add-config", "consumer_byte_rate=50000"])
        kafka.rdkafka.produce(topic, numbered(1_000) * 10, batch_size=50_000)
        mirror.wait_for_problem(topic, "waiting", "throttle")
        run([*alter, "--delete-config", "consumer_byte_rate"])
        mirror.wait_for_end(topic, 10_010)
