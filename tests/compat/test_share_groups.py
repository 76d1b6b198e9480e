"""Share groups (KIP-932), with librdkafka, the Java client and Kafka's tools."""

import re
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest
from confluent_kafka import AcknowledgeType, KafkaError, Message, ShareConsumer
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource
from harness.clusters import Cluster, Tidelog
from harness.installed import Installed
from harness.processes import TIMEOUT_S, Command, run, wait_until
from harness.rdkafka import Rdkafka, result, to_record
from harness.records import BASE_TIME_MS, Record, numbered, varied

JAVA = Path(__file__).parent / "java"
SOURCE = JAVA / "share/ShareScenarios.java"


@pytest.fixture(scope="module")
def java(installed: Installed, tmp_path_factory: pytest.TempPathFactory) -> Command:
    """Compiles the scenarios. `install` can't, because it compiles against Kafka 3."""
    *command, path = installed.java("kafka4", "clients")
    classes = tmp_path_factory.mktemp("classes")
    checks = ["-proc:none", "-Xlint:all,-path,-classfile", "-Werror"]
    run(["javac", "-J-XX:TieredStopAtLevel=1", *checks, "-cp", path, "-d", classes, SOURCE])
    return [*command, f"{path}:{classes}"]


def start_at_earliest(rdkafka: Rdkafka, group: str) -> None:
    configure(rdkafka, group, "share.auto.offset.reset", "earliest")


def configure(rdkafka: Rdkafka, group: str, name: str, value: object) -> None:
    entry = ConfigEntry(name, str(value), incremental_operation=AlterConfigOpType.SET)
    resource = ConfigResource("group", group, incremental_configs=[entry])
    result(rdkafka.admin.incremental_alter_configs([resource]))


@contextmanager
def share_consumer(
    bootstrap: str, group: str, *topics: str, **more: object
) -> Iterator[ShareConsumer]:
    config = {"bootstrap.servers": bootstrap, "group.id": group, "check.crcs": True}
    config |= {name.replace("_", "."): value for name, value in more.items()}
    with ShareConsumer({**config, "share.acknowledgement.mode": "explicit"}) as consumer:
        consumer.subscribe(list(topics))
        yield consumer


def settle(consumer: ShareConsumer, count: int, verdict: AcknowledgeType) -> list[Message]:
    """Receives at least `count` records, and commits the verdict on each."""
    messages: list[Message] = []

    def is_complete() -> bool:
        for message in consumer.poll(0.1):
            consumer.acknowledge(message, verdict)
            messages.append(message)
        assert not any(consumer.commit_sync(TIMEOUT_S).values())
        return len(messages) >= count

    wait_until(is_complete, f"{count} records")
    return messages


def test_records_arrive_unchanged_and_return_when_released(
    rdkafka: Rdkafka, topic: str, group: str
) -> None:
    start_at_earliest(rdkafka, group)
    records = varied()
    rdkafka.produce(topic, records, compression_type="zstd")
    with share_consumer(rdkafka.bootstrap, group, topic) as consumer:
        accepted = settle(consumer, len(records), AcknowledgeType.ACCEPT)
        assert [to_record(message) for message in accepted] == records
        rdkafka.produce(topic, numbered(1, start=len(records)))
        messages = settle(consumer, 2, AcknowledgeType.RELEASE)
        messages += settle(consumer, 1, AcknowledgeType.REJECT)
        deliveries = [(message.offset(), message.delivery_count()) for message in messages]
        assert deliveries == [(len(records), count) for count in (1, 2, 3)]


def test_a_response_stays_within_fetch_max_bytes(rdkafka: Rdkafka, topic: str, group: str) -> None:
    start_at_earliest(rdkafka, group)
    sizes = [12_000] + [1_000] * 40
    records = [Record(0, BASE_TIME_MS, None, b"x" * size, ()) for size in sizes]
    rdkafka.produce(topic, records, batch_num_messages=1)
    # librdkafka closes the connection if a response is larger than the last limit.
    limits = {"message_max_bytes": 10_000, "fetch_max_bytes": 10_000}
    with share_consumer(
        rdkafka.bootstrap, group, topic, **limits, receive_message_max_bytes=15_000
    ) as consumer:
        messages = settle(consumer, len(records), AcknowledgeType.ACCEPT)
    assert [(len(it.value()), it.delivery_count()) for it in messages] == [(it, 1) for it in sizes]


@pytest.mark.tidelog_only
def test_acknowledgements_and_the_next_records_share_a_quorum_write(
    cluster: Tidelog, rdkafka: Rdkafka, topic: str, group: str
) -> None:
    start_at_earliest(rdkafka, group)
    rdkafka.produce(topic, numbered(200))
    before, offsets = cluster.metric("tidelog_raft_proposals_total"), []
    with share_consumer(rdkafka.bootstrap, group, topic, max_poll_records=1) as consumer:
        deadline = time.monotonic() + TIMEOUT_S
        while len(offsets) < 200 and time.monotonic() < deadline:
            for message in consumer.poll(1):
                consumer.acknowledge(message, AcknowledgeType.ACCEPT)
                offsets.append(message.offset())
    assert offsets == list(range(200))
    assert cluster.metric("tidelog_raft_proposals_total") - before <= 300


@pytest.mark.tidelog_only
def test_batch_headers_count_against_fetch_max_bytes(
    rdkafka: Rdkafka, topic: str, group: str
) -> None:
    start_at_earliest(rdkafka, group)
    rdkafka.produce(topic, numbered(200))
    with share_consumer(rdkafka.bootstrap, group, topic) as consumer:
        messages = wait_until(lambda: list(consumer.poll(0.1)), "the records")
        assert len(messages) == 200
        # Each record that remains needs a batch of its own.
        for it in messages:
            consumer.acknowledge(
                it, AcknowledgeType.ACCEPT if it.offset() % 2 else AcknowledgeType.RELEASE
            )
        assert not any(consumer.commit_sync(TIMEOUT_S).values())
    limits = {"message_max_bytes": 2_000, "fetch_max_bytes": 2_000}
    with share_consumer(
        rdkafka.bootstrap, group, topic, **limits, receive_message_max_bytes=2_700
    ) as consumer:
        messages = settle(consumer, 100, AcknowledgeType.ACCEPT)
    deliveries = [(it.offset(), it.delivery_count()) for it in messages]
    assert deliveries == [(offset, 2) for offset in range(0, 200, 2)]


@pytest.mark.slow
@pytest.mark.parametrize("is_finished", [False, True], ids=["available", "finished"])
def test_a_late_acknowledgement_fails_unless_the_record_is_finished(
    pytestconfig: pytest.Config, rdkafka: Rdkafka, topic: str, group: str, is_finished: bool
) -> None:
    # Kafka allows no lock below 15 s.
    lock_s = 15 if pytestconfig.getoption("against") == "kafka" else 2
    configure(rdkafka, group, "share.record.lock.duration.ms", lock_s * 1000)
    start_at_earliest(rdkafka, group)
    rdkafka.produce(topic, numbered(1))
    with (
        share_consumer(rdkafka.bootstrap, group, topic) as slow,
        share_consumer(rdkafka.bootstrap, group, topic) as other,
    ):
        (first,) = wait_until(lambda: list(slow.poll(0.1)), "the record")
        if is_finished:
            settle(other, 1, AcknowledgeType.ACCEPT)
        else:
            # Only a fetch could observe the expiry, and it would take the record.
            time.sleep(lock_s + 2)
        slow.acknowledge(first, AcknowledgeType.ACCEPT)
        (error,) = slow.commit_sync(TIMEOUT_S).values()
        if is_finished:
            assert error is None
        else:
            assert error and error.args[0].code() == KafkaError.INVALID_RECORD_STATE
            (again,) = wait_until(lambda: list(slow.poll(0.1)), "the second delivery")
            assert again.delivery_count() == 2


@pytest.mark.slow
def test_one_consumer_drains_all_partitions_of_two_topics(rdkafka: Rdkafka, group: str) -> None:
    start_at_earliest(rdkafka, group)
    topics = [rdkafka.create_topic(partitions=4) for _ in range(2)]
    partitions = [(topic, partition) for topic in topics for partition in range(4)]
    for topic, partition in partitions:
        rdkafka.produce(topic, numbered(100), partition)
    with share_consumer(rdkafka.bootstrap, group, *topics) as consumer:
        messages = settle(consumer, 800, AcknowledgeType.ACCEPT)
    positions = sorted((it.topic(), it.partition(), it.offset()) for it in messages)
    assert positions == sorted((*it, offset) for it in partitions for offset in range(100))


@pytest.mark.slow
def test_accepted_records_stay_finished_when_brokers_die(own_cluster: Cluster, group: str) -> None:
    with closing(Rdkafka(own_cluster.bootstrap)) as rdkafka:
        topic = rdkafka.create_topic()
        start_at_earliest(rdkafka, group)
        with share_consumer(own_cluster.bootstrap, group, topic) as consumer:
            # Whichever brokers lead the partition and the coordinator, they are killed in turn.
            for broker in own_cluster.ids:
                own_cluster.brokers[broker].kill()
                reports = rdkafka.produce(topic, numbered(10))
                messages = settle(consumer, 10, AcknowledgeType.ACCEPT)
                assert sorted(it.offset() for it in messages) == [it.offset() for it in reports]
                own_cluster.start(broker)
                own_cluster.wait_until_healthy()


@pytest.mark.jvm
@pytest.mark.parametrize("scenario", re.findall(r"public void (\w+)\(\)", SOURCE.read_text()))
def test_java(java: Command, cluster: Cluster, topic: str, group: str, scenario: str) -> None:
    run([*java, "ShareScenarios", scenario, cluster.bootstrap, topic, group])


@pytest.mark.jvm
def test_tools(installed: Installed, rdkafka: Rdkafka, topic: str, group: str) -> None:
    def tool(main: str, line: str) -> str:
        command = [*installed.java("kafka4"), f"org.apache.kafka.tools.{main}", *line.split()]
        done = run([*command, "--bootstrap-server", rdkafka.bootstrap])
        # Several tools print an exception and then exit with 0.
        assert "Exception" not in done.stdout + done.stderr, done.stdout + done.stderr
        return re.sub(r"[ \t]+", " ", done.stdout)

    configs = f"--entity-type groups --entity-name {group}"
    tool("ConfigCommand", f"{configs} --alter --add-config share.auto.offset.reset=earliest")
    rdkafka.produce(topic, numbered(3))
    options = f"--topic {topic} --group {group} --max-messages 3"
    assert "value-2" in tool("consumer.ConsoleShareConsumer", options)
    assert "share.auto.offset.reset=earliest" in tool("ConfigCommand", f"{configs} --describe")

    groups = "consumer.group.ShareGroupCommand"
    assert group in tool(groups, "--list").split()
    tool(groups, f"--group {group} --reset-offsets --topic {topic} --to-earliest --execute")
    assert f"{group} {topic} 0 0 " in tool(groups, f"--group {group} --describe")
    assert "successful" in tool(groups, f"--group {group} --delete")
