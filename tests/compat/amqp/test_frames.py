"""Frames that no client library would send. The broker reports each, and keeps serving."""

import random
import struct
from collections.abc import Iterator
from contextlib import closing, suppress
from typing import Any

import pytest
from harness.amqp import Channel, Pika, declare, get, send
from harness.processes import wait_until
from harness.tls import connect
from pika import frame, spec

PROTOCOL = b"AMQP\x00\x00\x09\x01"
FRAME_MAX = 8192


def raw(kind: int, payload: bytes, channel: int = 1) -> bytes:
    return struct.pack(">BHI", kind, channel, len(payload)) + payload + b"\xce"


def method(it: Any, channel: int = 1) -> bytes:
    return frame.Method(channel, it).marshal()


def header(body_bytes: int, properties: bytes = b"\0\0") -> bytes:
    return raw(2, struct.pack(">HHQ", 60, 0, body_bytes) + properties)


def nested(depth: int) -> bytes:
    table = bytes(4)
    for _ in range(depth):
        table = struct.pack(">I", len(table) + 3) + b"\x01aF" + table
    return table


class Wire:
    """A connection without a client library."""

    def __init__(self, address: str) -> None:
        self.socket = connect(address)
        self.reader = self.socket.makefile("rb")

    def close(self) -> None:
        self.reader.close()
        self.socket.close()

    def call(self, data: bytes) -> Any:
        """Sends bytes, and returns the next method."""
        self.socket.sendall(data)
        return next(it.method for it in iter(self.read, None) if isinstance(it, frame.Method))

    def read(self) -> Any:
        head = self.reader.read(7)
        assert head, "the broker closed the socket"
        return frame.decode_frame(head + self.reader.read(int.from_bytes(head[3:]) + 1))[1]

    def open(self, heartbeat: int = 0) -> None:
        self.call(PROTOCOL)
        self.call(method(spec.Connection.StartOk({}, "PLAIN", "\0guest\0guest"), 0))
        tune = method(spec.Connection.TuneOk(10, FRAME_MAX, heartbeat), 0)
        self.call(tune + method(spec.Connection.Open("/"), 0))
        assert isinstance(self.call(method(spec.Channel.Open())), spec.Channel.OpenOk)


PUBLISH = method(spec.Basic.Publish(routing_key="nowhere"))
GOODBYE = method(spec.Connection.Close(200, "bye", 0, 0), 0)

VIOLATIONS = {
    "no end marker": (501, method(spec.Basic.Qos())[:-1] + b"\0"),
    "oversized frame": (501, PUBLISH + header(20_000) + raw(3, bytes(20_000))),
    "unknown frame type": (501, raw(9, b"")),
    "body without a publish": (505, raw(3, b"ab")),
    "method inside a message": (505, PUBLISH + header(1) + PUBLISH),
    "unopened channel": (504, method(spec.Basic.Qos(), 2)),
    "channel opened twice": (504, method(spec.Channel.Open())),
    "immediate flag": (540, method(spec.Basic.Publish(immediate=True)) + header(0)),
}

# RabbitMQ reports these with other codes, accepts them, or waits for more.
STRICTER = {
    "body of an exabyte": (406, PUBLISH + header(1 << 60)),
    "channel above the maximum": (530, method(spec.Channel.Open(), 11)),
    "body longer than announced": (501, PUBLISH + header(1) + raw(3, b"ab")),
    "frame of 4 GiB": (501, b"\x01\x00\x01\xff\xff\xff\xff"),
    "truncated method": (502, raw(1, struct.pack(">HH", 50, 10))),
    "unknown method": (540, raw(1, struct.pack(">HH", 77, 7))),
    "truncated properties": (502, PUBLISH + header(0, b"\x80\0\x09a")),
    "table longer than its frame": (502, PUBLISH + header(0, b"\x20\0\xff\xff\xff\xff")),
    "deeply nested table": (502, PUBLISH + header(0, b"\x20\0" + nested(1000))),
    "method of the server": (503, method(spec.Basic.QosOk())),
}


@pytest.fixture
def wire(clients: Pika) -> Iterator[Wire]:
    with closing(Wire(clients.addresses[1])) as opened:
        yield opened


@pytest.mark.parametrize(
    "name", [*VIOLATIONS, *(pytest.param(it, marks=pytest.mark.tidelog_only) for it in STRICTER)]
)
def test_a_violation_gets_its_reply_code(wire: Wire, channel: Channel, name: str) -> None:
    code, data = (VIOLATIONS | STRICTER)[name]
    wire.open()
    close = wire.call(data)
    assert close.reply_code == code, close
    assert channel.connection.channel().is_open


@pytest.mark.tidelog_only
@pytest.mark.parametrize("greeting", [b"AMQP\x00\x01\x00\x00", b"GET / HTTP/1.1\r\n\r\n"])
def test_another_protocol_gets_the_header_of_amqp_0_9_1(wire: Wire, greeting: bytes) -> None:
    wire.socket.sendall(greeting)
    assert wire.reader.read() == PROTOCOL


@pytest.mark.tidelog_only
def test_a_large_frame_before_the_login_is_refused(wire: Wire) -> None:
    wire.call(PROTOCOL)
    assert wire.call(b"\x01\x00\x00\x00\x10\x00\x00").reply_code == 501


def test_the_socket_stays_open_after_close_ok(wire: Wire) -> None:
    wire.open()
    assert isinstance(wire.call(GOODBYE), spec.Connection.CloseOk)
    wire.socket.settimeout(0.5)
    with pytest.raises(TimeoutError):
        wire.reader.read(1)


@pytest.mark.slow
@pytest.mark.tidelog_only
def test_the_broker_closes_a_socket_that_the_client_leaves_open(wire: Wire) -> None:
    wire.open(heartbeat=2)
    assert isinstance(wire.call(GOODBYE), spec.Connection.CloseOk)
    assert wire.reader.read() == b""


@pytest.mark.tidelog_only
def test_headers_that_exceed_the_consumers_frames_are_left_out_and_counted(
    wire: Wire, channel: Channel, queue: str
) -> None:
    # With this header alone, the content header fills its frame exactly.
    exact = {"a": "x" * (FRAME_MAX - 33)}
    sent = [exact, {"a": exact["a"] + "x"}, {"big": "x" * 20_000, "id": 7, "half": "x" * 5000}]
    for headers in sent:
        send(channel, queue, b"body", headers=headers)
    wire.open()
    received = []
    for _ in sent:
        assert isinstance(wire.call(method(spec.Basic.Get(queue=queue))), spec.Basic.GetOk)
        content, body = wire.read(), wire.read()
        assert body.fragment == b"body"
        received.append(content)
    assert max(len(content.marshal()) for content in received) == FRAME_MAX
    omitted = {"x-tidelog-omitted-headers": 1}
    expected = [exact, omitted, {"id": 7, "half": "x" * 5000, **omitted}]
    assert [content.properties.headers for content in received] == expected
    wire.call(GOODBYE)
    assert [get(channel, queue).properties.headers for _ in sent] == sent


@pytest.mark.tidelog_only
def test_methods_behind_a_commit_are_answered_after_it(wire: Wire, queue: str) -> None:
    wire.open()
    wire.call(method(spec.Tx.Select()))
    publish = method(spec.Basic.Publish(routing_key=queue)) + header(0)
    commit = publish + method(spec.Tx.Commit())
    inspect = method(spec.Queue.Declare(queue=queue, passive=True))
    wire.socket.sendall(commit + publish + method(spec.Tx.Rollback()) + commit + inspect)
    *ends, declared = (wire.read().method for _ in range(4))
    assert [end.NAME for end in ends] == ["Tx.CommitOk", "Tx.RollbackOk", "Tx.CommitOk"]
    assert declared.message_count == 2


@pytest.mark.slow
def test_mutated_frames_leave_the_broker_serving(clients: Pika, channel: Channel) -> None:
    queue, generator = declare(channel), random.Random(1)
    script = [
        method(spec.Queue.Declare(queue="fuzzed", exclusive=True, arguments={"x-expires": 900})),
        method(spec.Basic.Consume(queue="fuzzed", consumer_tag="tag")),
        method(spec.Basic.Publish(routing_key="fuzzed")),
        frame.Header(1, 2, spec.BasicProperties(headers={"a": [1, {"b": "c"}]})).marshal(),
        raw(3, b"ab"),
        method(spec.Basic.Nack(0, multiple=True)),
    ]
    for _ in range(200):
        data = bytearray(b"".join(script))
        data[generator.randrange(len(data))] = generator.randrange(256)
        with closing(Wire(clients.addresses[1])) as wire, suppress(ConnectionError):
            wire.open()
            wire.socket.sendall(data)
    send(channel, queue, b"still here")
    assert get(channel, queue).body == b"still here"


@pytest.mark.slow
def test_a_silent_client_loses_its_messages_and_exclusive_queues(
    clients: Pika, wire: Wire, channel: Channel, queue: str
) -> None:
    send(channel, queue, b"held")
    wire.open(heartbeat=2)
    exclusive = wire.call(method(spec.Queue.Declare(exclusive=True))).queue
    assert isinstance(wire.call(method(spec.Basic.Get(queue=queue))), spec.Basic.GetOk)
    while (received := wire.read()).frame_type != spec.FRAME_HEARTBEAT:
        assert received.channel_number == 1
    assert get(channel, queue).method.redelivered
    wait_until(lambda: not clients.has_queue(exclusive), "the queue to be deleted")
