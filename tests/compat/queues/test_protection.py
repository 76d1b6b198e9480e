"""Retention spares the unfinished records of queues, also after a backup."""

import time
from contextlib import closing

import pytest
from botocore.exceptions import ClientError
from confluent_kafka.admin import ConfigResource
from harness.amqp import Pika, closes, declare, declare_exchange, drain, get, send
from harness.processes import wait_until
from harness.rdkafka import COMPACT, result, unique
from sqs.clients import Queue, bodies, connect

from .operations import Operator, record

pytestmark = pytest.mark.tidelog_only

SHORT = ("--set", "retention.ms=1000", "-y")


def test_a_queue_that_is_declared_again_is_still_protected(operator, channel):
    queue = declare(channel)
    operator.run("topic", "config", queue, *SHORT)
    operator.run("queue", "create", unique("tap"), "--topic", queue, "--no-dead-letter-queue")
    channel.queue_delete(queue)
    channel.queue_declare(queue, durable=True)
    send(channel, queue, b"confirmed")
    operator.await_retention()
    assert operator.describe(queue)["unprotected_reason"] is None
    assert drain(channel, queue) == [b"confirmed"]


def test_a_protected_topic_keeps_its_records_for_its_first_queue(operator, sqs, name):
    operator.run("topic", "create", name, "-c", "queue.protection=true", "-c", "retention.ms=1000")
    operator.run("produce", name, stdin="early\n")
    operator.await_retention()
    assert bodies(Queue(sqs, name).receive()) == ["early"]


def test_retention_spares_a_new_queue_on_any_topic(own_cluster):
    operator = Operator(own_cluster.cli)
    operator.run("topic", "defaults", "--set", "retention.ms=1000", "-y")
    names = ["cli", "cli.dlq", "amqp", "sqs", "file"]
    operator.run("topic", "create", *names)
    operator.run("topic", "create", "sized", "-c", "retention.bytes=1073741824")
    for name in ("cli", "sized"):
        operator.run("queue", "create", name)
    with closing(Pika(own_cluster)) as clients:
        clients.channel().queue_declare("amqp", durable=True)
    Queue(connect(own_cluster.listeners["sqs"][1]), "sqs")
    operator.run("apply", "-f", "-", stdin='queue = [{name = "file"}]')
    for name in [*names, "sized"]:
        operator.run("queue", "send", name, "job")
    operator.await_retention()
    for name in [*names, "sized"]:
        assert operator.take(name, 1) == ["job"]
    wait_until(lambda: operator.log_start("cli") == -1, "the deletion of the finished job")


def test_a_topics_own_retention_applies_and_its_drops_are_counted(operator, name):
    operator.run("topic", "create", name, "-c", "retention.ms=1000")
    assert "its own retention.ms" in operator.run("queue", "create", name)
    operator.run("queue", "send", name, "job")
    wait_until(lambda: operator.counts(name)["dropped"] == {"deleted": 1}, "the drop")
    operator.run("topic", "config", name, "--set", "queue.protection=true", "-y")
    assert operator.describe(name)["unprotected_reason"] is None


def test_a_compacted_topic_refuses_a_queue(operator, rdkafka, channel, sqs):
    topic = rdkafka.create_topic(config=COMPACT)
    assert "is compacted" in operator.attempt("queue", "create", topic).stderr
    file = f'queue = [{{name = "{topic}"}}]'
    assert "is compacted" in operator.attempt("apply", "-f", "-", "-y", stdin=file).stderr
    with pytest.raises(ClientError, match="is compacted"):
        Queue(sqs, topic)
    with closes(channel, 406):
        channel.queue_declare(topic, durable=True)


def test_a_topic_with_a_new_queue_cannot_be_compacted(operator, topic):
    operator.run("queue", "create", topic)
    refused = operator.attempt("topic", "config", topic, "--set", "cleanup.policy=compact", "-y")
    assert "cannot be compacted" in refused.stderr


def test_a_protected_topic_cannot_be_compacted(operator, name):
    operator.run("queue", "create", name)
    refused = operator.attempt("topic", "config", name, "--set", "cleanup.policy=compact", "-y")
    assert "cannot be compacted" in refused.stderr


@pytest.mark.filterwarnings("ignore:alter_configs has been deprecated")
def test_a_tool_that_replaces_all_configs_keeps_the_protection(operator, rdkafka, name):
    operator.run("queue", "create", name)
    result(rdkafka.admin.alter_configs([ConfigResource("topic", name, {"retention.ms": "5"})]))
    assert rdkafka.topic_config(name)["queue.protection"].value == "true"


def test_a_restored_queue_has_its_settings_progress_and_bindings(operator, channel, tmp_path):
    outer, inner = declare_exchange(channel, "topic"), declare_exchange(channel, "fanout")
    queue = declare(channel, {"x-max-length": 50})
    channel.exchange_bind(inner, outer, "eu.*")
    channel.queue_bind(queue, inner)
    send(channel, queue, b"leased", b"acked", b"unread")
    get(channel, queue)
    get(channel, queue, auto_ack=True)
    channel.queue_declare(queue, passive=True)
    operator.run("topic", "config", queue, *SHORT)
    operator.run("topic", "export", queue, "--to", str(tmp_path / "backup"))
    channel.queue_delete(queue)
    for exchange in (outer, inner):
        channel.exchange_delete(exchange)

    operator.run("topic", "import", str(tmp_path / "backup"))

    channel.queue_declare(queue, durable=True, arguments={"x-max-length": 50})
    channel.basic_publish(outer, "eu.paris", b"routed")
    operator.await_retention()
    assert drain(channel, queue) == [b"leased", b"unread", b"routed"]


@pytest.mark.slow
def test_an_import_refuses_ids_that_mean_other_schemas(operator, own_cluster, name, tmp_path):
    def register(run, field):
        schema = f'{{"type":"record","name":"R","fields":[{{"name":"{field}","type":"int"}}]}}'
        run("schema", "register", f"{name}-value", "-", "--type", "avro", stdin=schema)

    register(own_cluster.cli.run, "cents")
    own_cluster.cli.run("topic", "create", name, "-c", "value.schema.validation=full")
    own_cluster.cli.run("produce", name, stdin="\0\0\0\0\1T\n")
    own_cluster.cli.run("topic", "export", name, "--to", str(tmp_path / "backup"))
    register(operator.run, "age")
    refused = operator.attempt("topic", "import", tmp_path / "backup")
    assert "mean other schemas" in refused.stderr
    operator.run("topic", "import", str(tmp_path / "backup"), "--ignore-schemas")


def test_deleting_a_topic_names_its_queues(operator, topic, name):
    operator.run("queue", "create", name, "--topic", topic, "--no-dead-letter-queue")
    assert name in operator.attempt("topic", "delete", topic).stderr


def test_dead_letters_wait_until_their_exchange_is_restored(operator, channel, tmp_path):
    exchange, dead = declare_exchange(channel, "fanout"), declare(channel)
    channel.queue_bind(dead, exchange)
    work = declare(channel, {"x-dead-letter-exchange": exchange})
    send(channel, work, b"job")
    operator.run("topic", "export", work, dead, "--to", str(tmp_path))
    operator.run("topic", "delete", work, dead, "-y")
    channel.exchange_delete(exchange)
    operator.run("topic", "import", str(tmp_path / f"{work}.backup.jsonl"))
    operator.take(work, 1, "--then", "reject")
    operator.run("topic", "import", str(tmp_path / f"{dead}.backup.jsonl"))
    assert get(channel, dead).body == b"job"


def test_a_restore_does_not_reopen_a_deduplication_window(operator, rdkafka, tmp_path):
    topic = rdkafka.create_topic(config={"key.index": "true"})
    operator.run("queue", "create", topic, "--dedup-window", "1m")
    hour_ago = int(time.time() - 3600) * 1000
    rdkafka.produce(topic, [record(b"first", b"k", (("tidelog-id", b"tick"),), hour_ago)])
    operator.restore(topic, tmp_path)
    for _ in range(2):
        operator.run("queue", "send", topic, "second", "-k", "k", "--id", "tick")
    assert operator.take_all(topic) == ["first", "second"]


def test_a_restore_does_not_end_a_delay_by_the_producers_clock(operator, rdkafka, name, tmp_path):
    operator.run("queue", "create", name)
    delayed = record(b"later", headers=(("tidelog-delay-ms", b"3600000"),), timestamp=1)
    rdkafka.produce(name, [record(b"now"), delayed])
    operator.restore(name, tmp_path)
    assert operator.take_all(name) == ["now"]
