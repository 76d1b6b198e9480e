"""Kafka clients and the gRPC API see the same topics, records, offsets and groups."""

from dataclasses import replace
from pathlib import Path

import pytest
from harness.cli import Cli
from harness.processes import Process, wait_until
from harness.rdkafka import Member, Rdkafka, poll, poll_until, unique, wait_for_shares
from harness.records import CODECS, Record, numbered, varied

pytestmark = pytest.mark.tidelog_only


def with_null_header() -> list[Record]:
    *records, last = varied()
    return [*records, replace(last, headers=(("null", None),))]


@pytest.mark.parametrize("codec", CODECS)
def test_grpc_reads_what_kafka_wrote(rdkafka: Rdkafka, cli: Cli, topic: str, codec: str) -> None:
    records = with_null_header()
    rdkafka.produce(topic, records, compression_type=codec)
    assert cli.consume(topic) == records


@pytest.mark.parametrize("codec", CODECS)
def test_kafka_reads_what_grpc_wrote(rdkafka: Rdkafka, cli: Cli, topic: str, codec: str) -> None:
    records = with_null_header()
    cli.produce(topic, records, codec)
    assert rdkafka.consume(topic, len(records)) == records


def test_grpc_reads_the_log_append_time(rdkafka: Rdkafka, cli: Cli) -> None:
    topic = rdkafka.create_topic(config={"message.timestamp.type": "LogAppendTime"})
    reports = rdkafka.produce(topic, numbered(3))
    appended = [report.timestamp()[1] for report in reports]
    assert [record.timestamp for record in cli.consume(topic)] == appended


def test_both_put_a_key_in_the_same_partition(rdkafka: Rdkafka, cli: Cli) -> None:
    topic = rdkafka.create_topic(partitions=5)
    rdkafka.produce(topic, numbered(30), partition=-1, partitioner="murmur2_random")
    cli.produce(topic, numbered(30))
    placed = cli.run("consume", topic, "--until", "end", "--format", r"%k %p\n").splitlines()
    assert (len(placed), len(set(placed))) == (60, 30)


def test_both_describe_a_topic_alike(rdkafka: Rdkafka, cli: Cli) -> None:
    topic = unique("native")
    cli.run("topic", "create", topic, "--partitions", 3, "--config", "retention.ms=1d")
    rdkafka.wait_for_topic(topic, partitions=3)
    assert rdkafka.topic_config(topic)["retention.ms"].value == "86400000"
    (native,) = cli.query("topic", "describe", topic)
    assert {p["partition"]: sorted(p["replicas"]) for p in native["partitions"]} == {
        p.id: sorted(p.replicas) for p in rdkafka.topics()[topic].partitions.values()
    }


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_a_group_has_one_set_of_offsets(
    rdkafka: Rdkafka, cli: Cli, topic: str, group: str, protocol: str
) -> None:
    rdkafka.produce(topic, numbered(10))
    consumer = rdkafka.consumer(group, group_protocol=protocol, client_id="kafka-reader")
    consumer.subscribe([topic])
    consumer.commit(poll(consumer, 4)[-1], asynchronous=False)
    (member,) = cli.query("group", "describe", group)["members"]
    assert member["client_id"] == "kafka-reader"
    (lag,) = cli.query("group", "describe", group, "--lag")
    assert (lag["committed"], lag["lag_records"], lag["client_id"]) == (4, 6, "kafka-reader")
    consumer.close()

    assert cli.consume(topic, "--group", group) == numbered(6, start=4)
    assert rdkafka.committed(group, topic) == {0: 10}

    cli.run("group", "seek", group, "--to", 2, "--yes")
    consumer = rdkafka.consumer(group, group_protocol=protocol)
    consumer.subscribe([topic])
    assert poll(consumer, 1)[0].offset() == 2


def test_native_and_kip_848_members_share_a_group(
    rdkafka: Rdkafka, cli: Cli, group: str, tmp_path: Path
) -> None:
    topic = rdkafka.create_topic(partitions=4)
    member = Member(rdkafka.consumer(group, group_protocol="consumer"), topic)
    wait_for_shares([member], 4)
    command = [*cli.command, "consume", topic, "--group", group, "--format", r"%p\n"]
    with Process(command, tmp_path / "native") as native:
        wait_for_shares([member], 2)
        for partition in range(4):
            rdkafka.produce(topic, numbered(1), partition)
        poll_until([member], lambda: len(member.messages) == 2, "the Kafka member's records")
        wait_until(lambda: len(native.lines()) == 2, "the native member's records")
        read = [message.partition() for message in member.messages]
        assert sorted(read + [int(line) for line in native.lines()]) == [0, 1, 2, 3]
        native.stop()
    wait_for_shares([member], 4)
