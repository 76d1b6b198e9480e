"""A queue's topic that something else reads outlives the queue, and keeps records as any topic does."""

import pytest
from harness.amqp import Inbox, send
from harness.processes import wait_until
from harness.rdkafka import unique
from sqs.clients import Queue

pytestmark = pytest.mark.tidelog_only

PRIVATE = ["86400000", "1073741824"]
DEFAULT = ["604800000", "-1"]


def retention(rdkafka, topic):
    configs = rdkafka.topic_config(topic)
    return [configs[name].value for name in ("retention.ms", "retention.bytes")]


@pytest.mark.parametrize("end", ["auto-delete", "exclusive", "expires", "amqp", "sqs", "cli"])
def test_a_group_keeps_its_unread_records(operator, clients, channel, sqs, name, end):
    arguments = {"x-expires": 3_600_000} if end == "expires" else None
    flags = {"auto_delete": end == "auto-delete", "exclusive": end == "exclusive"}
    channel.queue_declare(name, arguments=arguments, **flags)
    send(channel, name, b"1", b"2", b"3")
    group = unique("billing")
    assert operator.run("consume", name, "-g", group, "-n", 1) == "1\n"
    match end:
        case "auto-delete":
            channel.basic_cancel(Inbox(channel, name, auto_ack=True).tag)
        case "exclusive":
            channel.connection.close()
        case "expires":
            operator.run("queue", "config", name, "--set", "expires=100ms", "-y")
        case "amqp":
            channel.queue_delete(name)
        case "sqs":
            Queue(sqs, name).call("delete_queue")
        case _:
            operator.run("queue", "delete", name, "-y")
    wait_until(lambda: name not in operator.run("queue", "list"), "the queue's deletion")
    assert operator.run("consume", name, "-g", group, "-n", 2) == "2\n3\n"


@pytest.mark.parametrize("reader", ["commit", "no group"])
def test_a_kafka_reader_gets_the_default_retention(operator, rdkafka, name, reader):
    operator.run("queue", "create", name)
    operator.run("queue", "send", name, "job")
    assert retention(rdkafka, name) == PRIVATE
    if reader == "commit":
        rdkafka.commit(unique("billing"), name, 0)
    else:
        rdkafka.consume(name, 1)
    wait_until(lambda: retention(rdkafka, name) == DEFAULT, "the default retention")
    assert f"kept topic {name}" in operator.run("queue", "delete", name, "-y")
    assert operator.run("consume", name, "--from", "start", "--until", "end") == "job\n"


def test_a_topic_that_was_only_printed_goes_with_its_queue(operator, name):
    operator.run("queue", "create", name)
    operator.run("queue", "send", name, "job")
    assert operator.log_start(name) == 0
    assert f"and topic {name}" in operator.run("queue", "delete", name, "-y")
    assert operator.attempt("topic", "describe", name).returncode != 0
