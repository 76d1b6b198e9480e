"""Prints the throughput of the native producer and of librdkafka over a long link."""

import asyncio
import multiprocessing
import os
import socket
import time
from contextlib import suppress

import pytest
from confluent_kafka import Producer
from harness.cli import Cli
from harness.processes import free_port

from .crowds import endpoint

pytestmark = [pytest.mark.scale, pytest.mark.tidelog_only]

ROUND_TRIP_S = 0.06
RECORDS = 50_000
RECORD_BYTES = 10_000


def delay(server, address):
    """Forwards the connections of `server` to `address`."""

    async def forward(reader, writer):
        later = asyncio.get_running_loop().call_later
        with suppress(ConnectionError):
            while data := await reader.read(1 << 20):
                later(ROUND_TRIP_S / 2, writer.write, data)
        later(ROUND_TRIP_S / 2, writer.close)

    async def connect(near_reader, near_writer):
        far_reader, far_writer = await asyncio.open_connection(*address)
        await asyncio.gather(forward(near_reader, far_writer), forward(far_reader, near_writer))

    async def serve():
        await (await asyncio.start_server(connect, sock=server, limit=1 << 20)).serve_forever()

    asyncio.run(serve())


def test_both_producers(start, stack, report):
    links = {
        name: stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        for name in ("client", "kafka")
    }
    distant = {name: f"127.0.0.1:{link.getsockname()[1]}" for name, link in links.items()}
    near = {name: f"127.0.0.1:{free_port()}" for name in links}
    for name, link in links.items():
        relay = multiprocessing.Process(target=delay, args=(link, endpoint(near[name])))
        relay.start()
        stack.callback(relay.kill)
    cluster = start(
        *(
            f'network.far.{name} = {{bind = "{near[name]}", advertised = "{distant[name]}"}}'
            for name in links
        )
    )
    cluster.create(["bulk"], 8)

    producer = Producer({"bootstrap.servers": distant["kafka"], "enable.idempotence": True})
    value = os.urandom(RECORD_BYTES)
    # The first round warms up the connection and the broker.
    for count in 5_000, RECORDS:
        began = time.monotonic()
        for number in range(count):
            producer.produce("bulk", value, partition=number % 8)
        assert producer.flush(120) == 0
    kafka = RECORDS / (time.monotonic() - began)
    load = ["--topic", "bulk", "--records", RECORDS, "--size", RECORD_BYTES, "--clients", 1]
    native = Cli(cluster.binary, distant["client"]).query("bench", "produce", *load)[
        "records_per_s"
    ]
    report(f"records/s: native {native:.0f}, librdkafka {kafka:.0f}, ratio {native / kafka:.2f}")
