"""Mirror topics together with the other features, before and after their promotion."""

from contextlib import closing

import pika
import pytest
import requests
from confluent_kafka import KafkaError
from harness.amqp import Pika
from harness.processes import TIMEOUT_S, wait_until
from harness.rdkafka import COMPACT, raises, unique
from harness.records import CODECS, Record, numbered, varied
from registry.clients import ID, ITEM, NOTE, avro, connect

from .sites import GAP

pytestmark = pytest.mark.tidelog_only


def refusal(amqp, exchange):
    """Returns the error of a publish, which must fail."""
    channel = amqp.channel()
    channel.confirm_delivery()
    with pytest.raises(pika.exceptions.AMQPError) as caught:
        channel.basic_publish(exchange, "", b"early", mandatory=True)
    return str(caught.value)


def test_a_promotion_waits_for_an_open_transaction_and_keeps_its_records(primary, site, group):
    topic = primary.rdkafka.create_topic()
    for codec in CODECS:
        primary.rdkafka.produce(topic, varied(), compression_type=codec)
    primary.transact(topic, "aborted").abort_transaction(TIMEOUT_S)
    producer = primary.transact(topic, "committed")
    mirror = site.mirror(primary, topic, "--groups", group)
    with raises(KafkaError.POLICY_VIOLATION):
        site.rdkafka.produce(topic, numbered(1))

    assert "transaction" in mirror.error("promote", topic, "--wait", "1s")
    producer.commit_transaction(TIMEOUT_S)
    primary.rdkafka.commit(group, topic, 17)
    mirror.run("promote", topic)
    assert site.records(topic) == primary.records(topic)
    assert site.rdkafka.committed(group, topic) == {0: 17}
    site.transact(topic, "aborted here").abort_transaction(TIMEOUT_S)
    site.transact(topic, "new").commit_transaction(TIMEOUT_S)
    last = lambda: [it.value for it in site.cli.consume(topic)[-2:]]
    wait_until(lambda: last() == [b"committed", b"new"], "the new transaction")


@pytest.mark.parametrize("action", ["promote", "failover"])
def test_key_versions_continue(primary, site, action):
    topic = primary.rdkafka.create_topic(config={"key.versions": "true"})
    primary.cli.run("key", "append", topic, "seat", "free", "held", "--expect", 0)
    mirror = site.mirror(primary, topic)
    mirror.wait_for_end(topic, 2)
    assert site.cli.run("key", "get", topic, "seat") == "held\n"
    assert mirror.name in site.cli.error("key", "append", topic, "seat", "early")
    mirror.run(action, topic)
    assert "version" in site.cli.error("key", "append", topic, "seat", "stale", "--expect", 1)
    site.cli.run("key", "append", topic, "seat", "sold", "--expect", 2)
    assert site.cli.run("key", "history", topic, "seat", "-f", "%n %v,") == "1 free,2 held,3 sold,"


def test_a_queue_waits_for_the_promotion_and_delivers_only_unfinished_records(primary, site):
    queue = unique("queue")
    primary.cli.run("queue", "create", queue)
    primary.cli.run("queue", "send", queue, "late", "--delay", "1h")
    primary.cli.run("queue", "send", queue, "done", "rejected", "ready")
    primary.cli.run("queue", "receive", queue)
    primary.cli.run("queue", "receive", queue, "--then", "reject")
    mirror = site.mirror(primary, f"{queue}.*")
    wait_until(lambda: site.cli.succeeds("queue", "describe", queue), "the queue")
    receive = lambda name: site.cli.run("queue", "receive", name, "-n", 9, "--wait", "2s").split()
    assert receive(queue) == []
    for refused in (
        "queue send {} early",
        "queue purge {}",
        "queue seek {} --to end",
        "topic trim {} --before end",
    ):
        assert mirror.name in site.cli.error(*refused.format(queue).split(), "-y")
    mirror.run("promote", "--all")
    assert receive(queue) == ["ready"]
    assert receive(f"{queue}.dlq") == ["rejected"]
    assert site.cli.query("queue", "describe", queue)["partitions"][0]["delayed"] == 1


@pytest.mark.parametrize("overflow", ["drop-head", "reject-publish"])
def test_an_amqp_queue_keeps_its_binding_and_its_limit_ignores_the_gap(primary, site, overflow):
    name = unique("jobs")
    with closing(Pika(primary)) as there, closing(Pika(site)) as here:
        channel = there.channel()
        channel.confirm_delivery()
        channel.exchange_declare(name, "fanout", durable=True)
        channel.queue_declare(
            name, durable=True, arguments={"x-max-length": 3, "x-overflow": overflow}
        )
        channel.queue_bind(name, name)
        channel.basic_publish(name, "", b"1")
        (topic,) = (it["topic"] for it in primary.cli.query("queue", "list") if it["queue"] == name)
        mirror = site.mirror(primary, topic)
        mirror.wait_for_end(topic, 1)
        wait_until(lambda: mirror.name in refusal(here, name), "the binding")

        mirror.run("failover", "--all")
        channel = here.channel()
        channel.confirm_delivery()
        channel.basic_publish(name, "", b"2")
        channel.basic_publish(name, "", b"3")
        assert channel.queue_declare(name, passive=True).method.message_count == 3
        get = lambda: channel.basic_get(name, auto_ack=True)[2]
        assert [wait_until(get, "a message") for _ in range(3)] == [b"1", b"2", b"3"]


def test_schemas_keep_their_ids_and_a_clash_blocks_the_promotion(primary, site):
    topic = primary.rdkafka.create_topic(config={"value.schema.validation": "full"})
    other = primary.rdkafka.create_topic()
    subject = f"{topic}-value"
    with connect(primary) as there, connect(site) as here:
        there.register_schema(subject, avro(ID))
        mirror = site.mirror(primary, f"{topic}|{other}", "--schemas")
        latest = there.register_schema(subject, avro(ID, NOTE))
        record = Record(0, 0, None, b"\0" + latest.to_bytes(4) + b"\2\0")
        primary.rdkafka.produce(topic, [record])
        mirror.run("promote", topic)
        assert here.get_version(subject, 2).schema_id == latest
        site.rdkafka.produce(topic, [record])
        with raises(KafkaError.INVALID_RECORD):
            site.rdkafka.produce(topic, numbered(1))

        clash = here.register_schema("local", avro(ITEM))
        primary.cli.run("schema", "config", "remote", "--mode", "import", "-y")
        imported = {"schema": avro(NOTE).schema_str, "id": clash, "version": 1}
        url = f"http://{primary.listeners['registry'][1]}/subjects/remote/versions"
        requests.post(url, json=imported, timeout=TIMEOUT_S).raise_for_status()
        assert f"id {clash}" in mirror.error("promote", other)
        wait_until(lambda: site.metric("tidelog_mirror_problems") > 0, "the metric")
        primary.rdkafka.produce(other, numbered(1))
        mirror.run("delete")
        assert "read-only" in site.cli.error("produce", other, stdin="refused\n")
        site.cli.run("topic", "mode", other, "--writable", "-y")
        site.cli.run("produce", other, stdin="accepted\n")
        # The later mirrors of this source copy its schemas too.
        here.delete_subject("local")
        here.delete_subject("local", permanent=True)


def test_compaction_and_retention_work_across_a_gap(primary, site):
    topic = primary.rdkafka.create_topic(config=COMPACT)
    primary.rdkafka.produce(topic, numbered(3))
    mirror = site.mirror(primary, topic)
    mirror.wait_for_end(topic, 3)
    mirror.run("failover", topic, "--offset-gap", 10**12)

    def old_offsets():
        site.cli.produce(topic, numbered(1, start=1))
        return [offset for offset in site.offsets(topic) if offset <= 10**12 + 3]

    wait_until(lambda: old_offsets() == [0, 2], "compaction")
    site.cli.run(
        "topic",
        "config",
        topic,
        "--set",
        "cleanup.policy=delete",
        "--set",
        "retention.ms=1000",
        "-y",
    )
    mirror.wait_for(
        topic, lambda it: (log := it["partitions"][0]["log"]) and log["start"] == log["end"]
    )
    assert site.cli.consume(topic) == []


def test_a_moved_and_restarted_replica_keeps_its_mode_and_its_gap(primary, site):
    topic = primary.rdkafka.create_topic(config={"segment.bytes": "4096"})
    mirror = site.mirror(primary, topic)
    for start in range(0, 100, 20):
        primary.rdkafka.produce(topic, numbered(20, start))
        mirror.wait_for_end(topic, start + 20)
    primary.cli.run("topic", "trim", topic, "--before", 90, "-y")
    mirror.wait_for(topic, lambda it: it["partitions"][0]["log"] == {"start": 90, "end": 100})
    site.cli.run("topic", "set-replication-factor", topic, 1, "-y", "--wait", "1m")

    def move_and_restart():
        broker = site.rdkafka.leader(topic) % 3 + 1
        site.cli.run("partition", "move", f"{topic}/0:{broker}", "--wait", "1m", "-y")
        site.brokers[broker].kill()
        site.start(broker)
        site.wait_until_healthy()

    move_and_restart()
    assert mirror.name in site.cli.error("produce", topic, stdin="refused\n")
    primary.rdkafka.produce(topic, numbered(1, start=100))
    mirror.wait_for_end(topic, 101)
    mirror.run("failover", topic)
    move_and_restart()
    site.cli.run("produce", topic, stdin="new\n")
    assert [it.offset for it in site.cli.consume(topic, "--from", "-2")] == [100, GAP + 101]
    assert site.offsets(topic) == [*range(90, 101), GAP + 101]


def test_temporary_queues_stay_behind_and_a_refused_publish_reaches_no_queue(primary, site):
    name = unique("jobs")
    with closing(Pika(primary)) as there, closing(Pika(site)) as here:
        channel = there.channel()
        channel.exchange_declare(name, "fanout", durable=True)
        for suffix, flag in zip(
            "abcd", ["durable", "durable", "exclusive", "auto_delete"], strict=True
        ):
            channel.queue_declare(name + suffix, **{flag: True})
            channel.queue_bind(name + suffix, name)
        mirror = site.mirror(primary, f".*{name}.*")
        assert [it["name"] for it in mirror.run("status")["topics"]] == [f"{name}a", f"{name}b"]
        mirror.run("promote", f"{name}a")
        assert mirror.name in refusal(here, name)
        assert site.cli.consume(f"{name}a") == []


def test_the_successor_of_a_copied_queue_delivers_exactly_the_new_records(site):
    queue, successor = unique("jobs"), unique("jobs")
    site.cli.run("queue", "create", queue)
    site.cli.run("queue", "send", queue, "done")
    site.cli.run("queue", "receive", queue)
    site.cli.run("topic", "copy", queue, successor, "--partitions", 2, "-y")
    site.cli.run("produce", successor, stdin="early\n")
    with closing(Pika(site)) as amqp:
        amqp.channel().queue_declare(successor, durable=True)
    site.cli.run("queue", "send", successor, "new")
    received = site.cli.run("queue", "receive", successor, "-n", 3, "--wait", "2s")
    assert sorted(received.split()) == ["early", "new"]
