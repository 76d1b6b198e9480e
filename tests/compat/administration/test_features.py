"""The administrative commands together with transactions, backups and queues."""

import pytest
from harness.amqp import declare, drain, send
from harness.processes import TIMEOUT_S, wait_until
from harness.rdkafka import unique
from harness.records import numbered
from sqs.clients import Queue, bodies, connect

pytestmark = pytest.mark.tidelog_only

PROTECT = "deletion.protection=true"


def test_a_transaction_commits_once_although_its_connections_are_closed(cli, rdkafka, topic):
    name = unique("payments")
    producer = rdkafka.producer(transactional_id=name, client_id=name)
    producer.init_transactions(TIMEOUT_S)
    producer.begin_transaction()
    values = [b"first", b"second", b"third"]
    for value in values:
        producer.produce(topic, value, partition=0)
        assert producer.flush(TIMEOUT_S) == 0
        # The client may drop an idle connection by itself.
        closed = [
            cli.succeeds("connection", "close", connection["id"], "-y")
            for connection in cli.query("connection", "list", name)
        ]
        assert any(closed)
    assert cli.consume(topic) == []
    producer.commit_transaction(TIMEOUT_S)
    assert [
        record.value for record in wait_until(lambda: cli.consume(topic), "the commit")
    ] == values


def test_a_backup_and_a_copy_keep_the_protection(cli, topic, tmp_path):
    cli.run("topic", "config", topic, "--set", PROTECT)
    cli.produce(topic, numbered(3))
    cli.run("topic", "export", topic, "--to", tmp_path / "backup")
    cli.run("topic", "import", tmp_path / "backup", "--into", f"{topic}-restored")
    cli.run(
        "topic", "copy", topic, f"{topic}-copy", "--partitions=2", "--partitioner=murmur2", "-y"
    )
    for name in (f"{topic}-restored", f"{topic}-copy"):
        assert "is protected" in cli.error("topic", "delete", name, "-y")
        assert len(cli.consume(name)) == 3


def test_a_backup_has_the_changed_settings_of_a_queue(cli, new_broker, tmp_path):
    queue, other = unique("jobs"), new_broker().cli
    cli.run("queue", "create", queue, "--no-dead-letter-queue")
    cli.run("queue", "send", queue, "done", "waiting")
    cli.run("queue", "receive", queue)
    changed = cli.query("queue", "config", queue, "--set=lease=7m", "--set=length_max=9")
    cli.run("topic", "export", queue, "--to", tmp_path / "backup")
    other.run("topic", "import", tmp_path / "backup", "-r", 1)
    assert other.query("queue", "config", queue) == changed
    assert other.run("queue", "receive", queue).split() == ["waiting"]


def test_an_amqp_queue_starts_empty_on_the_protected_topic_of_a_deleted_one(cli, amqp):
    channel = amqp.channel()
    channel.confirm_delivery()
    queue = declare(channel)
    send(channel, queue, b"old")
    cli.run("topic", "config", queue, "--set", PROTECT)
    channel.queue_delete(queue)
    channel.queue_declare(queue, durable=True)
    send(channel, queue, b"new")
    assert drain(channel, queue) == [b"new"]


def test_an_sqs_queue_starts_empty_on_the_protected_topic_of_a_deleted_one(cli, cluster):
    sqs, name = connect(cluster.listeners["sqs"][1]), unique("jobs")
    old = Queue(sqs, name)
    old.send("old")
    cli.run("topic", "config", name, "--set", PROTECT)
    old.call("delete_queue")
    new = Queue(sqs, name)
    new.send("new")
    assert bodies(new.poll(MaxNumberOfMessages=10, WaitTimeSeconds=10)) == ["new"]


def test_a_lower_limit_dead_letters_the_waiting_records(cli):
    queue = unique("jobs")
    receive = ["queue", "receive", f"{queue}.dlq", "--wait", f"{TIMEOUT_S:.0f}s"]
    cli.run("queue", "create", queue)
    cli.run("queue", "send", queue, "first", "second", "third")
    cli.run("queue", "config", queue, "--set=length_max=1", "-y")
    assert cli.run(*receive, "-n", 2).split() == ["first", "second"]
    cli.run("queue", "config", queue, "--set=ttl=1s", "-y")
    assert cli.run(*receive, "-n", 1).split() == ["third"]
