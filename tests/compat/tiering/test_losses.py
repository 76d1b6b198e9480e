"""A restore brings back all that was uploaded, or says what is missing."""

import shutil
import time
from contextlib import closing

import pytest
from harness.amqp import Pika
from harness.processes import run, wait_until
from harness.records import numbered

from .gateway import Gateway
from .sites import TIERED

pytestmark = pytest.mark.tidelog_only

LAZY = {"remote.upload.interval.ms": "3600000", "segment.bytes": str(1 << 20)}


def receive(site, queue):
    return site.cli.run("queue", "receive", queue, "--wait", "20s").split()


def test_each_missing_part_refuses_the_restore(new_site, directory, tmp_path):
    with new_site(directory, size=1) as lost:
        topic = lost.evicted_topic()
        lost.rdkafka.commit("billing", topic, 17)
        lost.cli.run("remote", "flush")
    with new_site(directory, size=1) as new:
        for pattern, words in [
            ("topics", "no manifest"),
            ("topics/*/0/manifests", "no manifest"),
            ("topics/*/0/data/*", "is missing"),
            ("points", "recovery points"),
            ("offsets", "committed offsets"),
            ("offsets/*", "committed offsets"),
            ("metadata/*", "backup|metadata"),
        ]:
            part = max(directory.folder.glob(f"*/{pattern}"))
            shutil.move(part, tmp_path / "part")
            error = new.cli.error("cluster", "restore", "-y")
            assert any(word in error for word in words.split("|")), pattern
            shutil.move(tmp_path / "part", part)
        shutil.rmtree(max(directory.folder.glob("*/offsets")))
        assert (
            run([*new.cli.command, "cluster", "restore", "--dry-run"], check=False).returncode == 10
        )
        assert new.cli.query("cluster", "restore", "-y", "--accept-loss")["losses"]
        assert new.cli.consume(topic) == numbered(500)


def test_a_rewound_group_repeats_the_input_whose_output_was_lost(new_site, directory):
    with new_site(directory, size=1) as lost:
        config = lost.folder / "broker1.toml"
        config.write_text(config.read_text().replace('delete_after = "2s"', 'delete_after = "1h"'))
        lost.restart(1)
        source, sink = lost.topic(), lost.topic(LAZY)
        lost.fill(source, 100)
        lost.rdkafka.commit("job", source, 10)
        lost.cli.run("remote", "flush")
        earliest = time.time() * 1000
        lost.fill(sink, 1)
        latest = time.time() * 1000
        for group in ("job", "late"):
            lost.rdkafka.commit(group, source, 60)
        wait_until(lambda: earliest - 1 <= lost.check()["complete_to_ms"] <= latest, "the time")
    with new_site(directory, size=1) as new:
        assert "beginning: late" in new.cli.run("cluster", "restore", "-y")
        assert [new.rdkafka.committed(group, source) for group in ("job", "late")] == [
            {0: 10},
            {0: 0},
        ]


@pytest.mark.slow
def test_no_job_is_lost_between_queues(new_site, directory):
    with new_site(directory, "amqp", size=1) as lost:
        with closing(Pika(lost)) as amqp:
            for queue, target in [("ping", "pong"), ("pong", "ping")]:
                arguments = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": target}
                amqp.channel().queue_declare(queue, durable=True, arguments=arguments)
        for queue in ("untiered", "redriven"):
            lost.cli.run("queue", "create", queue)
        for topic in ("ping", "pong", "untiered", "redriven", "redriven.dlq"):
            lost.configure(topic, TIERED | LAZY)
        for queue, target in [
            ("ping", "pong"),
            ("pong", "ping"),
            ("untiered", "untiered.dlq"),
            ("redriven", "redriven.dlq"),
        ]:
            if queue != "pong":
                lost.cli.run("queue", "send", queue, queue)
            before = len(lost.cli.consume(target))
            lost.cli.run("queue", "receive", queue, "--then", "reject")
            wait_until(lambda t=target, n=before: len(lost.cli.consume(t)) > n, "the dead letter")
        lost.cli.run("remote", "flush")
        lost.cli.run("queue", "redrive", "redriven", "-y")
        lost.cli.run("remote", "flush", "redriven.dlq")
    with new_site(directory, size=1) as new:
        assert 'does not upload them: "untiered"' in new.cli.run("cluster", "restore", "-y")
        for queue in ("ping", "untiered.dlq", "redriven"):
            assert receive(new, queue) == [queue.removesuffix(".dlq")]


@pytest.mark.slow
def test_an_earlier_deleted_topic_is_restored_with_its_expired_records(site):
    ids = []
    for count in (20, 10):
        site.topic({"retention.ms": "10000"}, name="orders")
        site.fill("orders", count)
        site.cli.run("remote", "flush")
        assert site.cli.query("topic", "list")[0]["remote_bytes"] > 0
        ids.append(site.topic_id("orders"))
        site.cli.run("topic", "delete", "orders", "-y")
    restore = ["topic", "restore", "orders", "--id", ids[0]]
    wait_until(lambda: "at once" in site.cli.run(*restore, "--dry-run"), "the expiry")
    site.cli.run(*restore, "--keep-expired")
    assert "read-only" in site.cli.error("produce", "orders", stdin="new\n")
    assert site.cli.consume("orders") == numbered(20)


@pytest.mark.slow
@pytest.mark.parametrize("partitions", [1, 2])
@pytest.mark.parametrize("is_released", [False, True])
def test_a_queue_does_not_look_empty_during_an_outage(
    new_site, directory, tmp_path, partitions, is_released
):
    """The leader knows that a released record is ready without reading it."""
    with new_site(directory, size=1) as site:
        topic = site.evicted_topic()
        site.cli.run("queue", "create", "work", "--topic", topic)
        site.cli.run("queue", "seek", "work", "--to", 0, "-y")
        if partitions > 1:
            site.cli.run("topic", "add-partitions", topic, "--total", partitions, "-y")
        if is_released:
            site.cli.run("queue", "receive", "work", "--wait", "20s", "--then", "release")
        directory.folder.rename(tmp_path / "away")
        try:
            site.restart(1)
            assert "object store" in site.cli.error("queue", "receive", "work", "--wait", "1s")
        finally:
            (tmp_path / "away").rename(directory.folder)
        assert receive(site, "work")


def test_a_failed_manifest_upload_is_outranked_before_any_deletion(new_site, tmp_path):
    """It could still arrive, and a restore would then take a manifest whose data is gone."""
    failed, newest_at_deletion = [], []
    number = lambda key: int(key.rpartition("/")[2].partition("-")[0])

    def fail_one_manifest(request):
        if request.action == "write" and "/manifests/" in request.key and not failed:
            failed.append(number(request.key))
            return 403, "<Error><Code>AccessDenied</Code></Error>"
        if request.action == "delete" and "/topics/" in request.key and failed:
            manifests = [key for key in store.objects.copy() if "/manifests/" in key]
            newest_at_deletion.append(max(map(number, manifests)))
        return None

    with Gateway(tmp_path) as store, new_site(store, size=1) as site:
        topic = site.topic(LAZY)
        site.fill(topic, 10)
        site.cli.run("remote", "flush", topic)
        site.fill(topic, 10, 10)
        store.rule = fail_one_manifest
        wait_until(lambda: site.cli.succeeds("remote", "flush", topic), "an upload")
        wait_until(lambda: newest_at_deletion, "a sweep")
    assert min(newest_at_deletion) > failed[0]
