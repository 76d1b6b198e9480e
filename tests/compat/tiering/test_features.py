"""Tiered topics together with the other features."""

import shutil
from contextlib import closing

import pytest
from harness.amqp import Pika, get
from harness.console import Http
from harness.processes import TIMEOUT_S, wait_until
from harness.rdkafka import COMPACT, unique
from harness.records import Record, numbered
from mirror.sites import GAP as MIRROR_GAP
from sqs.clients import connect

from .sites import DOWNLOADED, GAP, TIERED, Tiered

pytestmark = pytest.mark.tidelog_only


class Racked(Tiered):
    def _settings(self, broker):
        return f'{super()._settings(broker)}rack = "rack{broker}"\n'


def delete_and_restore(site, topic):
    site.cli.run("remote", "flush", topic)
    site.cli.run("topic", "delete", topic, "-y")
    site.cli.run("topic", "restore", topic)


def test_an_open_transaction_holds_back_uploads_and_eviction(site):
    topic = site.topic()
    site.fill(topic, 100)
    producer = site.transact(topic, "aborted")
    site.fill(topic, 400, 101)
    assert site.cli.query("remote", "flush", topic)[0]["end"] == 100
    assert site.status(topic)["local"]["start"] <= 100
    producer.abort_transaction(TIMEOUT_S)
    site.wait_for_eviction(topic, 200)
    assert site.cli.consume(topic) == numbered(100) + numbered(400, 101)


def test_retention_covers_both_tiers_and_deletes_the_objects(site):
    topic = site.evicted_topic()
    limit = site.status(topic)["remote_bytes"] * 3 // 4
    site.configure(topic, {"retention.bytes": limit})
    start = site.wait_for(topic, lambda it: it["remote"]["start"] > 0)["remote"]["start"]
    assert start <= 140
    assert site.cli.consume(topic, "--from", 140) == numbered(360, 140)
    site.configure(topic, {"retention.ms": 1000})
    wait_until(lambda: not site.store.files(site.topic_id(topic), "data"), "the deletion")
    assert site.cli.consume(topic) == []


def test_a_compacted_topic_stays_local_and_its_restore_brings_no_deleted_key_back(site):
    topic = site.topic(COMPACT | {"delete.retention.ms": "100"})
    for _ in range(4):
        site.fill(topic, 200)
        site.cli.run("remote", "flush", topic)
    site.rdkafka.produce(topic, [Record(0, 0, b"key-0", None)])
    latest = lambda: {
        k: v for k, v in {it.key: it.value for it in site.cli.consume(topic)}.items() if v
    }

    def has_lost_the_key():
        site.cli.produce(topic, numbered(1, 1))
        return all(it.key != b"key-0" for it in site.cli.consume(topic))

    wait_until(has_lost_the_key, "the tombstone's removal")
    assert site.wait_for(topic, lambda it: it["remote_bytes"] < 150_000)["local"]["start"] == 0
    delete_and_restore(site, topic)
    assert latest() == {it.key: it.value for it in numbered(199, 1)}
    assert site.status(topic)["local"]["start"] == 0


def test_a_queue_keeps_its_backlog_local_and_delivers_evicted_records_on_every_protocol(site):
    queue = unique("jobs")
    site.cli.run("queue", "create", queue)
    site.configure(queue, TIERED)
    site.fill(queue)
    site.cli.run("remote", "flush", queue)
    assert site.status(queue)["local"]["start"] == 0
    leader = site.rdkafka.leader(queue)
    brokers = ",".join(map(str, sorted(site.ids, key=lambda broker: broker != leader)))
    site.cli.run("partition", "move", f"{queue}/0:{brokers}", "--evict", "-y")
    site.wait_for_eviction(queue, 250)

    values = [it.value.decode() for it in numbered(500)]
    with closing(Pika(site)) as amqp:
        assert get(amqp.channel(), queue, auto_ack=True).body.decode() == values[0]
    sqs = connect(site.listeners["sqs"][1])
    url = sqs.get_queue_url(QueueName=queue)["QueueUrl"]
    assert sqs.receive_message(QueueUrl=url, WaitTimeSeconds=20)["Messages"][0]["Body"] == values[1]
    assert (
        site.cli.run("queue", "receive", queue, "-n", 498, "--wait", "20s").splitlines()
        == values[2:]
    )


def test_a_replaced_broker_copies_only_local_data_and_serves_the_key_history(site):
    topic = site.topic({"key.versions": "true"})
    site.cli.run("key", "append", topic, "seat", "free", "held", "--expect", 0)
    for _ in range(12):
        site.cli.run("key", "append", topic, "filler", "x" * 10_000)
    remote_bytes = site.wait_for_eviction(topic, 6)["remote_bytes"]
    site.brokers[3].kill()
    shutil.rmtree(site._data_dir(3))
    site.start(3)
    wait_until(lambda: site.cli.succeeds("cluster", "replace", 3, "-y"), "the replacement")
    site.wait_until_healthy()
    site.cli.run("topic", "set-replication-factor", topic, 1, "-y", "--wait", "1m")
    site.cli.run("partition", "move", f"{topic}/0:3", "--wait", "1m", "-y")

    assert site.wait_for_eviction(topic)["local_bytes"] < remote_bytes / 2
    assert "version" in site.cli.error("key", "append", topic, "seat", "stale", "--expect", 0)
    site.cli.run("key", "append", topic, "seat", "sold", "--expect", 2)
    assert site.cli.run("key", "history", topic, "seat", "-f", "%n %v,") == "1 free,2 held,3 sold,"


def test_an_export_and_the_console_include_evicted_records(site, tmp_path):
    topic, copy = site.evicted_topic(), unique("copy")
    site.cli.run("topic", "export", topic, "--to", tmp_path / "backup")
    site.cli.run("topic", "import", tmp_path / "backup", "--into", copy)
    assert site.cli.consume(copy) == numbered(500)
    assert topic in Http(site).request("/operations/remote").body.decode()
    assert "value-0" in Http(site).request(f"/topics/{topic}/partitions/0/records/0").body.decode()


def test_a_mirror_copies_evicted_records_and_its_followers_serve_them(site, new_site, directory):
    topic = site.evicted_topic()
    with new_site(directory, kind=Racked) as target:
        mirror = target.mirror(site, topic)
        target.configure(topic, TIERED)
        mirror.wait_for_end(topic, 500)
        target.wait_for_eviction(topic)
        mirror.run("failover", topic)
        target.fill(topic)
        target.wait_for_eviction(topic, MIRROR_GAP + 600)
        offsets = [*range(500), *range(MIRROR_GAP + 500, MIRROR_GAP + 1000)]

        def is_downloaded_in_each_rack():
            for rack in (f"rack{broker}" for broker in target.ids):
                records = target.rdkafka.consume(topic, 1000, client_rack=rack)
                assert records[:500] == numbered(500) and [it.offset for it in records] == offsets
                assert target.cli.consume(topic, "--rack", rack) == records
            return all(target.metric(DOWNLOADED, broker) > 100_000 for broker in target.ids)

        wait_until(is_downloaded_in_each_rack, "reads from the followers")


def test_turning_it_off_keeps_the_records_unless_their_deletion_is_asked_for(site):
    topic = site.evicted_topic()
    site.configure(topic, {"remote.storage.enable": "false"})
    site.fill(topic, 100, 500)
    assert site.cli.consume(topic) == numbered(600)
    site.configure(topic, {"remote.log.delete.on.disable": "true"})
    start = site.wait_for(topic, lambda it: it["objects"] == 0)["local"]["start"]
    assert start < 500 and site.cli.consume(topic) == numbered(600)[start:]
    wait_until(lambda: not site.store.files(site.topic_id(topic), "*"), "the deletion")


def test_a_deleted_topic_comes_back_twice_and_under_another_name(site):
    topic, other = site.evicted_topic(), unique("other")
    assert "no deleted topic" in site.cli.error("topic", "restore", topic)
    delete_and_restore(site, topic)
    site.cli.run("produce", topic, stdin="new\n")
    site.cli.run("remote", "flush", topic)
    site.cli.run("topic", "delete", topic, "-y")
    site.cli.run("topic", "create", topic)
    assert "--as" in site.cli.error("topic", "restore", topic)
    assert site.cli.query("topic", "restore", topic, "--as", other, "--dry-run")["topic"]["bytes"]
    site.cli.run("topic", "restore", topic, "--as", other)
    assert site.offsets(other) == [*range(500), GAP + 500]


def test_the_objects_of_a_deleted_topic_expire(new_site, directory):
    with new_site(directory, size=1, settings='remote.keep_deleted = "1s"') as site:
        topic = site.evicted_topic()
        site.cli.run("topic", "delete", topic, "-y")
        wait_until(lambda: not list(directory.folder.glob("*/topics")), "the deletion")
        assert "no deleted topic" in site.cli.error("topic", "restore", topic)
