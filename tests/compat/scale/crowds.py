"""Thousands of clients at once, which are too many for real ones with their threads."""

import socket
import struct
from concurrent.futures import ThreadPoolExecutor

import grpc
from harness.grpcio import group_pb
from harness.processes import TIMEOUT_S, wait_until
from kafka.record.default_records import DefaultRecordBatchBuilder


def endpoint(address):
    host, port = address.split(":")
    return host, int(port)


def batch(value, producer=-1):
    first = 0 if producer >= 0 else -1
    builder = DefaultRecordBatchBuilder(2, 0, False, producer, first, first, 1 << 24)
    builder.append(0, None, None, value, [])
    return bytes(builder.build())


def request(api, version, body=b"", client=""):
    body = client.encode() + body
    return struct.pack(">ihhih", 10 + len(body), api, version, 1, len(client) or -1) + body


def metadata(client):
    """A request for no topics, by which a connection names its client."""
    return request(3, 1, struct.pack(">i", 0), client)


def one_topic(name, partitions):
    return struct.pack(
        f">ih{len(name)}si", 1, len(name), name.encode(), len(partitions)
    ) + b"".join(partitions)


API_VERSIONS = request(18, 0)


def produce(topic, records, partitions=(0,), client=""):
    data = [struct.pack(">ii", number, len(records)) + records for number in partitions]
    return request(0, 3, struct.pack(">hhi", -1, -1, 120_000) + one_topic(topic, data), client)


def produced(response):
    """The error code and the offset of the last partition."""
    return struct.unpack(">hq", response[-22:-12])


def fetch(topic, partitions, client=""):
    wanted = [struct.pack(">iqi", number, 0, 1 << 20) for number in partitions]
    limits = struct.pack(">iiiib", -1, 0, 1, 50 << 20, 0)
    return request(1, 4, limits + one_topic(topic, wanted), client)


class Connection(socket.socket):
    """A Kafka connection."""

    def __init__(self, address):
        super().__init__()
        self.settimeout(TIMEOUT_S)
        self.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.connect(endpoint(address))

    def read(self, size):
        data = bytearray()
        while len(data) < size:
            if not (part := self.recv(size - len(data))):
                raise ConnectionResetError
            data += part
        return data

    def size(self):
        return int.from_bytes(self.read(4))

    def call(self, frame):
        self.sendall(frame)
        return self.read(self.size())


def connect_all(stack, address, count):
    connections = []
    for _ in range(count):
        connections.append(stack.enter_context(Connection(address)))
        connections[-1].call(API_VERSIONS)
    return connections


def abandon(cluster, groups, topic, partitions):
    """Leaves groups with committed offsets and no members."""
    offsets = [{"topic": topic, "partition": number} for number in range(partitions)]
    with (
        grpc.insecure_channel(cluster.listeners["client"][1]) as channel,
        ThreadPoolExecutor(32) as pool,
    ):
        commit = grpc.services("tidelog/v1/group.proto").GroupServiceStub(channel).CommitOffsets

        def succeeds(group):
            call = commit.future(group_pb.CommitOffsetsRequest(group_id=group, offsets=offsets))
            return not call.exception(TIMEOUT_S) and not any(
                result.HasField("error") for result in call.result().results
            )

        list(pool.map(lambda group: wait_until(lambda: succeeds(group), "a commit"), groups))
