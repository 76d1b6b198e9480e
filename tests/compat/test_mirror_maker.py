"""MirrorMaker 2 copies a topic and a group from Apache Kafka."""

from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest
from confluent_kafka import TopicPartition
from harness.clusters import Cluster, Kafka
from harness.installed import Installed
from harness.processes import TIMEOUT_S, Process
from harness.rdkafka import Rdkafka, poll, result, to_record
from harness.records import Record, numbered
from harness.tools import mirror_maker_config

pytestmark = pytest.mark.jvm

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


def copied(records: list[Record]) -> list[Record]:
    return [replace(record, offset=record.offset - DELETED) for record in records]


def test_mirror_maker_moves_a_topic_and_a_group(
    source: Rdkafka, target: Rdkafka, kafka_bin: Path, tmp_path: Path
) -> None:
    def produce_and_commit(records: list[Record], committed: int) -> None:
        for partition in PARTITIONS:
            source.produce("orders", records, partition, compression_type="snappy")
            source.commit("billing", "orders", committed, partition)

    source.create_topic(len(PARTITIONS), {"retention.ms": "86400000"}, name="orders")
    produce_and_commit(numbered(100), committed=70)
    for partition in PARTITIONS:
        result(source.admin.delete_records([TopicPartition("orders", partition, DELETED)]))

    (tmp_path / "mm2.properties").write_text(
        mirror_maker_config(source.bootstrap, target.bootstrap, "orders", "billing")
    )
    with Process(
        [kafka_bin / "connect-mirror-maker.sh", "mm2.properties"], tmp_path / "mirror-maker"
    ) as mirror:
        mirror.wait_until(lambda: "orders" in target.topics(), "the topic", 3 * TIMEOUT_S)
        target.consume("orders", 100 - DELETED)
        # The applications keep running for a while, and then the group catches up.
        produce_and_commit(numbered(100, start=100), committed=200)
        at_end = dict.fromkeys(PARTITIONS, 200 - DELETED)
        mirror.wait_until(
            lambda: target.committed("billing", "orders") == at_end, "offsets", 2 * TIMEOUT_S
        )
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
