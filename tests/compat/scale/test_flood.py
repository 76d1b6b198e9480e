"""A broker with the default settings stays within its memory bound at its limits."""

import asyncio
import struct
import time
from collections import Counter

import pytest
from harness.grpcio import EARLIEST, log_pb
from harness.processes import wait_until

from .cgroups import memory_cap
from .crowds import API_VERSIONS, Connection, batch, endpoint, produce, produced

pytestmark = [pytest.mark.scale, pytest.mark.tidelog_only]

CONNECTIONS = 10_000
# From docs/limits.md.
STATED_BOUND = 3584 << 20
DATA, HEADERS, RESET, SETTINGS, PING, WINDOW_UPDATE = 0, 1, 3, 4, 6, 8


def frame(kind, flags, stream, payload=b""):
    return len(payload).to_bytes(3) + struct.pack(">BBI", kind, flags, stream) + payload


PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(SETTINGS, 0, 0)


def call(stream, method, message):
    fields = {
        ":method": "POST",
        ":scheme": "http",
        ":path": f"/tidelog.v1.LogService/{method}",
        "content-type": "application/grpc",
    }
    block = "".join(
        f"\0{chr(len(name))}{name}{chr(len(value))}{value}" for name, value in fields.items()
    )
    body = message.SerializeToString()
    return frame(HEADERS, 4, stream, block.encode()) + frame(
        DATA, 0, stream, len(body).to_bytes(5) + body
    )


class Client:
    async def open(self, address):
        self.reader, self.writer = await asyncio.open_connection(*endpoint(address))
        await self.greet()
        return self

    async def send(self, data):
        # In parts, so that the transports don't each keep a copy.
        for first in range(0, len(data), 64 << 10):
            self.writer.write(data[first : first + (64 << 10)])
            await self.writer.drain()


class Kafka(Client):
    listener = "kafka"

    @staticmethod
    def request(records):
        return produce("flood", records)

    async def greet(self):
        await self.send(API_VERSIONS)
        await self.response()

    async def response(self):
        return await self.reader.readexactly(int.from_bytes(await self.reader.readexactly(4)))

    async def is_acked(self):
        return produced(await self.response())[0] == 0


class Grpc(Client):
    listener = "client"

    @staticmethod
    def request(records):
        return call(1, "Produce", log_pb.ProduceRequest(topic="flood", batch=records))

    async def greet(self):
        await self.send(PREFACE)
        while (await self.frame())[0] != WINDOW_UPDATE:
            pass
        await self.send(frame(SETTINGS, 1, 0))

    async def frame(self):
        head = await self.reader.readexactly(9)
        payload = await self.reader.readexactly(int.from_bytes(head[:3]))
        if head[3] == PING:
            await self.send(frame(PING, 1, 0, payload))
        return head[3], head[4], payload

    async def response(self):
        """Returns None if a stream ends first."""
        while True:
            kind, flags, payload = await self.frame()
            if kind == DATA:
                return payload[5:]
            if kind == RESET or (kind == HEADERS and flags & 1):
                return None

    async def is_acked(self):
        response = await self.response()
        return response and log_pb.ProduceResponse.FromString(response).HasField("appended")


def check_memory(cluster):
    peak, bound = (
        cluster.brokers[1].memory("VmHWM"),
        int(cluster.metric("tidelog_memory_bytes_max")),
    )
    assert peak <= bound
    return f"peak {peak >> 20} of {bound >> 20} MiB"


@pytest.mark.parametrize("protocol", [Kafka, Grpc])
def test_all_connections_send_at_once(start, stack, report, protocol):
    capped = stack.enter_context(memory_cap(STATED_BOUND))
    with capped():
        cluster = start()
    cluster.create(["flood"])
    # Together, these exceed the bound.
    data = protocol.request(batch(bytes(500_000)))

    async def outcome(client):
        try:
            await client.send(data)
            return "acked" if await client.is_acked() else "refused"
        except ConnectionError, asyncio.IncompleteReadError:
            return "closed"

    async def flood():
        idle = cluster.brokers[1].memory()
        clients = [
            await protocol().open(cluster.listeners[protocol.listener][1])
            for _ in range(CONNECTIONS)
        ]
        each = (cluster.brokers[1].memory() - idle) // CONNECTIONS
        began = time.monotonic()
        # Another client takes the place of an idle connection.
        with Connection(cluster.bootstrap) as further:
            further.call(API_VERSIONS)
        report(
            f"{each} bytes per idle connection; one more is served in {time.monotonic() - began:.3f} s"
        )
        health = asyncio.to_thread(cluster.cli.run, "cluster", "health")
        *outcomes, text = await asyncio.wait_for(
            asyncio.gather(*map(outcome, clients), health), 300
        )
        assert "limits.connections" in text
        for client in clients:
            client.writer.close()
        return Counter(outcomes)

    outcomes = asyncio.run(flood())
    report(f"{protocol.__name__}: {dict(outcomes)}, {check_memory(cluster)}")
    assert 0 < outcomes["acked"] <= cluster.metric("tidelog_produce_records_total")
    wait_until(lambda: cluster.metric("tidelog_client_bytes") < 1 << 20, "the memory's release")


def test_100000_fetch_streams(start, report):
    cluster = start()
    cluster.create(["orders"], 200)
    fields = {"topic": "orders", "start": EARLIEST, "credit_bytes": 1 << 20, "max_wait_ms": 60_000}
    calls = b"".join(
        call(2 * number + 1, "Fetch", log_pb.FetchRequest(open={**fields, "partition": number}))
        for number in range(200)
    )

    async def read():
        idle, clients = cluster.brokers[1].memory(), []
        for _ in range(500):
            clients.append(await Grpc().open(cluster.listeners["client"][1]))
            await clients[-1].send(calls)
            assert None not in [await clients[-1].response() for _ in range(200)]
        assert cluster.metric("tidelog_fetch_streams") == 100_000
        used = cluster.brokers[1].memory() - idle
        report(f"{used // 100_000} bytes per fetch stream, {check_memory(cluster)}")
        assert used <= cluster.metric("tidelog_client_bytes")
        for client in clients:
            client.writer.close()

    asyncio.run(read())
