"""The messaging patterns that RabbitMQ's tutorials 1 to 7 teach, and the other ways to route."""

import pika
import pytest
from harness.amqp import (
    Channel,
    Inbox,
    Pika,
    bind_new,
    bodies,
    closes,
    declare,
    declare_exchange,
    drain,
    get,
    numbers,
    ready,
    send,
)
from harness.processes import TIMEOUT_S, wait_until
from pika.exceptions import UnroutableError


def test_messages_sent_just_before_closing_arrive_through_another_broker(
    clients: Pika, queue: str
) -> None:
    sender = clients.channel(2)
    send(sender, queue, *numbers(100))
    sender.connection.close()
    assert bodies(Inbox(clients.channel(3), queue, auto_ack=True).wait(100)) == numbers(100)


def test_a_busy_worker_is_passed_over_and_its_job_outlives_it(
    clients: Pika, channel: Channel, queue: str
) -> None:
    def worker(broker: int) -> Inbox:
        own = clients.channel(broker)
        own.basic_qos(prefetch_count=1)
        return Inbox(own, queue)

    busy = worker(2)
    send(channel, queue, b"long", delivery_mode=2)
    busy.wait(1)
    free = worker(3)
    send(channel, queue, *numbers(5), delivery_mode=2)
    for count in range(1, 6):
        free.channel.basic_ack(free.wait(count)[-1].tag)
    busy.channel.connection.close()
    assert bodies(free.wait(6)) == [*numbers(5), b"long"]
    assert [it.method.redelivered for it in free.messages] == [False] * 5 + [True]


def test_idle_workers_take_turns(clients: Pika, channel: Channel, queue: str) -> None:
    workers = [Inbox(clients.channel(broker), queue, auto_ack=True) for broker in (1, 2, 3)]
    sent = []

    def each_has_one() -> bool:
        sent.append(b"%d" % len(sent))
        send(channel, queue, sent[-1])
        return all(worker.poll() for worker in workers)

    wait_until(each_has_one, "a message for each worker")
    wait_until(lambda: sum(len(it.poll()) for it in workers) >= len(sent), "all messages")
    assert sorted(body for it in workers for body in bodies(it.messages)) == sorted(sent)


def test_a_fanout_exchange_copies_to_subscribers_on_every_broker(
    clients: Pika, channel: Channel
) -> None:
    exchange = declare_exchange(channel, "fanout")
    channel.basic_publish(exchange, "", b"too early")
    subscribers = [clients.channel(broker) for broker in (1, 2, 3)]
    inboxes = [Inbox(it, bind_new(it, exchange), auto_ack=True) for it in subscribers]
    channel.basic_publish(exchange, "ignored", b"news")
    for inbox in inboxes:
        (message,) = inbox.wait(1)
        method = message.method
        assert (method.exchange, method.routing_key, message.body) == (exchange, "ignored", b"news")


def test_a_direct_exchange_routes_by_key_until_the_binding_is_removed(channel: Channel) -> None:
    exchange = declare_exchange(channel, "direct")
    pager, log = bind_new(channel, exchange, "high"), bind_new(channel, exchange, "high", "low")
    for key in ("high", "low", "other"):
        channel.basic_publish(exchange, key, key.encode())
    channel.queue_unbind(log, exchange, "high")
    channel.basic_publish(exchange, "high", b"later")
    assert drain(channel, pager) == [b"high", b"later"]
    assert drain(channel, log) == [b"high", b"low"]


def test_a_topic_exchange_matches_wildcards_and_copies_once_per_queue(channel: Channel) -> None:
    exchange = declare_exchange(channel, "topic")
    keys = ["", "eu", "eu.paid", "us.paid", "eu.de.paid", "eu..paid", "europe"]
    expected = {
        ("#",): keys,
        ("*",): ["eu", "europe"],
        ("eu.*.paid",): ["eu.de.paid", "eu..paid"],
        ("eu.#", "*.paid"): ["eu", "eu.paid", "us.paid", "eu.de.paid", "eu..paid"],
    }
    queues = {patterns: bind_new(channel, exchange, *patterns) for patterns in expected}
    for key in keys:
        channel.basic_publish(exchange, key, key.encode())
    routed = {it: [body.decode() for body in drain(channel, queues[it])] for it in expected}
    assert routed == expected


@pytest.mark.parametrize("direct", [False, True], ids=["own queue", "direct reply-to"])
def test_a_request_gets_its_reply(clients: Pika, queue: str, direct: bool) -> None:
    caller, server = clients.channel(2), Inbox(clients.channel(3), queue)
    address = "amq.rabbitmq.reply-to"
    if not direct:
        address = caller.queue_declare("", exclusive=True).method.queue
    replies = Inbox(caller, address, auto_ack=True)
    send(caller, queue, b"ping", reply_to=address, correlation_id="call 1")

    ((_, request, body),) = server.wait(1)
    send(server.channel, request.reply_to, body.upper(), correlation_id=request.correlation_id)
    ((_, reply, body),) = replies.wait(1)
    assert (reply.correlation_id, body) == ("call 1", b"PING")


@pytest.mark.parametrize("passive", [True, False], ids=["passive", "active"])
def test_declaring_a_direct_reply_name_tells_whether_the_caller_still_waits(
    clients: Pika, channel: Channel, queue: str, passive: bool
) -> None:
    caller = clients.channel(2)
    Inbox(caller, "amq.rabbitmq.reply-to", auto_ack=True)
    send(caller, queue, b"ping", reply_to="amq.rabbitmq.reply-to")
    name = get(channel, queue).properties.reply_to
    declared = channel.queue_declare(name, passive=passive).method
    assert (declared.queue, declared.message_count, declared.consumer_count) == (name, 0, 1)
    caller.close()
    wait_until(lambda: not clients.has_queue(name), "the reply name to disappear")
    with closes(channel, 404):
        channel.queue_declare(name, passive=passive)


def test_each_pipelined_publish_is_confirmed_once(
    clients: Pika, channel: Channel, queue: str
) -> None:
    count, confirms = 1000, []
    pending = set(range(1, count + 1))

    def on_confirm(frame: pika.frame.Method) -> None:
        tag, multiple = frame.method.delivery_tag, frame.method.multiple
        confirms.append((frame.method.NAME, tag in pending))
        pending.difference_update(range(1, tag + 1) if multiple else [tag])
        if not pending:
            connection.close()

    def publish(opened: pika.channel.Channel) -> None:
        opened.confirm_delivery(on_confirm)
        # Every tenth message is unroutable, so its confirm can overtake the others.
        for number, body in enumerate(numbers(count)):
            opened.basic_publish("", queue if number % 10 else "nowhere", body)

    connection = pika.SelectConnection(
        pika.URLParameters(clients.url(2)),
        on_open_callback=lambda it: it.channel(on_open_callback=publish),
        on_close_callback=lambda it, _: it.ioloop.stop(),
    )
    connection.ioloop.call_later(TIMEOUT_S, connection.ioloop.stop)
    connection.ioloop.start()
    assert (pending, set(confirms)) == (set(), {("Basic.Ack", True)})
    assert ready(channel, queue) == 900


def test_an_unroutable_mandatory_message_is_returned_before_its_confirm(channel: Channel) -> None:
    properties = pika.BasicProperties(message_id="7")
    with pytest.raises(UnroutableError) as raised:
        channel.basic_publish("amq.direct", "nowhere", b"lost", properties, mandatory=True)
    (returned,) = raised.value.messages
    assert (returned.method.reply_code, returned.method.routing_key) == (312, "nowhere")
    assert (returned.properties.message_id, returned.body) == ("7", b"lost")


def test_a_headers_exchange_matches_all_or_any(channel: Channel) -> None:
    exchange, wanted = declare_exchange(channel, "headers"), {"format": "pdf", "pages": 2}
    both = bind_new(channel, exchange, arguments={"x-match": "all", **wanted})
    either = bind_new(channel, exchange, arguments={"x-match": "any", **wanted})
    for body, headers in {b"both": wanted, b"one": {"pages": 2}, b"none": {"pages": 3}}.items():
        channel.basic_publish(exchange, "", body, pika.BasicProperties(headers=headers))
    assert (drain(channel, both), drain(channel, either)) == ([b"both"], [b"both", b"one"])


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ({"x-owner": "a"}, {"x-owner": "b"}),
        ({"tags": ["a"], "meta": {"team": 1}}, {"tags": ["b"], "meta": {"team": 1}}),
        ({"x-match": "some"}, {}),
    ],
    ids=["unknown", "nested", "x-match"],
)
def test_other_exchanges_use_binding_arguments_only_to_tell_bindings_apart(
    channel: Channel, queue: str, first: dict[str, object], second: dict[str, object]
) -> None:
    exchange = declare_exchange(channel, "direct")
    for arguments in (first, second):
        channel.queue_bind(queue, exchange, "key", arguments)
    channel.basic_publish(exchange, "key", b"both")
    channel.queue_unbind(queue, exchange, "key", first)
    channel.basic_publish(exchange, "key", b"second")
    channel.queue_unbind(queue, exchange, "key", second)
    channel.basic_publish(exchange, "key", b"none")
    assert drain(channel, queue) == [b"both", b"second"]


def test_a_headers_exchange_ignores_unknown_x_arguments(channel: Channel) -> None:
    exchange = declare_exchange(channel, "headers")
    queue = bind_new(channel, exchange, arguments={"format": "pdf", "x-owner": ["a"]})
    for kind in ("pdf", "png"):
        channel.basic_publish(exchange, "", kind, pika.BasicProperties(headers={"format": kind}))
    assert drain(channel, queue) == [b"pdf"]


def test_exchange_bindings_may_form_a_cycle(channel: Channel) -> None:
    outer, inner = declare_exchange(channel, "fanout"), declare_exchange(channel, "fanout")
    channel.exchange_bind(inner, outer)
    channel.exchange_bind(outer, inner)
    queue = bind_new(channel, inner)
    channel.basic_publish(outer, "", b"once")
    channel.exchange_unbind(inner, outer)
    channel.basic_publish(outer, "", b"unbound")
    assert drain(channel, queue) == [b"once"]


def test_an_alternate_exchange_gets_the_unroutable_messages(channel: Channel) -> None:
    alternate = declare_exchange(channel, "fanout")
    exchange = declare_exchange(channel, "direct", arguments={"alternate-exchange": alternate})
    queue = bind_new(channel, alternate)
    channel.basic_publish(exchange, "unknown", b"stray", mandatory=True)
    assert get(channel, queue).body == b"stray"


@pytest.mark.parametrize("kind", ["default", "direct", "topic"])
def test_cc_and_bcc_copy_a_message_once_to_each_queue(channel: Channel, kind: str) -> None:
    to, copy, blind = queues = [declare(channel) for _ in range(3)]
    exchange = "" if kind == "default" else declare_exchange(channel, kind)
    for queue in queues if exchange else []:
        channel.queue_bind(queue, exchange, queue)
    visible = {"CC": [copy, to, "nowhere", 7]}
    properties = pika.BasicProperties(headers={**visible, "BCC": [blind, copy]})
    channel.basic_publish(exchange, to, b"memo", properties)
    for queue in queues:
        method, received, body = get(channel, queue)
        assert (method.routing_key, received.headers, body) == (to, visible, b"memo")
        assert method.message_count == 0


def test_a_message_that_only_bcc_routes_is_not_unroutable(channel: Channel, queue: str) -> None:
    alternate = declare_exchange(channel, "fanout")
    exchange = declare_exchange(channel, "direct", arguments={"alternate-exchange": alternate})
    strays = bind_new(channel, alternate)
    channel.queue_bind(queue, exchange, "known")
    properties = pika.BasicProperties(headers={"BCC": ["known"]})
    channel.basic_publish(exchange, "unknown", b"memo", properties, mandatory=True)
    assert (drain(channel, queue), drain(channel, strays)) == ([b"memo"], [])
