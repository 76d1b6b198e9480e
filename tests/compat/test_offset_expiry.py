"""Abandoned groups: their offsets can expire, and they can fill a coordinator."""

import socket
import struct
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest
from confluent_kafka import KafkaError
from confluent_kafka.admin import ConfigResource
from harness.clusters import Tidelog
from harness.processes import TIMEOUT_S, wait_until
from harness.rdkafka import Member, Rdkafka, poll_until, raises, result, wait_for_shares
from harness.records import numbered

pytestmark = [pytest.mark.slow, pytest.mark.tidelog_only]

RETENTION_S = 4
GROUPS_MAX = 10_000


class OneCoordinator(Tidelog):
    def _settings(self, broker: int) -> str:
        return super()._settings(broker) + "groups.coordinators = 1\n"


class Expiring(OneCoordinator):
    def _settings(self, broker: int) -> str:
        return super()._settings(broker) + f'kafka.offsets_retention = "{RETENTION_S}s"\n'


def test_only_a_group_without_members_loses_its_offsets(
    pytestconfig: pytest.Config, tmp_path: Path
) -> None:
    with (
        Expiring(tmp_path, pytestconfig.getoption("binary")) as cluster,
        closing(Rdkafka(cluster.bootstrap)) as rdkafka,
    ):
        configs = result(rdkafka.admin.describe_configs([ConfigResource("broker", "1")]))
        assert configs["offsets.retention.minutes"].value == "1"
        topic = rdkafka.create_topic()
        rdkafka.produce(topic, numbered(1))
        member = Member(rdkafka.consumer("running"), topic)
        poll_until([member], lambda: member.messages, "the record")
        member.consumer.commit(asynchronous=False)

        before = time.monotonic()
        rdkafka.commit("abandoned", topic, 1)
        poll_until([member], lambda: not rdkafka.committed("abandoned", topic), "the expiry")
        assert time.monotonic() - before >= RETENTION_S
        assert not cluster.cli.succeeds("group", "describe", "abandoned")
        assert rdkafka.committed("running", topic) == {0: 1}


def create_groups(coordinator: tuple[str, int], topic: str, numbers: range) -> None:
    """Commits to many groups with OffsetCommit 2. A consumer per group would take minutes."""

    def text(value: str) -> bytes:
        return struct.pack(">h", len(value)) + value.encode()

    with socket.create_connection(coordinator, TIMEOUT_S) as link, link.makefile("rb") as replies:
        for number in numbers:
            request = struct.pack(">hhi", 8, 2, number) + text("") + text(f"group-{number}")
            request += struct.pack(">i", -1) + text("") + struct.pack(">qi", -1, 1) + text(topic)
            request += struct.pack(">iiq", 1, 0, 0) + text("")
            link.sendall(struct.pack(">i", len(request)) + request)
            reply = replies.read(int.from_bytes(replies.read(4), "big"))
            assert reply[-2:] == bytes(2), "the error code"


def test_a_full_coordinator_refuses_new_groups_until_one_is_deleted(
    pytestconfig: pytest.Config, tmp_path: Path
) -> None:
    with (
        OneCoordinator(tmp_path, pytestconfig.getoption("binary")) as cluster,
        closing(Rdkafka(cluster.bootstrap)) as rdkafka,
    ):
        topic = rdkafka.create_topic()
        rdkafka.commit("group-0", topic, 0)
        node = result(rdkafka.admin.describe_consumer_groups(["group-0"])).coordinator
        with ThreadPoolExecutor(32) as pool:
            shares = [range(first, GROUPS_MAX, 32) for first in range(32)]
            list(pool.map(lambda it: create_groups((node.host, node.port), topic, it), shares))

        with raises(KafkaError.GROUP_MAX_SIZE_REACHED):
            rdkafka.commit("new", topic, 0)
        for protocol in ["classic", "consumer"]:
            member = Member(rdkafka.consumer("new", group_protocol=protocol), topic)
            errors = wait_until(lambda it=member: it.poll() or it.errors, "an error")
            assert "maximum size" in errors[0].str()
            member.consumer.close()

        cluster.cli.run("group", "delete", "group-0", "--yes")
        wait_for_shares([Member(rdkafka.consumer("new"), topic)], 1)
