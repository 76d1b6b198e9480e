"""Ordinary sizes reach no default limit, and a limit that is reached is not silent."""

import resource
from contextlib import closing

import boto3
import pytest
from confluent_kafka import Consumer
from harness.amqp import Pika, declare
from harness.console import Http
from harness.processes import Process, wait_until

from .crowds import (
    API_VERSIONS,
    Connection,
    abandon,
    batch,
    connect_all,
    fetch,
    metadata,
    produce,
    produced,
)

pytestmark = pytest.mark.tidelog_only


@pytest.mark.skipif(
    resource.getrlimit(resource.RLIMIT_NOFILE)[1] < 8192, reason="needs 8,192 files"
)
def test_3000_connections_are_served(start, stack):
    cluster = start()
    connect_all(stack, cluster.bootstrap, 3000)
    assert cluster.cli.query("cluster", "health")["status"] == "healthy"
    assert cluster.metric("tidelog_limit_reached_total") == 0


@pytest.mark.parametrize(("limit", "value"), [("connections", "16"), ("client_bytes", '"16MiB"')])
def test_a_full_broker_refuses_reports_and_can_be_administered(
    start, stack, tmp_path, limit, value
):
    cluster = start(f"limits.{limit} = {value}")
    connected = connect_all(stack, cluster.bootstrap, 1)[0]
    with pytest.raises(ConnectionError):
        # Each is another client, so that none has enough to be closed for a new one.
        for number in range(1000):
            stack.enter_context(Connection(cluster.bootstrap)).call(metadata(f"{number}th"))
    assert cluster.reached(limit) > 0
    assert f"limits.{limit}" in cluster.cli.run("cluster", "health")
    assert "kafka" in cluster.cli.run("connection", "list")
    assert Http(cluster).request("/").status == 200
    cluster.create(["orders"])
    for kind in "group", "queue", "transaction", "schema", "mirror":
        cluster.cli.run(kind, "list")
    command = [*cluster.cli.command, "consume", "orders", "-g", "billing"]
    member = stack.enter_context(Process(command, tmp_path / "member"))
    member.wait_until(lambda: f"limits.{limit}" in member.stderr(), "the error", 45)
    # Administration takes the memory beyond its limit.
    for _ in range(4):
        stack.enter_context(Connection(cluster.listeners["console"][1]))
    assert Http(cluster).request("/").status == 200
    assert connected.call(API_VERSIONS)
    assert cluster.brokers[1].stderr().count("has reached a limit") == 1


def test_groups_read_more_partitions_than_one_connection_carries(start, stack, tmp_path):
    cluster = start()
    cluster.create(["orders"], 270)
    with Connection(cluster.bootstrap) as client:
        client.call(produce("orders", batch(b"x"), range(270)))
    for group in "abcd":
        command = [*cluster.cli.command, "consume", "orders", "-g", group, "--from", "start"]
        member = stack.enter_context(Process(command, tmp_path / group))
        member.wait_until(lambda member=member: len(member.lines()) == 270, "all records")
    assert cluster.metric("tidelog_limit_reached_total") == 0


def test_a_consumer_hears_of_a_lasting_refusal(start, stack, tmp_path):
    cluster = start("limits.fetch_streams = 1")
    cluster.create(["orders"], 2)
    member = stack.enter_context(
        Process([*cluster.cli.command, "consume", "orders", "-g", "billing"], tmp_path / "member")
    )
    member.wait_until(lambda: "limits.fetch_streams" in member.stderr(), "the error", 45)


def test_12000_short_lived_producers_are_deduplicated_after_a_restart(start):
    cluster = start()
    cluster.create(["clicks"])
    frames = [produce("clicks", batch(b"x", producer)) for producer in range(12_000)]
    with Connection(cluster.bootstrap) as client:
        for first in range(0, len(frames), 100):
            client.sendall(b"".join(frames[first : first + 100]))
            assert [produced(client.read(client.size()))[0] for _ in range(100)] == [0] * 100
    cluster.brokers[1].kill()
    cluster.start(1)
    cluster.wait_until_healthy()
    with Connection(cluster.bootstrap) as client:
        assert produced(client.call(frames[0])) == (0, 0)


def test_abandoned_groups_do_not_hide_a_running_one_and_go_with_their_topic(start, stack):
    cluster = start()
    cluster.create(["orders"], 20)
    cluster.cli.run("produce", "orders", stdin="x\n")
    abandon(cluster, ["service", *(f"console-{n}" for n in range(1100))], "orders", 20)
    settings = {
        "bootstrap.servers": cluster.bootstrap,
        "group.id": "service",
        "enable.auto.commit": False,
    }
    stack.enter_context(closing(Consumer(settings))).subscribe(["orders"])
    wait_until(lambda: cluster.metric("tidelog_group_members") == 1, "the member's metric")
    wait_until(lambda: cluster.metric("tidelog_group_lag_records") == 1101, "every group's lag")
    cluster.cli.run("topic", "delete", "orders", "--yes")
    wait_until(lambda: cluster.metric("tidelog_consumer_groups") == 1, "the offsets' deletion")


def test_stalled_consumers_leave_memory_for_other_fetches(start, stack):
    cluster = start()
    cluster.create(["events"], 16)
    *stalled, fast = connect_all(stack, cluster.bootstrap, 7)
    records = produce("events", batch(bytes(32_000)), range(16))
    for _ in range(32):
        assert produced(fast.call(records))[0] == 0
    for client in stalled:
        client.sendall(fetch("events", range(16)))
        client.size()
    assert len(fast.call(fetch("events", range(16)))) > 2 << 20


def test_amqp_and_sqs_count_connections_and_requests(start, stack):
    cluster = start()
    declare(stack.enter_context(closing(Pika(cluster))).channel())
    sqs = boto3.client(
        "sqs",
        "us-east-1",
        endpoint_url=f"http://{cluster.listeners['sqs'][1]}",
        aws_access_key_id="dummy",
        aws_secret_access_key="dummy",
    )
    sqs.list_queues()
    assert (
        cluster.metric("tidelog_amqp_connections") == cluster.metric("tidelog_sqs_connections") == 1
    )
    assert cluster.metric('tidelog_amqp_requests_total{method="QueueDeclare"}') == 1
    assert cluster.metric('tidelog_sqs_requests_total{action="ListQueues"}') == 1
