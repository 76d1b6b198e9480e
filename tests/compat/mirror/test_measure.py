"""Prints the speed of a mirror."""

import os
import statistics
import time
from concurrent.futures import ThreadPoolExecutor, wait
from signal import SIGCONT, SIGSTOP

import pytest
from confluent_kafka import TopicPartition
from confluent_kafka.admin import OffsetSpec
from harness.processes import TIMEOUT_S, Process, wait_until
from harness.tools import mirror_maker_config

from .sites import Source

pytestmark = [pytest.mark.measure, pytest.mark.tidelog_only]

PARTITIONS = 8
VALUE = os.urandom(1_000)
RECORDS = 1_000_000
WARM_UPS, RUNS = 3, 3
# Unlike the suite's other JVMs, these use the optimizing compiler.
JVM_FLAGS = ["-Xms2g", "-Xmx2g", "-XX:+UseParallelGC"]
TUNING = """\
tasks.max = 2
target.session.timeout.ms = 60000
emit.checkpoints.enabled = false
sync.group.offsets.enabled = false
offset.lag.max = 100000
source.consumer.max.poll.records = 5000
source.consumer.max.partition.fetch.bytes = 4194304
source.consumer.receive.buffer.bytes = -1
target.producer.batch.size = 524288
target.producer.linger.ms = 20
target.producer.send.buffer.bytes = -1
target.producer.max.request.size = 4194304
target.producer.enable.idempotence = true
target.producer.max.in.flight.requests.per.connection = 5
"""


def size(cluster, topic):
    wanted = {TopicPartition(topic, number): OffsetSpec.latest() for number in range(PARTITIONS)}
    return sum(it.result().offset for it in cluster.rdkafka.admin.list_offsets(wanted).values())


def produce(kafka, topic, count, rate=float("inf")):
    producer, start = kafka.rdkafka.producer(batch_size=262_144), time.monotonic()
    for number in range(count):
        producer.produce(topic, VALUE, partition=number // 100 % PARTITIONS)
        if number % 100 == 0:
            time.sleep(max(0, start + number / rate - time.monotonic()))
            producer.poll(0)
        if len(producer) > 50_000:
            producer.flush()
    assert producer.flush(TIMEOUT_S) == 0
    return count / (time.monotonic() - start)


def drain(site, topic, before):
    """Returns the records per second from 10 % of a backlog to its end."""
    samples = []
    while not samples or samples[-1][1] < RECORDS:
        if (count := size(site, topic) - before) > RECORDS / 10:
            samples.append((time.monotonic(), count))
        time.sleep(0.05)
    return (samples[-1][1] - samples[0][1]) / (samples[-1][0] - samples[0][0])


def lags(kafka, site, rate):
    """Samples how long the copy takes to reach the source's end, for 30 s."""
    found = []
    with ThreadPoolExecutor() as pool:
        load = pool.submit(produce, kafka, "mirrored", 30 * rate, rate)
        while not load.done():
            start, end = time.monotonic(), size(kafka, "mirrored")
            wait_until(lambda end=end: size(site, "mirrored") >= end, "the copy")
            found.append(1000 * (time.monotonic() - start))
            time.sleep(0.05)
    return f"lag at {load.result():.0f} records/s: median {statistics.median(found):.0f} ms, max {max(found):.0f} ms"


def test_throughput_and_lag(site, installed, tmp_path, report):
    with Source(tmp_path, installed.java("kafka4", flags=JVM_FLAGS), size=1) as kafka:
        for topic in ("mirrored", "made"):
            kafka.rdkafka.create_topic(PARTITIONS, {"segment.bytes": str(64 << 20)}, topic)
        (tmp_path / "mm2.properties").write_text(
            mirror_maker_config(kafka.bootstrap, site.bootstrap, "made", "none") + TUNING
        )
        command = [
            *installed.java("connect", flags=JVM_FLAGS),
            "org.apache.kafka.connect.mirror.MirrorMaker",
            "mm2.properties",
        ]
        mirror = site.mirror(kafka, "mirrored")
        rates = {"mirrored": [], "made": []}
        with Process(command, tmp_path / "mirror-maker") as maker:
            site.rdkafka.wait_for_topic("made", PARTITIONS)
            for run in range(WARM_UPS + RUNS):
                for topic, pause, resume in [
                    ("made", lambda: maker.signal(SIGSTOP), lambda: maker.signal(SIGCONT)),
                    ("mirrored", mirror.pause, lambda: mirror.run("resume")),
                ]:
                    pause()
                    produce(kafka, topic, RECORDS)
                    os.sync()
                    resume()
                    rates[topic].append(round(drain(site, topic, run * RECORDS)))
                    if topic == "made":
                        site.cli.run("topic", "trim", topic, "--before", "end", "-y")
                    ends = [TopicPartition(topic, number, -1) for number in range(PARTITIONS)]
                    wait(kafka.rdkafka.admin.delete_records(ends).values())
        report(
            f"records/s, with {WARM_UPS} warm-ups: mirror {rates['mirrored']}, MirrorMaker {rates['made']}"
        )
        report(lags(kafka, site, statistics.median(rates["mirrored"][WARM_UPS:]) // 10))
        mirror.run("delete")


def test_failover_of_1000_partitions(kafka, site, report):
    producer = kafka.rdkafka.producer()
    topics = [kafka.rdkafka.create_topic(10) for _ in range(100)]
    for topic in topics:
        for partition in range(10):
            producer.produce(topic, VALUE, partition=partition)
    assert producer.flush(TIMEOUT_S) == 0
    mirror = site.mirror(kafka, "topic-.*")
    for topic in topics:
        mirror.wait_for(topic, lambda it: all(p["source_end"] == 1 for p in it["partitions"]))
    kafka.brokers[1].kill()
    start = time.monotonic()
    promoted = mirror.run("failover", "--all")["topics"]
    report(f"failover of 1,000 partitions: {time.monotonic() - start:.1f} s")
    assert [it["state"] for it in promoted] == ["promoted"] * 100
