"""Kafka's command-line tools."""

import json
import re
import shlex
from collections.abc import Callable
from pathlib import Path

import pytest
from harness.clusters import Cluster
from harness.processes import run, wait_until
from harness.rdkafka import Member, Rdkafka, unique, wait_for_shares
from harness.records import BASE_TIME_MS, numbered

pytestmark = pytest.mark.jvm

Tool = Callable[..., str]


@pytest.fixture
def tool(kafka_bin: Path, cluster: Cluster) -> Tool:
    """Runs a command line against the cluster, and returns stdout with single spaces."""

    def run_tool(line: str, stdin: str = "") -> str:
        name, *args = shlex.split(line)
        script = kafka_bin / f"{name}.sh"
        done = run([script, "--bootstrap-server", cluster.bootstrap, *args], stdin)
        # Several tools print an exception and then exit with 0.
        assert "Exception" not in done.stdout + done.stderr, done.stdout + done.stderr
        return re.sub(r"[ \t]+", " ", done.stdout)

    return run_tool


def json_file(folder: Path, **content: object) -> Path:
    path = folder / "input.json"
    path.write_text(json.dumps({"version": 1, **content}))
    return path


def test_topics(tool: Tool, rdkafka: Rdkafka) -> None:
    topic = unique("topic")
    tool(f"kafka-topics --create --topic {topic} --partitions 2 --config retention.ms=86400000")
    tool(f"kafka-topics --alter --topic {topic} --partitions 3")
    rdkafka.wait_for_topic(topic, partitions=3)
    described = tool(f"kafka-topics --describe --topic {topic}")
    assert "PartitionCount: 3 ReplicationFactor: 3" in described
    assert "retention.ms=86400000" in described
    assert len(re.findall(r"Leader: \d Replicas: \d,\d,\d Isr: \d,\d,\d", described)) == 3
    assert topic in tool("kafka-topics --list").split()
    tool(f"kafka-topics --delete --topic {topic}")
    wait_until(lambda: topic not in rdkafka.topics(), "the topic to disappear")


def test_configs(tool: Tool, topic: str) -> None:
    configs = f"kafka-configs --entity-type topics --entity-name {topic}"
    tool(f"{configs} --alter --add-config retention.ms=86400000,cleanup.policy=[compact,delete]")
    tool(f"{configs} --alter --delete-config retention.ms")
    described = tool(f"{configs} --describe")
    assert "DYNAMIC_TOPIC_CONFIG:cleanup.policy=compact,delete" in described
    assert "retention.ms" not in described
    broker = tool("kafka-configs --entity-type brokers --entity-name 1 --describe --all")
    assert "num.partitions=1" in broker


def test_console_producer_and_consumer(tool: Tool, topic: str) -> None:
    tool(f"kafka-console-producer --topic {topic}", "one\ntwo\n")
    consumed = tool(f"kafka-console-consumer --topic {topic} --from-beginning --max-messages 2")
    assert consumed.endswith("one\ntwo\n")


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_consumer_groups_describe(
    tool: Tool, rdkafka: Rdkafka, topic: str, group: str, protocol: str
) -> None:
    rdkafka.produce(topic, numbered(10))
    rdkafka.commit(group, topic, 4)
    consumer = rdkafka.consumer(group, group_protocol=protocol, client_id="reader")
    wait_for_shares([Member(consumer, topic)], 1)
    describe = f"kafka-consumer-groups --describe --group {group}"
    assert re.search(rf"{group} {topic} 0 4 10 6 \S+ /127.0.0.1 reader", tool(describe))
    assert " Stable 1" in tool(f"{describe} --state")
    assert f"{topic}:0" in tool(f"{describe} --members --verbose")


def test_consumer_groups_reset_and_delete(
    tool: Tool, rdkafka: Rdkafka, topic: str, group: str
) -> None:
    other = rdkafka.create_topic()
    rdkafka.produce(topic, numbered(10))
    rdkafka.commit(group, topic, 8)
    rdkafka.commit(group, other, 0)
    assert group in tool("kafka-consumer-groups --list").split()

    groups = f"kafka-consumer-groups --group {group}"
    for position, offset in [("--shift-by -3", 5), ("--to-earliest", 0), ("--to-latest", 10)]:
        tool(f"{groups} --reset-offsets --topic {topic} {position} --execute")
        assert rdkafka.committed(group, topic) == {0: offset}
    tool(f"{groups} --delete-offsets --topic {topic}")
    assert rdkafka.committed(group, topic) == {}
    assert rdkafka.committed(group, other) == {0: 0}
    assert "was successful" in tool(f"{groups} --delete")
    assert rdkafka.committed(group, other) == {}


def test_delete_records_and_get_offsets(
    tool: Tool, rdkafka: Rdkafka, topic: str, tmp_path: Path
) -> None:
    rdkafka.produce(topic, numbered(10))
    offsets = json_file(tmp_path, partitions=[{"topic": topic, "partition": 0, "offset": 3}])
    assert "low_watermark: 3" in tool(f"kafka-delete-records --offset-json-file {offsets}")
    for time, offset in [("earliest", 3), ("latest", 10), (BASE_TIME_MS + 6500, 7)]:
        assert tool(f"kafka-get-offsets --topic {topic} --time {time}") == f"{topic}:0:{offset}\n"


def test_log_dirs(tool: Tool, rdkafka: Rdkafka, topic: str) -> None:
    rdkafka.produce(topic, numbered(100))
    output = tool(f"kafka-log-dirs --describe --topic-list {topic}")
    brokers = json.loads(output.splitlines()[-1])["brokers"]
    assert len(brokers) == 3
    for broker in brokers:
        (partition,) = broker["logDirs"][0]["partitions"]
        assert partition["partition"] == f"{topic}-0"
        assert partition["size"] > 10_000


def test_reassign_partitions_and_leader_election(
    tool: Tool, rdkafka: Rdkafka, tmp_path: Path
) -> None:
    topic = unique("moved")
    tool(f"kafka-topics --create --topic {topic} --replica-assignment 1:2")
    rdkafka.produce(topic, numbered(100))

    def replicas() -> list[int]:
        return rdkafka.topics()[topic].partitions[0].replicas

    plan = json_file(tmp_path, partitions=[{"topic": topic, "partition": 0, "replicas": [3, 1]}])
    reassign = f"kafka-reassign-partitions --reassignment-json-file {plan}"
    assert "Successfully started" in tool(f"{reassign} --execute")
    wait_until(lambda: replicas() == [3, 1], "the new replicas")
    assert f"{topic}-0 is completed" in tool(f"{reassign} --verify")
    assert "No partition reassignments found" in tool("kafka-reassign-partitions --list")

    tool(f"kafka-leader-election --election-type preferred --topic {topic} --partition 0")
    wait_until(lambda: rdkafka.leader(topic) == 3, "the preferred leader")
    assert rdkafka.consume(topic, 100) == numbered(100)


def test_metadata_quorum(tool: Tool) -> None:
    status = tool("kafka-metadata-quorum describe --status")
    assert re.search(r"LeaderId: [123]\n", status)
    replication = tool("kafka-metadata-quorum describe --replication")
    assert (replication.count(" Leader"), replication.count(" Follower")) == (1, 2)


def test_broker_api_versions(tool: Tool) -> None:
    assert tool("kafka-broker-api-versions").count("Produce(0): 0 to") == 3
