"""Figures that depend on the machine. `run --measure` prints them; nothing asserts them."""

import statistics
import time
from collections.abc import Callable
from pathlib import Path

import pytest
from harness.clusters import Cluster
from harness.installed import Installed
from harness.processes import Process
from harness.rdkafka import Rdkafka
from harness.records import numbered

pytestmark = [pytest.mark.measure, pytest.mark.jvm]

KILLS = 10
IDLE_PARTITIONS = 1000
# Longer than `raft.sleep_after`, so that idle partitions have quiesced.
SETTLE_S = 10
SAMPLE_S = 20

Report = Callable[[str], None]


def ms_until_ack(producer: Process, since_ms: float) -> float:
    """Waits for the first ack of a record that java/Acks.java sent after `since_ms`."""

    def first_ack() -> int | None:
        times = (line.split() for line in producer.lines())
        return next((int(acked) for sent, acked in times if int(sent) > since_ms), None)

    return producer.wait_until(first_ack, "an ack") - since_ms


def test_failover_time(
    installed: Installed, own_cluster: Cluster, report: Report, tmp_path: Path
) -> None:
    topic = Rdkafka(own_cluster.bootstrap).create_topic()
    command = [*installed.java("kafka4", "clients"), "Acks", own_cluster.bootstrap, topic]
    pauses = []
    with Process(command, tmp_path / "producer") as producer:
        for _ in range(KILLS):
            ms_until_ack(producer, time.time() * 1000 + 2000)
            leader = Rdkafka(own_cluster.bootstrap).leader(topic)
            killed_ms = time.time() * 1000
            own_cluster.brokers[leader].kill()
            dead_ms = time.time() * 1000
            # Only a record sent after the process has exited cannot be acked by the old leader.
            pauses.append(round(dead_ms - killed_ms + ms_until_ack(producer, dead_ms)))
            own_cluster.start(leader)
            own_cluster.wait_until_healthy()
    report(f"leader SIGKILL to the next ack: median {statistics.median(pauses):.0f} ms of {pauses}")


def cpu_percent(cluster: Cluster) -> str:
    time.sleep(SETTLE_S)
    before = [broker.cpu_seconds() for broker in cluster.brokers.values()]
    time.sleep(SAMPLE_S)
    after = [broker.cpu_seconds() for broker in cluster.brokers.values()]
    used = (end - start for start, end in zip(before, after, strict=True))
    return ", ".join(f"{100 * seconds / SAMPLE_S:.1f} %" for seconds in used)


def test_idle_cpu(kafka_bin: Path, own_cluster: Cluster, report: Report, tmp_path: Path) -> None:
    rdkafka = Rdkafka(own_cluster.bootstrap)
    topic = rdkafka.create_topic(IDLE_PARTITIONS)
    rdkafka.produce(topic, numbered(1))
    own_cluster.wait_until_healthy()
    title = f"CPU per broker with {IDLE_PARTITIONS} idle partitions"
    report(f"{title}, no consumer: {cpu_percent(own_cluster)}")

    script = kafka_bin / "kafka-console-consumer.sh"
    command = [script, "--bootstrap-server", rdkafka.bootstrap, "--topic", topic]
    with Process([*command, "--from-beginning"], tmp_path / "consumer") as consumer:
        consumer.wait_until(lambda: "value-0" in "".join(consumer.lines()), "the first record")
        report(f"{title}, a polling Java consumer: {cpu_percent(own_cluster)}")
