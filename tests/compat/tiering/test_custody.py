"""Older disks, another store and a leftover rehearsal never change the backup."""

import shutil
import signal

import pytest
from harness.processes import wait_until
from harness.records import numbered

pytestmark = pytest.mark.tidelog_only


def upload(site, topic, start):
    site.fill(topic, 100, start)
    site.cli.run("remote", "flush")


def snapshot(site, broker, to):
    site.brokers[broker].kill()
    shutil.copytree(site._data_dir(broker), to)
    site.restart(broker)


def roll_back(site, broker, to):
    site.brokers[broker].kill()
    shutil.rmtree(site._data_dir(broker))
    shutil.copytree(to, site._data_dir(broker))
    site.restart(broker)


def objects(store):
    return {path for path in store.folder.rglob("*") if path.is_file() and "#" not in path.name}


def test_older_disks_leave_the_backup_alone_until_they_claim_it(new_site, directory, tmp_path):
    with new_site(directory, size=1) as site:
        topic = site.evicted_topic()
        snapshot(site, 1, tmp_path / "disk")
        upload(site, topic, 500)
        site.brokers[1].kill()
        before = objects(directory)
        roll_back(site, 1, tmp_path / "disk")
        site.cli.run("produce", topic, stdin="other\n")
        assert "does not know" in site.cli.error("remote", "flush")
        assert "does not know" in site.cli.error("remote", "check", "--repair")
        wait_until(lambda: "runbook" in site.warnings(), "the warning")
        assert objects(directory) == before

        site.cli.run("remote", "claim", "-y")
        site.cli.run("remote", "flush")
        assert site.check("--read")["problems"] == []
        records = site.cli.consume(topic)
    with new_site(directory, size=1) as new:
        new.cli.run("cluster", "restore", "-y")
        assert len(records) == 501 and new.cli.consume(topic) == records


@pytest.mark.slow
def test_a_current_clone_and_its_original_both_stop(new_site, directory):
    with new_site(directory, size=1) as site, new_site(directory, size=1) as clone:
        topic = site.evicted_topic()
        site.brokers[1].signal(signal.SIGSTOP)
        roll_back(clone, 1, site._data_dir(1))
        clone.cli.run("remote", "flush")
        site.brokers[1].signal(signal.SIGCONT)
        for side in (site, clone):
            wait_until(lambda side=side: "does not know" in side.warnings(), "the warning")
        clone.brokers[1].kill()
        site.cli.run("remote", "claim", "-y")
        upload(site, topic, 500)
        assert site.cli.consume(topic) == numbered(600)


@pytest.mark.slow
def test_a_lost_single_replica_is_restored_from_the_bucket(new_site, directory):
    with new_site(directory) as site:
        site.cli.run("topic", "create", "orders", "-p", 3, "-r", 1)
        site.configure("orders", {"remote.storage.enable": "true"})
        upload(site, "orders", 0)
        site.brokers[site.rdkafka.leader("orders")].kill()
        site.cli.run("produce", "orders", "-p", 2, stdin="late\n")
        assert "orders/0" in site.cli.error("remote", "flush", "orders")
        site.cli.run("topic", "delete", "orders", "-y")
        site.cli.run("topic", "restore", "orders")
        assert len(site.cli.consume("orders")) == 101


@pytest.mark.slow
def test_a_single_replica_from_a_snapshot_does_not_supersede_its_uploads(
    new_site, directory, tmp_path
):
    with new_site(directory) as site:
        site.cli.run("topic", "create", "orders", "-p", 1, "-r", 1)
        site.configure("orders", {"remote.storage.enable": "true"})
        upload(site, "orders", 0)
        broker = site.rdkafka.leader("orders")
        snapshot(site, broker, tmp_path / "disk")
        upload(site, "orders", 100)
        roll_back(site, broker, tmp_path / "disk")
        assert "partition's log does not know" in site.cli.error("remote", "flush")
        site.cli.run("topic", "delete", "orders", "-y")
        site.cli.run("topic", "restore", "orders")
        assert site.cli.consume("orders") == numbered(200)


@pytest.mark.parametrize(
    "change",
    ["records", *(pytest.param(it, marks=pytest.mark.slow) for it in ("offsets", "topics"))],
)
def test_a_rehearsal_cannot_take_over_a_backup_that_has_changed(new_site, directory, change):
    with new_site(directory, size=1) as old, new_site(directory, size=1) as drill:
        topic = old.topic()
        upload(old, topic, 0)
        drill.cli.run("cluster", "restore", "-y")
        match change:
            case "records":
                old.fill(topic, 1, 100)
            case "offsets":
                old.rdkafka.commit("billing", topic, 17)
            case "topics":
                old.rdkafka.create_topic()
        old.cli.run("remote", "flush")
        for flags in ([], ["--take-over"]):
            assert "has changed since" in drill.cli.error("cluster", "restore", "-y", *flags)
        assert old.check()["problems"] == []


@pytest.mark.slow
def test_the_controller_notices_an_emptied_bucket_and_a_repair_fills_it(new_site, directory):
    with new_site(directory, size=1, settings='remote.check_every = "2s"') as site:
        topic = site.topic({"local.retention.bytes": "-2"})
        upload(site, topic, 0)
        directory.files(site.topic_id(topic), "data")[0].unlink()
        wait_until(lambda: "check of the backup fails" in site.warnings(), "the warning")
        (folder,) = directory.folder.iterdir()
        folder.rename(directory.folder / "elsewhere")
        assert "not this cluster's object store" in " ".join(site.check()["problems"])
        assert site.check("--repair")["complete_to_ms"]
        wait_until(lambda: "tiered storage" not in site.warnings(), "the end of the warnings")


@pytest.mark.slow
def test_a_used_rehearsal_does_not_take_over(new_site, directory):
    with new_site(directory, size=1) as lost:
        for topic in ("deleted", "kept", "trimmed"):
            upload(lost, lost.topic(name=topic), 0)
    with new_site(directory, size=1) as drill:
        restore = ["cluster", "restore", "-y"]
        drill.cli.run(*restore)
        assert "by an earlier command" in drill.cli.run(*restore, "--rewind-groups")
        drill.cli.run("topic", "delete", "deleted", "-y")
        drill.cli.run("topic", "trim", "trimmed", "--before", 60, "-y")
        assert "here: deleted, trimmed" in drill.cli.error(*restore, "--take-over")
