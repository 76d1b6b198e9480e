"""Wraps pika, the AMQP 0-9-1 client of the tests in amqp/."""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, NamedTuple

import pika
import pytest
from pika.adapters.blocking_connection import BlockingChannel as Channel
from pika.exceptions import AMQPError, ChannelClosedByBroker, ConnectionClosedByBroker

from .clusters import Cluster, Tidelog
from .processes import TIMEOUT_S, wait_until
from .rdkafka import unique

QUORUM = {"x-queue-type": "quorum"}


class Message(NamedTuple):
    method: Any
    properties: pika.BasicProperties
    body: bytes

    @property
    def tag(self) -> int:
        return self.method.delivery_tag


class WithTimeout(Tidelog):
    """A cluster with its own `listener.amqp.consumer_timeout`."""

    def __init__(self, folder: Path, binary: Path, timeout: str) -> None:
        super().__init__(folder, binary, ["amqp"])
        self.timeout = timeout

    def _settings(self, broker: int) -> str:
        return super()._settings(broker) + f'listener.amqp.consumer_timeout = "{self.timeout}"\n'


class Pika:
    """Opens connections to a cluster, and closes them at the end."""

    def __init__(self, cluster: Cluster) -> None:
        is_tidelog = isinstance(cluster, Tidelog)
        self.addresses = cluster.listeners["amqp"] if is_tidelog else cluster.addresses
        self._connections: list[pika.BlockingConnection] = []

    def close(self) -> None:
        for connection in self._connections:
            with suppress(AMQPError):
                connection.close()

    def url(self, broker: int = 1) -> str:
        return f"amqp://guest:guest@{self.addresses[broker]}"

    def channel(self, broker: int = 1, **parameters: Any) -> Channel:
        """Opens a channel on a new connection."""
        host, port = self.addresses[broker].split(":")
        timeouts = {"socket_timeout": TIMEOUT_S, "stack_timeout": TIMEOUT_S}
        settings = pika.ConnectionParameters(host, int(port), **timeouts, **parameters)
        connection = pika.BlockingConnection(settings)
        self._connections.append(connection)
        return connection.channel()

    def has_queue(self, queue: str, broker: int = 1) -> bool:
        with self.channel(broker).connection as connection:
            try:
                connection.channel().queue_declare(queue, passive=True)
            except ChannelClosedByBroker as error:
                return error.reply_code != 404
        return True


class Inbox:
    """A consumer that collects its messages."""

    def __init__(self, channel: Channel, queue: str, **options: Any) -> None:
        self.channel = channel
        self.messages: list[Message] = []
        self.tag = channel.basic_consume(queue, self._add, **options)

    def poll(self) -> list[Message]:
        self.channel.connection.process_data_events()
        return self.messages

    def wait(self, count: int) -> list[Message]:
        """Waits until at least `count` messages have arrived in all, and returns them all."""
        wait_until(lambda: len(self.poll()) >= count, f"{count} messages")
        return list(self.messages)

    def _add(self, _: Channel, *message: Any) -> None:
        self.messages.append(Message(*message))


def declare(channel: Channel, arguments: dict[str, Any] | None = None, **flags: bool) -> str:
    """Declares a durable queue with a unique name."""
    name = unique("queue")
    return channel.queue_declare(name, durable=True, arguments=arguments, **flags).method.queue


def declare_exchange(channel: Channel, kind: str, **options: Any) -> str:
    name = unique("exchange")
    channel.exchange_declare(name, kind, **options)
    return name


def bind_new(channel: Channel, exchange: str, *keys: str, **options: Any) -> str:
    """Declares a server-named, exclusive queue, and binds it with each key."""
    queue = channel.queue_declare("", exclusive=True).method.queue
    for key in keys or [""]:
        channel.queue_bind(queue, exchange, key, **options)
    return queue


def send(channel: Channel, queue: str, *messages: bytes, **properties: Any) -> None:
    for body in messages:
        channel.basic_publish("", queue, body, pika.BasicProperties(**properties))


def get(channel: Channel, queue: str, *, auto_ack: bool = False) -> Message:
    """Polls with `basic.get` until there is a message."""

    def attempt() -> Message | None:
        message = Message(*channel.basic_get(queue, auto_ack))
        return message if message.method else None

    return wait_until(attempt, f"a message in {queue}")


def drain(channel: Channel, queue: str) -> list[bytes]:
    """Takes the messages that are ready now."""
    return list(iter(lambda: channel.basic_get(queue, auto_ack=True)[2], None))


def ready(channel: Channel, queue: str) -> int:
    return channel.queue_declare(queue, passive=True).method.message_count


def bodies(messages: Iterable[Message]) -> list[bytes]:
    return [message.body for message in messages]


def numbers(count: int) -> list[bytes]:
    return [b"%d" % number for number in range(count)]


@contextmanager
def closes(channel: Channel, code: int, text: str = "") -> Iterator[None]:
    """Expects the broker to close the channel, or with a code from 500 on the connection."""
    expected = ConnectionClosedByBroker if code >= 500 else ChannelClosedByBroker
    with pytest.raises(expected) as raised:
        yield
        # Publishes and acks have no response, so their error surfaces in a later call.
        wait_until(lambda: channel.basic_qos(), f"the error {code}")
    assert raised.value.reply_code == code, raised.value
    assert text in raised.value.reply_text
