"""Follows docs/kafka-migration.md, with the configuration and the commands on that page."""

import os
import re
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest
from confluent_kafka import TopicPartition
from harness.clusters import Cluster, Kafka, Tidelog
from harness.installed import Installed
from harness.processes import TIMEOUT_S, Process, run, wait_until
from harness.rdkafka import Rdkafka, poll, result, to_record
from harness.records import Record, numbered

pytestmark = pytest.mark.jvm

PAGE = Path(__file__).parents[2] / "docs/kafka-migration.md"
PARTITIONS = range(3)
# Deleted at the source before the copy starts, so that offsets need translation.
DELETED = 40


@pytest.fixture
def source(installed: Installed, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Rdkafka]:
    kafka = Kafka(tmp_path_factory.mktemp("source"), installed.java("kafka4"), size=1)
    with kafka, closing(Rdkafka(kafka.bootstrap)) as clients:
        yield clients


@pytest.fixture
def target(own_cluster: Cluster) -> Iterator[Rdkafka]:
    with closing(Rdkafka(own_cluster.bootstrap)) as clients:
        yield clients


def code_blocks(addresses: dict[str, str]) -> list[str]:
    text = PAGE.read_text()
    for example, actual in addresses.items():
        text = text.replace(example, actual)
    return re.findall(r"^```\w+\n(.*?)^```", text, re.MULTILINE | re.DOTALL)


def lags(described: str) -> list[str]:
    return [line.split()[5] for line in described.splitlines() if line.startswith("billing ")]


def copied(records: list[Record]) -> list[Record]:
    return [replace(record, offset=record.offset - DELETED) for record in records]


def test_mirror_maker_moves_a_topic_and_a_group(
    source: Rdkafka, target: Rdkafka, own_cluster: Cluster, kafka_bin: Path, tmp_path: Path
) -> None:
    addresses = {"kafka-1:9092": source.bootstrap, "tidelog-1:9092": target.bootstrap}
    if isinstance(own_cluster, Tidelog):
        addresses["tidelog-1:7071"] = own_cluster.cli.bootstrap
        (tmp_path / "tidelog").symlink_to(own_cluster.binary)
    config, start, source_lag, target_lag, native, clean_up = code_blocks(addresses)
    env = {"PATH": f"{kafka_bin}:{tmp_path}:{os.environ['PATH']}"}

    def shell(block: str) -> str:
        return run(["sh", "-ec", block], env=env).stdout

    def produce_and_commit(records: list[Record], committed: int) -> None:
        for partition in PARTITIONS:
            source.produce("orders", records, partition, compression_type="snappy")
            source.commit("billing", "orders", committed, partition)

    source.create_topic(len(PARTITIONS), {"retention.ms": "86400000"}, name="orders")
    produce_and_commit(numbered(100), committed=70)
    for partition in PARTITIONS:
        result(source.admin.delete_records([TopicPartition("orders", partition, DELETED)]))

    (tmp_path / "mm2.properties").write_text(config)
    with Process(["sh", "-c", f"exec {start}"], tmp_path / "mirror-maker", env) as mirror:
        mirror.wait_until(lambda: "orders" in target.topics(), "the topic", 3 * TIMEOUT_S)
        target.consume("orders", 100 - DELETED)
        # The applications keep running for a while, and then the group catches up.
        produce_and_commit(numbered(100, start=100), committed=200)
        assert lags(shell(source_lag)) == ["0"] * len(PARTITIONS)

        at_end = dict.fromkeys(PARTITIONS, 200 - DELETED)
        mirror.wait_until(
            lambda: target.committed("billing", "orders") == at_end, "offsets", 2 * TIMEOUT_S
        )
        assert lags(shell(target_lag)) == ["0"] * len(PARTITIONS)
        if isinstance(own_cluster, Tidelog):
            shell(native)
        mirror.stop()
    assert source.topics().keys() == {"orders", "__consumer_offsets"}

    assert target.topic_config("orders")["retention.ms"].value == "86400000"
    expected = copied(numbered(200 - DELETED, start=DELETED))
    for partition in PARTITIONS:
        assert target.consume("orders", len(expected), partition) == expected

    new = copied(numbered(1, start=200))
    for partition in PARTITIONS:
        target.produce("orders", new, partition)
    billing = target.consumer("billing")
    billing.subscribe(["orders"])
    assert [to_record(message) for message in poll(billing, 3)] == new * 3

    shell(clean_up)
    wait_until(lambda: target.topics().keys() - {"__consumer_offsets"} == {"orders"}, "deletions")
