"""The reply codes for mistakes, and for the features that Tidelog refuses."""

from collections.abc import Callable
from typing import Any

import pytest
from harness.amqp import (
    Channel,
    Inbox,
    Pika,
    closes,
    declare,
    declare_exchange,
    get,
    send,
)
from harness.clusters import Cluster
from harness.rdkafka import unique

Call = Callable[[Channel, str], object]


def ack_twice(channel: Channel, queue: str) -> None:
    send(channel, queue, b"once")
    tag = get(channel, queue).tag
    channel.basic_ack(tag)
    channel.basic_ack(tag)


def ack_twice_in_a_transaction(channel: Channel, queue: str) -> None:
    send(channel, queue, b"once")
    tag = get(channel, queue).tag
    channel.tx_select()
    channel.basic_ack(tag)
    channel.basic_ack(tag)


def delete_bound_exchange(channel: Channel, queue: str) -> None:
    exchange = declare_exchange(channel, "direct")
    channel.queue_bind(queue, exchange)
    channel.exchange_delete(exchange, if_unused=True)


def publish_to_internal_exchange(channel: Channel, _: str) -> None:
    channel.basic_publish(declare_exchange(channel, "direct", internal=True), "", b"")


MISTAKES: dict[str, tuple[int, Call]] = {
    "declare a missing queue passively": (404, lambda c, _: c.queue_declare("none", passive=True)),
    "consume a missing queue": (404, lambda c, _: Inbox(c, "none")),
    "get from a missing queue": (404, lambda c, _: c.basic_get("none")),
    "purge a missing queue": (404, lambda c, _: c.queue_purge("none")),
    "bind a missing queue": (404, lambda c, _: c.queue_bind("none", "amq.direct")),
    "bind to a missing exchange": (404, lambda c, q: c.queue_bind(q, "none")),
    "bind a missing exchange": (404, lambda c, _: c.exchange_bind("none", "amq.direct")),
    "publish to a missing exchange": (404, lambda c, _: c.basic_publish("none", "", b"")),
    "reserved queue name": (403, lambda c, _: c.queue_declare("amq.mine", durable=True)),
    "reserved exchange name": (403, lambda c, _: c.exchange_declare("amq.mine")),
    "delete a built-in exchange": (403, lambda c, _: c.exchange_delete("amq.topic")),
    "bind to the default exchange": (403, lambda c, q: c.queue_bind(q, "")),
    "publish to an internal exchange": (403, publish_to_internal_exchange),
    "join an exclusive consumer": (403, lambda c, q: (Inbox(c, q, exclusive=True), Inbox(c, q))),
    "other durability": (406, lambda c, q: c.queue_declare(q, auto_delete=True)),
    "other arguments": (
        406,
        lambda c, q: c.queue_declare(q, durable=True, arguments={"x-message-ttl": 500}),
    ),
    "other exchange type": (406, lambda c, _: c.exchange_declare("amq.topic", durable=True)),
    "negative TTL": (406, lambda c, _: declare(c, {"x-message-ttl": -1})),
    "TTL as text": (406, lambda c, _: declare(c, {"x-message-ttl": "soon"})),
    "expiry of 0": (406, lambda c, _: declare(c, {"x-expires": 0})),
    "routing key alone": (406, lambda c, _: declare(c, {"x-dead-letter-routing-key": "key"})),
    "invalid expiration": (406, lambda c, q: send(c, q, b"", expiration="soon")),
    "invalid x-match": (406, lambda c, q: c.queue_bind(q, "amq.match", "", {"x-match": "some"})),
    "CC as text": (406, lambda c, q: send(c, q, b"", headers={"CC": "other"})),
    "commit without tx.select": (406, lambda c, _: c.tx_commit()),
    "roll back without tx.select": (406, lambda c, _: c.tx_rollback()),
    "confirms after tx.select": (406, lambda c, _: (c.tx_select(), c.confirm_delivery())),
    "tx.select after confirms": (406, lambda c, _: (c.confirm_delivery(), c.tx_select())),
    "ack twice in a transaction": (406, ack_twice_in_a_transaction),
    "unknown delivery tag": (406, lambda c, _: c.basic_ack(7)),
    "ack twice": (406, ack_twice),
    "delete if empty": (406, lambda c, q: (send(c, q, b""), c.queue_delete(q, if_empty=True))),
    "delete if unused": (406, lambda c, q: (Inbox(c, q), c.queue_delete(q, if_unused=True))),
    "delete a bound exchange": (406, delete_bound_exchange),
    "reply-to without a consumer": (
        406,
        lambda c, q: send(c, q, b"", reply_to="amq.rabbitmq.reply-to"),
    ),
    "prefetch size": (540, lambda c, _: c.basic_qos(prefetch_size=1024)),
    "recover without requeue": (540, lambda c, _: c.basic_recover(requeue=False)),
    "pause with channel.flow": (540, lambda c, _: c.flow(False)),
}

# The reply code, the words that name the feature, and a use of it.
REFUSED: list[tuple[int, str, Call]] = [
    (406, "257 routing keys", lambda c, q: send(c, q, b"", headers={"BCC": ["key"] * 257})),
    (406, "1025 words", lambda c, q: send(c, q, b"", headers={"CC": ["." * 204] * 5})),
    (406, "255 bytes", lambda c, q: send(c, q, b"", headers={"CC": ["k" * 256]})),
    (406, "x-delayed-message", lambda c, _: declare_exchange(c, "x-delayed-message")),
    (406, "x-priority", lambda c, q: Inbox(c, q, arguments={"x-priority": 5})),
    (406, "x-stream-offset", lambda c, q: Inbox(c, q, arguments={"x-stream-offset": "first"})),
    (406, "message size 4194305", lambda c, q: send(c, q, bytes((4 << 20) + 1))),
]

REFUSED_ARGUMENTS = {
    "x-queue-type": "stream",
    "x-overflow": "reject-publish-dlx",
    "x-max-age": "7D",
    "x-message-deduplication": True,
}


@pytest.fixture(scope="module")
def queue(cluster: Cluster) -> str:
    """These tests share a queue, to save time."""
    channel = Pika(cluster).channel()
    with channel.connection:
        return declare(channel)


@pytest.mark.parametrize("mistake", MISTAKES)
def test_a_mistake_gets_its_reply_code(clients: Pika, queue: str, mistake: str) -> None:
    (code, call), channel = MISTAKES[mistake], clients.channel()
    with closes(channel, code):
        call(channel, queue)
    if code < 500:
        assert channel.connection.channel().queue_declare(queue, passive=True).method.queue == queue


def test_deleting_what_does_not_exist_succeeds(channel: Channel, queue: str) -> None:
    channel.exchange_delete(unique("exchange"))
    channel.queue_unbind(queue, "amq.direct", "unbound")
    assert channel.queue_delete(unique("queue")).method.message_count == 0


def test_a_connection_works_on_after_updating_its_secret(channel: Channel) -> None:
    channel.connection.update_secret("guest", "rotation")
    queue = declare(channel)
    send(channel, queue, b"renewed")
    assert get(channel, queue).body == b"renewed"


def test_storage_hints_are_accepted(channel: Channel) -> None:
    queue = declare(channel, {"x-queue-mode": "lazy", "x-queue-leader-locator": "balanced"})
    send(channel, queue, b"stored")
    assert get(channel, queue).body == b"stored"


def test_arguments_without_a_meaning_are_ignored(channel: Channel) -> None:
    exchange, unknown = unique("exchange"), {"x-unheard-of": 1}
    channel.exchange_declare(exchange, "fanout", arguments={"x-expires": 60_000, **unknown})
    queue = declare(channel, unknown)
    channel.queue_declare(queue, durable=True, arguments={"x-unheard-of": 2})
    channel.queue_bind(queue, exchange)
    inbox = Inbox(channel, queue, arguments=unknown)
    channel.basic_publish(exchange, "", b"routed")
    assert inbox.wait(1)[0].body == b"routed"


def test_the_server_reports_a_release_of_rabbitmq(channel: Channel) -> None:
    assert channel.connection._impl.server_properties["version"].startswith("4.")


@pytest.mark.tidelog_only
@pytest.mark.parametrize(("code", "feature", "call"), REFUSED, ids=[it[1] for it in REFUSED])
def test_a_refusal_names_the_feature(
    clients: Pika, queue: str, code: int, feature: str, call: Call
) -> None:
    channel = clients.channel()
    with closes(channel, code, feature):
        call(channel, queue)


@pytest.mark.tidelog_only
@pytest.mark.parametrize(("name", "value"), REFUSED_ARGUMENTS.items())
def test_a_refusal_names_the_queue_argument(channel: Channel, name: str, value: Any) -> None:
    with closes(channel, 406, name):
        declare(channel, {name: value})
