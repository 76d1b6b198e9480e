"""The steps in docs/amqp.md that replace RabbitMQ's policies with settings in files."""

import pytest
from harness.amqp import drain, send
from harness.rdkafka import unique
from pika.exceptions import ChannelClosedByBroker, NackError

pytestmark = pytest.mark.tidelog_only

ARGUMENTS = {"x-message-ttl": 3_600_000}


def limit_to_one_message(cli, queue):
    text = f'[[queue]]\nname = "{queue}"\nsettings = {{ length_max = 1, overflow = "reject" }}'
    cli.run("apply", "-f", "-", "-y", stdin=text)


@pytest.mark.parametrize("arguments", [{}, ARGUMENTS], ids=["file first", "application first"])
def test_a_declaration_keeps_the_settings_from_a_file(cli, amqp, arguments):
    queue = unique("jobs")
    channel = amqp.channel()
    channel.confirm_delivery()
    if arguments:
        channel.queue_declare(queue, durable=True, arguments=arguments)
    limit_to_one_message(cli, queue)
    channel.queue_declare(queue, durable=True, arguments=arguments)
    send(channel, queue, b"first")
    with pytest.raises(NackError):
        send(channel, queue, b"second")
    assert drain(channel, queue) == [b"first"]


def test_a_queue_from_a_file_refuses_a_declaration_with_arguments(cli, amqp):
    queue = unique("jobs")
    limit_to_one_message(cli, queue)
    with pytest.raises(ChannelClosedByBroker, match="406.*x-message-ttl"):
        amqp.channel().queue_declare(queue, durable=True, arguments=ARGUMENTS)


def test_a_declaration_must_repeat_the_alternate_exchange_from_a_file(cli, amqp):
    exchange = unique("events")
    text = f'[[exchange]]\nname = "{exchange}"\ntype = "direct"\nalternate = "amq.fanout"'
    cli.run("apply", "-f", "-", "-y", stdin=text)
    arguments = {"alternate-exchange": "amq.fanout"}
    amqp.channel().exchange_declare(exchange, durable=True, arguments=arguments)
    with pytest.raises(ChannelClosedByBroker, match="406.*alternate-exchange"):
        amqp.channel().exchange_declare(exchange, durable=True)
