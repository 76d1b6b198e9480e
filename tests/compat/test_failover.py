"""The Java client, with default settings, while brokers are killed and restarted."""

import json
from collections import defaultdict
from datetime import datetime
from pathlib import Path

import pytest
from harness.cli import Cli
from harness.clusters import Cluster, Tidelog
from harness.installed import Installed
from harness.processes import TIMEOUT_S, Process, run
from harness.rdkafka import Rdkafka
from harness.records import BASE_TIME_MS, Record

pytestmark = pytest.mark.jvm

KEYS = 1000
LONG_TIMEOUT_S = 5 * TIMEOUT_S


def check_sequence(printed: str, count: int) -> None:
    """Checks that the lines hold each record of java/Sequence.java once, in order per key."""
    next_offset: defaultdict[str, int] = defaultdict(int)
    next_number = list(range(KEYS))
    lines = printed.splitlines()
    for line in lines:
        partition, offset, key, value, header, timestamp = line.split()
        number = int(value)
        assert int(offset) == next_offset[partition], f"an offset is missing before: {line}"
        assert number == next_number[number % KEYS], f"lost, duplicated or reordered: {line}"
        assert (key, header) == (f"key-{number % KEYS}", f"number={number}")
        assert round(datetime.fromisoformat(timestamp).timestamp() * 1000) == BASE_TIME_MS + number
        next_offset[partition] += 1
        next_number[number % KEYS] += KEYS
    assert len(lines) == count


def test_a_million_records_survive_two_leader_kills(
    installed: Installed, own_cluster: Cluster, tmp_path: Path
) -> None:
    rdkafka = Rdkafka(own_cluster.bootstrap)
    topic = rdkafka.create_topic(partitions=4)
    sequence = [*installed.java("kafka4", "clients"), "Sequence"]
    command = [*sequence, "produce", own_cluster.bootstrap, topic, KEYS, BASE_TIME_MS]
    with Process(command, tmp_path / "producer") as producer:
        for kill_at, total in [(100_000, 500_000), (600_000, 1_000_000)]:
            leader = rdkafka.leader(topic)
            producer.send(str(total))
            producer.wait_for_line(f"acked {kill_at}", LONG_TIMEOUT_S)
            own_cluster.brokers[leader].kill()
            assert f"acked {total}" not in producer.lines(), "the kill came too late"
            producer.wait_for_line(f"acked {total}", LONG_TIMEOUT_S)
            own_cluster.start(leader)
            own_cluster.wait_until_healthy()
        producer.send("0")
        producer.wait_for_success()

    printed = run([*sequence, "print", own_cluster.bootstrap, topic], timeout=LONG_TIMEOUT_S)
    check_sequence(printed.stdout, 1_000_000)
    if isinstance(own_cluster, Tidelog):
        template = r"%p %o %k %v %h %T\n"
        consume = [*own_cluster.cli.command, "consume", topic, "--until", "end", "-f", template]
        check_sequence(run(consume, timeout=LONG_TIMEOUT_S).stdout, 1_000_000)


@pytest.mark.tidelog_only
def test_java_reads_the_sequence_that_grpc_wrote(
    installed: Installed, rdkafka: Rdkafka, cli: Cli
) -> None:
    def record(number: int) -> Record:
        key, value = b"key-%d" % (number % KEYS), b"%d" % number
        return Record(0, BASE_TIME_MS + number, key, value, (("number", value),))

    topic = rdkafka.create_topic(partitions=4)
    for index, codec in enumerate(["none", "gzip", "snappy", "lz4", "zstd"]):
        cli.produce(topic, map(record, range(index * 10_000, (index + 1) * 10_000)), codec)
    java = installed.java("kafka4", "clients")
    check_sequence(run([*java, "Sequence", "print", rdkafka.bootstrap, topic]).stdout, 50_000)


def test_a_rolling_restart_skips_no_record_and_raises_no_error(
    installed: Installed, own_cluster: Cluster, tmp_path: Path
) -> None:
    rdkafka = Rdkafka(own_cluster.bootstrap)
    topic = rdkafka.create_topic(partitions=16)
    command = [*installed.java("kafka4", "clients"), "Members", own_cluster.bootstrap, topic, 8]

    def wait_for_progress(members: Process) -> None:
        """Waits until both groups have committed again in every partition."""
        for group in ["classic", "consumer"]:
            before = rdkafka.committed(group, topic)

            def has_advanced(group: str = group, before: dict[int, int] = before) -> bool:
                now = rdkafka.committed(group, topic)
                return len(now) == 16 and all(now[p] > before.get(p, 0) for p in now)

            members.wait_until(has_advanced, f"commits of the {group} group")

    with Process(command, tmp_path / "members") as members:
        members.wait_for_line("stable", 2 * TIMEOUT_S)
        wait_for_progress(members)
        for broker in own_cluster.ids:
            own_cluster.brokers[broker].stop()
            own_cluster.start(broker)
            own_cluster.wait_until_healthy()
            wait_for_progress(members)
        members.send("stop")
        members.wait_for_success(3 * TIMEOUT_S)
        groups = [json.loads(line) for line in members.lines()[1:]]

    assert [group["protocol"] for group in groups] == ["classic", "consumer"]
    if isinstance(own_cluster, Tidelog):
        # Membership is replicated, so a restart causes no rebalance and no record is read twice.
        for group in groups:
            assert (group["revocations"], group["read"]) == (0, group["produced"]), group
