"""One client fills a shared limit, in each protocol that can. Another client must keep working."""

import http.client
import socket
import struct
import time
from contextlib import closing, suppress

import boto3
import grpc
import pytest
from botocore.config import Config
from confluent_kafka import Producer
from harness.amqp import Pika, declare
from harness.grpcio import EARLIEST, log_pb
from harness.processes import TIMEOUT_S, wait_until
from pika.exceptions import AMQPError

from .crowds import Connection, batch, endpoint, fetch, metadata, produce, produced

pytestmark = pytest.mark.tidelog_only

LOG = grpc.services("tidelog/v1/log.proto").LogServiceStub


def grpc_client(cluster, stack, name):
    options = [
        ("grpc.use_local_subchannel_pool", 1),
        ("grpc.http2.bdp_probe", 0),
        ("grpc.primary_user_agent", name),
    ]
    return LOG(stack.enter_context(grpc.insecure_channel(cluster.listeners["client"][1], options)))


def open_fetch(client, partition=0):
    fields = {"topic": "events", "partition": partition, "start": EARLIEST, "credit_bytes": 1 << 26}
    return client.Fetch(iter([log_pb.FetchRequest(open=fields)]))


def sqs_request(cluster, stack, name, length):
    """Sends the head of a request whose body has `length` bytes."""
    address = endpoint(cluster.listeners["sqs"][1])
    link = stack.enter_context(closing(http.client.HTTPConnection(*address, timeout=TIMEOUT_S)))
    link.putrequest("POST", "/")
    link.putheader("x-amz-target", "AmazonSQS." + ("SendMessage" if length > 2 else "ListQueues"))
    link.putheader("user-agent", name)
    link.putheader("content-length", str(length))
    link.endheaders()
    return link


def leak_kafka(cluster, stack, name):
    stack.enter_context(Connection(cluster.bootstrap)).call(metadata(name))


def leak_amqp(cluster, stack, name):
    amqp = stack.enter_context(closing(Pika(cluster)))
    return amqp.channel(heartbeat=0, client_properties={"connection_name": name})


def leak_grpc(cluster, stack, name):
    request = log_pb.FetchRecordsRequest(topic="events", start=EARLIEST, max_records=1)
    grpc_client(cluster, stack, name).FetchRecords(request, timeout=TIMEOUT_S)


def leak_sqs(cluster, stack, name):
    link = sqs_request(cluster, stack, name, 2)
    link.send(b"{}")
    response = link.getresponse()
    response.read()
    if response.status != 200:
        raise ConnectionRefusedError


LEAKS = {"kafka": leak_kafka, "amqp": leak_amqp, "grpc": leak_grpc, "sqs": leak_sqs}
REFUSALS = (OSError, AMQPError, grpc.RpcError)


def succeeds(action):
    try:
        action()
    except REFUSALS:
        return False
    return True


def acks(producer, size):
    errors = []
    producer.produce("events", bytes(size), on_delivery=lambda error, _: errors.append(error))
    producer.flush(TIMEOUT_S)
    return errors == [None]


def assert_named(cluster, limit):
    def is_named():
        lines = cluster.cli.run("cluster", "health").splitlines()
        return any(limit in line and 'holder was client "hog' in line for line in lines)

    wait_until(is_named, "health to name the holder")


@pytest.mark.parametrize("protocol", LEAKS)
@pytest.mark.parametrize(("limit", "value"), [("connections", "40"), ("client_bytes", '"16MiB"')])
def test_a_leak_of_connections_stops_no_running_or_new_client(start, stack, protocol, limit, value):
    cluster = start(f"limits.{limit} = {value}")
    cluster.create(["events"])
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "log_level": 0})
    assert acks(producer, 450_000)
    worker = leak_amqp(cluster, stack, "worker")

    def leak():
        with pytest.raises(REFUSALS):
            for number in range(1000):
                LEAKS[protocol](cluster, stack, f"hog-{number}" if protocol != "grpc" else "hog")

    leak()
    assert acks(producer, 450_000)
    # These clients do not retry, so they must get in at once.
    for name in "amqp", "sqs", "kafka":
        LEAKS[name](cluster, stack, f"new {name}")
        leak()
    wait_until(lambda: succeeds(lambda: leak_grpc(cluster, stack, "new")), "a gRPC connection")
    assert acks(producer, 450_000)
    declare(worker)
    assert_named(cluster, f"limits.{limit}")


@pytest.mark.parametrize("limit", ["fetch_streams", "calls"])
def test_a_leak_of_streams_leaves_room_for_another_client(start, stack, limit):
    cluster = start(f"limits.{limit} = 32")
    cluster.create(["events"])
    streams = []
    with pytest.raises(grpc.RpcError):
        for _ in range(33):
            streams.append(open_fetch(grpc_client(cluster, stack, "hog")))
            next(streams[-1])
    other = grpc_client(cluster, stack, "other")
    wait_until(lambda: succeeds(lambda: next(open_fetch(other))), "a stream")
    assert sum(stream.is_active() for stream in streams) >= 28
    assert_named(cluster, f"limits.{limit}")


def stall_kafka(cluster, stack):
    link = stack.enter_context(Connection(cluster.bootstrap))
    link.call(metadata("hog"))
    link.sendall(produce("events", batch(bytes(900_000)))[:600_000])


def stall_amqp(cluster, stack):
    channel = leak_amqp(cluster, stack, "hog")

    def frame(kind, payload):
        return struct.pack(">BHI", kind, channel.channel_number, len(payload)) + payload + b"\xce"

    publish = frame(1, struct.pack(">HHH", 60, 40, 0) + b"\0\x01q\0")
    header = frame(2, struct.pack(">HHQH", 60, 0, 1_000_000, 0))
    link = channel.connection._impl._transport._sock
    link.settimeout(TIMEOUT_S)
    link.sendall(publish + header + 9 * frame(3, bytes(100_000)))
    stack.callback(shut_down, channel)


def shut_down(channel):
    """Ends a connection on which pika could not finish its closing handshake."""
    with suppress(OSError):
        channel.connection._impl._transport._sock.shutdown(socket.SHUT_RDWR)


def stall_sqs(cluster, stack):
    sqs_request(cluster, stack, "hog", 1_000_000).send(b" " * 900_000)


@pytest.mark.parametrize("stall", [stall_kafka, stall_amqp, stall_sqs])
def test_unfinished_requests_do_not_hold_up_another_producer(start, stack, stall):
    cluster = start('limits.receive_bytes = "17MiB"')
    cluster.create(["events"])
    with suppress(OSError):
        for _ in range(19):
            stall(cluster, stack)
    wait_until(lambda: cluster.metric("tidelog_receive_bytes") > 16 << 20, "a full budget")
    sqs = boto3.client(
        "sqs",
        "us-east-1",
        endpoint_url=f"http://{cluster.listeners['sqs'][1]}",
        aws_access_key_id="dummy",
        aws_secret_access_key="dummy",
        config=Config(retries={"max_attempts": 10}),
    )
    url = sqs.create_queue(QueueName="jobs")["QueueUrl"]
    with Connection(cluster.bootstrap) as other:
        other.call(metadata("other"))
        assert (
            produced(other.call(produce("events", batch(bytes(1_000_000)), client="other")))[0] == 0
        )
    # The broker would also end those requests after 30 s, and then close all their connections.
    assert cluster.metric("tidelog_receive_bytes") > 8 << 20
    sqs.send_message(QueueUrl=url, MessageBody="x" * 900_000)
    assert_named(cluster, "limits.receive_bytes")


def fill_events(cluster, partitions):
    cluster.create(["events"], partitions)
    with Connection(cluster.bootstrap) as client:
        for _ in range(32):
            records = produce("events", batch(bytes(32_000)), range(partitions))
            assert produced(client.call(records))[0] == 0


@pytest.mark.parametrize("client_bytes", ["2GiB", "64MiB"])
def test_a_stuck_reader_does_not_shrink_or_stop_other_fetches(start, stack, client_bytes):
    cluster = start('limits.fetch_bytes = "16MiB"', f'limits.client_bytes = "{client_bytes}"')
    fill_events(cluster, 4)
    other = stack.enter_context(Connection(cluster.bootstrap))
    other.call(metadata("other"))
    hog = grpc_client(cluster, stack, "hog")
    for _ in range(250):
        stack.callback(open_fetch(hog).cancel)
    wait_until(lambda: cluster.metric("tidelog_fetched_bytes") > 16 << 20, "a full budget")

    def is_served():
        return len(other.call(fetch("events", range(4), "other"))) > 2 << 20

    def listed():
        connections = cluster.cli.query("connection", "list", "hog")
        return [(it["held_bytes"] > 16 << 20, it["open_calls"]) for it in connections]

    wait_until(is_served, "a full response")
    assert_named(cluster, "limits.fetch_bytes")
    # Its connection is closed only once another client lacks memory. The first response may have
    # been sent before that.
    if client_bytes == "2GiB":
        assert listed() == [(True, 250)]
    else:
        wait_until(lambda: is_served() and listed() == [], "the stuck connection to be closed")


def test_frozen_amqp_consumers_cost_other_clients_no_connection(start, stack):
    cluster = start('limits.client_bytes = "32MiB"', 'limits.fetch_bytes = "16MiB"')
    cluster.create(["events"])
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "log_level": 0})
    assert acks(producer, 100)
    good = leak_amqp(cluster, stack, "good")
    good.confirm_delivery()
    large, small = declare(good), declare(good)
    for number in range(30):
        # Nothing reads this connection again.
        frozen = leak_amqp(cluster, stack, f"hog-{number}")
        frozen.basic_consume(large, lambda *_: None)
        stack.callback(shut_down, frozen)
    jobs = good.consume(small, auto_ack=True, inactivity_timeout=TIMEOUT_S)
    for _ in range(200):
        good.basic_publish("", large, bytes(900_000))
        good.basic_publish("", small, b"job")
        assert next(jobs)[2] == b"job"
    assert acks(producer, 100)
    assert_named(cluster, "limits.client_bytes")


@pytest.mark.slow
def test_a_consumer_that_pauses_for_a_minute_continues_without_an_error(start, stack):
    cluster = start('limits.fetch_bytes = "16MiB"')
    fill_events(cluster, 50)
    paused = grpc_client(cluster, stack, "paused")
    streams = [open_fetch(paused, partition) for partition in range(50)]
    with Connection(cluster.bootstrap) as other:
        for _ in range(60):
            assert len(other.call(fetch("events", range(4), "other"))) > 32_000
            time.sleep(1)
    for stream in streams:
        batches = 0
        while batches < 32:
            batches += len(next(stream).batches)
        assert batches == 32
