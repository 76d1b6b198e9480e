"""kcat, which brings an older librdkafka than confluent-kafka does."""

import json
from pathlib import Path

import pytest
from harness.clusters import Cluster
from harness.installed import Installed
from harness.processes import Command, Process, run
from harness.rdkafka import Member, Rdkafka, unique, wait_for_shares
from harness.records import BASE_TIME_MS, CODECS, numbered


@pytest.fixture
def kcat(installed: Installed, cluster: Cluster) -> Command:
    return [*installed.kcat(), "-b", cluster.bootstrap, "-X", "fetch.wait.max.ms=50"]


def test_metadata_lists_brokers_and_partitions(kcat: Command, cluster: Cluster, topic: str) -> None:
    metadata = json.loads(run([*kcat, "-L", "-J", "-t", topic]).stdout)
    assert {broker["id"]: broker["name"] for broker in metadata["brokers"]} == cluster.addresses
    (partition,) = metadata["topics"][0]["partitions"]
    assert {"id": partition["leader"]} in partition["isrs"]


@pytest.mark.parametrize("codec", CODECS)
def test_lines_come_back_unchanged(kcat: Command, topic: str, codec: str) -> None:
    lines = "".join(f"key-{number}:{'value' * 50}\n" for number in range(20))
    produce = [*kcat, "-P", "-t", topic, "-K:", "-H", "from=kcat", "-z", codec, "-d", "msg"]
    log = run(produce, lines).stderr
    # librdkafka silently stops compressing if the broker's API versions look too old or too new.
    assert f", {codec.replace('none', 'uncompressed')})" in log

    consumed = run([*kcat, "-C", "-t", topic, "-e", "-f", r"%k:%s %h\n"]).stdout
    assert consumed == lines.replace("\n", " from=kcat\n")


def test_positions_by_time_and_from_the_end(kcat: Command, rdkafka: Rdkafka, topic: str) -> None:
    rdkafka.produce(topic, numbered(10))
    consume = [*kcat, "-C", "-t", topic, "-e", "-f", "%o "]
    assert run([*consume, "-o", "-3"]).stdout == "7 8 9 "
    assert run([*consume, "-o", f"s@{BASE_TIME_MS + 7500}"]).stdout == "8 9 "
    query = run([*kcat, "-Q", "-t", f"{topic}:0:{BASE_TIME_MS + 2000}"]).stdout
    assert query.strip() == f"{topic} [0] offset 2"


def test_a_group_resumes_where_it_stopped(
    kcat: Command, rdkafka: Rdkafka, topic: str, group: str
) -> None:
    consume = [*kcat, "-X", "auto.offset.reset=earliest", "-e", "-f", "%o ", "-G", group, topic]
    rdkafka.produce(topic, numbered(3))
    assert run(consume).stdout == "0 1 2 "
    rdkafka.produce(topic, numbered(2, start=3))
    assert run(consume).stdout == "3 4 "


def test_a_killed_member_loses_its_partitions(
    kcat: Command, rdkafka: Rdkafka, group: str, tmp_path: Path
) -> None:
    topic = rdkafka.create_topic(partitions=2)
    survivor = Member(rdkafka.consumer(group, heartbeat_interval_ms=100), topic)
    wait_for_shares([survivor], 2)
    with Process([*kcat, "-X", "session.timeout.ms=6000", "-G", group, topic], tmp_path / "kcat"):
        wait_for_shares([survivor], 1)
    wait_for_shares([survivor], 2)


def test_reading_a_missing_topic_fails(kcat: Command) -> None:
    done = run([*kcat, "-C", "-t", unique("missing"), "-e"], check=False)
    assert done.returncode != 0
    assert "Unknown topic or partition" in done.stderr
