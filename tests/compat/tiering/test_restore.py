"""A cluster loses all its disks, and another is restored from its bucket."""

import time
from contextlib import closing
from dataclasses import replace

import pytest
from confluent_kafka import KafkaError
from harness.processes import wait_until
from harness.rdkafka import Rdkafka, raises
from harness.records import numbered
from harness.tails import CLIENTS, Tail
from registry.clients import ID, NOTE, avro, connect

from .sites import GAP, TIERED, Load, SecuredTiered
from .stores import Directory, Seaweed

pytestmark = pytest.mark.tidelog_only

# The promise: a restore loses at most the upload interval and this.
SLACK_S = 30


@pytest.mark.slow
def test_everything_works_after_all_disks_are_lost_under_load(new_store, new_site, report):
    with new_store(Seaweed) as store:
        with new_site(store, "registry", kind=SecuredTiered) as lost:
            logins = [lost.new_login(it) for it in ("SCRAM-SHA-256", "PLAIN token")]
            for login in logins:
                lost.allow(login.principal, "orders", "billing")
            lost.topic(
                {"segment.bytes": "1000000", "remote.upload.interval.ms": "2000"},
                name="orders",
                partitions=3,
            )
            lost.topic({"key.versions": "true", "deletion.protection": "true"}, name="seats")
            lost.cli.run("key", "append", "seats", "a1", "free", "held", "--expect", 0)
            with connect(lost, login=lost.admin) as registry:
                schema = registry.register_schema("events-value", avro(ID))
            lost.cli.run("queue", "create", "jobs")
            lost.cli.run("queue", "send", "jobs", "late", "--delay", "1h")
            lost.cli.run("queue", "send", "jobs", "done", "rejected", "ready")
            lost.cli.run("queue", "receive", "jobs")
            lost.cli.run("queue", "receive", "jobs", "--then", "reject")
            for topic in ("jobs", "jobs.dlq"):
                lost.configure(topic, TIERED)
            with Load(lost, "orders") as load:
                wait_until(lambda: (0, 20) in load.acked, "records")
                lost.rdkafka.commit("billing", "orders", 17)
                time.sleep(SLACK_S + 10)
                ended = time.monotonic()
                for broker in lost.brokers.values():
                    broker.kill()

        with new_site(store, "registry", kind=SecuredTiered) as site:
            site.cli.run("cluster", "restore", "--from", store.url, "--take-over", "-y")
            restored = {at: record.value for at, (record, _) in site.records("orders").items()}
            assert all(restored.get(at, value) == value for at, (value, _) in load.acked.items())
            oldest_lost = min(
                (acked for at, (_, acked) in load.acked.items() if at not in restored),
                default=ended,
            )
            report(
                f"restored {len(restored)} of {len(load.acked)}, all but the last {ended - oldest_lost:.1f} s"
            )
            assert ended - oldest_lost < 2 + SLACK_S

            for login in logins:
                with closing(
                    Rdkafka(site.bootstrap, replace(login, tls=site.client).rdkafka())
                ) as shop:
                    assert shop.committed("billing", "orders") == {0: 17}
                    assert shop.produce("orders", numbered(1))[0].offset() > GAP
                    with raises(KafkaError.TOPIC_AUTHORIZATION_FAILED):
                        shop.produce("seats", numbered(1))
            with connect(site, login=site.admin) as registry:
                assert registry.get_latest_version("events-value").schema_id == schema
                assert registry.register_schema("events-value", avro(ID, NOTE)) > schema + 1000
            assert "is protected" in site.cli.error("topic", "delete", "seats", "-y")
            site.cli.run("key", "append", "seats", "a1", "sold", "--expect", 2)
            assert (
                site.cli.run("key", "history", "seats", "a1", "-f", "%n %v,")
                == "1 free,2 held,3 sold,"
            )
            site.cli.run("queue", "send", "jobs", "new")
            receive = lambda queue: site.cli.run(
                "queue", "receive", queue, "-n", 9, "--wait", "5s"
            ).split()
            assert (receive("jobs"), receive("jobs.dlq")) == (["ready", "new"], ["rejected"])
            assert site.cli.query("queue", "describe", "jobs")["partitions"][0]["delayed"] == 1


@pytest.fixture(scope="module")
def rehearsal(new_store, new_site):
    """A running cluster, and one that was restored from it without the last 100 records."""
    with new_store(Directory) as store, new_site(store, size=1) as old, new_site(store) as new:
        assert "no backup" in new.cli.error("cluster", "restore", "-y")
        topic = old.evicted_topic()
        old.configure(topic, {"remote.upload.interval.ms": 3_600_000, "segment.bytes": 1 << 20})
        old.restart(1)
        old.fill(topic, 100, 500)
        old.rdkafka.commit("behind", topic, 17)
        old.rdkafka.commit("ahead", topic, 600)
        old.fill(old.rdkafka.create_topic(name="untiered"), 1)
        is_complete = lambda it: it and len(it["topics"]) == 2 and "groups: 2" in it["summary"]
        wait_until(lambda: is_complete(new.preview()), "the backup")
        assert "comes back empty" in new.cli.run("cluster", "restore", "--dry-run")
        assert new.cli.query("topic", "list") == []

        # A rewind would leave no offset beyond the restored records.
        restore = ["cluster", "restore", "-y", "--rewind-groups=false"]
        new.cli.succeeds(*restore, "--wait", "1ms")
        new.restart(*new.ids)
        new.cli.run(*restore)
        first = new.rdkafka.produce(topic, numbered(1))[0].offset()
        yield old, new, topic, first


def test_offsets_are_not_reused_and_no_group_skips_a_record(rehearsal):
    _, new, topic, first = rehearsal
    assert first >= GAP + 500
    assert new.rdkafka.committed("behind", topic) == {0: 17}
    assert new.rdkafka.committed("ahead", topic) == {0: first}
    assert new.cli.consume("untiered") == []


@pytest.mark.parametrize("client", CLIENTS)
def test_every_client_reads_across_the_gap(rehearsal, installed, group, client):
    _, new, topic, first = rehearsal
    new.rdkafka.commit(group, topic, 17)
    with Tail(installed, client, new, topic, group) as tail:
        tail.expect([*range(17, 500), first])


def test_a_cluster_with_topics_or_another_store_refuses(rehearsal):
    old, new, _, _ = rehearsal
    assert "empty" in old.cli.error("cluster", "restore", "-y")
    assert "remote.url" in new.cli.error("cluster", "restore", "--from", "s3://other", "-y")


def test_only_a_take_over_deletes_the_old_objects_and_it_stops_the_old_cluster(new_site, directory):
    with new_site(directory, size=1) as old, new_site(directory, size=1) as new:
        topic = old.evicted_topic()
        first = directory.files(old.topic_id(topic), "data")[0]
        wait_until(lambda: new.preview(), "the backup")
        new.cli.run("cluster", "restore", "-y")
        new.cli.run("topic", "trim", topic, "--before", 200, "-y")
        new.cli.run("remote", "flush")
        wait_until(lambda: new.check()["unreferenced"] == 0, "garbage collection")
        assert old.cli.consume(topic) == numbered(500)

        new.cli.run("cluster", "restore", "--take-over", "--accept-loss", "-y")
        wait_until(lambda: not first.exists(), "the deletion")
        old.cli.run("topic", "trim", topic, "--before", "end", "-y")
        old.wait_for(topic, lambda it: it["problem"])
        assert new.cli.consume(topic) == numbered(300, 200)
