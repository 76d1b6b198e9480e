"""A restore reports what it lacks, and accepted damage becomes a gap."""

import json
import time

import pytest
from harness.processes import run, wait_until
from harness.records import numbered

from .gateway import Gateway
from .test_damage import damage
from .test_losses import LAZY

pytestmark = pytest.mark.tidelog_only

# More than two pages' worth, so that the manifest has a page.
PAGED_OBJECTS = 260


def test_a_restore_names_the_groups_that_are_ahead_and_rewinds_them_later(new_site, directory):
    with new_site(directory, size=1) as lost:
        config = lost.folder / "broker1.toml"
        config.write_text(config.read_text().replace('delete_after = "2s"', 'delete_after = "1h"'))
        lost.restart(1)
        source, sink, untiered = lost.topic(), lost.topic(LAZY), lost.rdkafka.create_topic()
        lost.fill(source, 100)
        for group in ("job", "idle", "started"):
            lost.rdkafka.commit(group, source, 10)
        lost.cli.run("remote", "flush")
        lost.fill(sink, 1)
        written_ms = time.time() * 1000
        for group in ("job", "started"):
            lost.rdkafka.commit(group, source, 60)
        assert lost.check()["complete_to_ms"] <= written_ms
    with new_site(directory, size=1) as new:
        restore = ["cluster", "restore", "--take-over", "-y"]
        report = new.cli.query(*restore, "--rewind-groups=false")["report"]
        assert (report["groups_ahead"], report["losses"]) == (["job", "started"], [])
        assert report["topics_left_behind"] == [untiered]
        new.restart(1)
        assert new.cli.query("remote", "status")["reports"] == [report]

        new.fill(source, 1)
        end = new.status(source)["local"]["end"]
        new.rdkafka.commit("started", source, end)
        error = new.cli.error(*restore)
        assert "started, because it has read further" in error
        offsets = [new.rdkafka.committed(group, source)[0] for group in ("job", "idle", "started")]
        assert offsets == [10, 10, end]
        (report,) = new.cli.query("remote", "status")["reports"]
        assert (report["groups_ahead"], report["groups_rewound"]) == (["started"], ["job"])


@pytest.mark.parametrize("how", ["missing", "flipped"])
def test_a_repair_turns_accepted_damage_into_a_gap(site, how):
    topic = site.evicted_topic()
    before, file = site.store.files(site.topic_id(topic), "data")[:2]
    start, end = (int(each.name.split("-")[0]) for each in (before, file))
    damage(file, how)
    report = site.check(topic, "--read", "--repair", "--accept-loss", "-y")
    assert (report["problems"], report["repaired"]) == ([], [])
    assert f"offsets {start} to {end - 1}" in report["lost"][0]
    # A replica may fail once with its old manifest.
    wait_until(lambda: site.cli.succeeds("consume", topic, "--until", "end"), "a read")
    assert site.offsets(topic) == [*range(start), *range(end, 500)]


@pytest.mark.parametrize("finder", [["remote", "check", "--read"], ["consume", "--until", "end"]])
def test_known_corruption_is_an_alarm_until_a_plain_repair_ends_it(new_site, directory, finder):
    with new_site(directory, size=1) as site:
        topic = site.evicted_topic()
        file = site.store.files(site.topic_id(topic), "data")[1]
        damage(file, "flipped")
        assert not site.cli.succeeds(*finder, topic)
        health = lambda: run([*site.cli.command, "cluster", "health"], check=False)
        assert file.name in str(health())
        assert not site.cli.succeeds("remote", "check")
        assert site.check("--repair", "--accept-loss", "-y")["lost"]
        assert file.name not in str(health())


def test_a_restore_reports_the_damage_that_only_its_download_shows(new_site, directory):
    with new_site(directory, size=1) as lost:
        topic = lost.topic(LAZY | {"cleanup.policy": "compact"})
        for start in (0, 1):
            lost.fill(topic, 1, start)
            lost.cli.run("remote", "flush")
        file = lost.store.files(lost.topic_id(topic), "data")[0]
    data = bytearray(file.read_bytes())
    data[40] ^= 1
    file.write_bytes(data)
    with new_site(directory, size=1) as new:
        done = run([*new.cli.command, "cluster", "restore", "-y", "-o", "json"], check=False)
        (loss,) = json.loads(done.stdout)["item"]["report"]["losses"]
        assert done.returncode == 10 and file.name in loss
        assert new.check("--read", "--repair", "--accept-loss", "-y")["lost"]
        wait_until(lambda: new.cli.succeeds("consume", topic, "--until", "end"), "a read")
        assert new.cli.consume(topic) == numbered(1, 1)


@pytest.mark.slow
def test_a_lost_page_costs_only_the_records_that_are_lost_too(new_site, directory):
    with new_site(directory, size=1) as lost:
        topic = lost.topic(LAZY)
        for start in range(PAGED_OBJECTS):
            lost.cli.run("produce", topic, stdin=f"{start}\n")
            lost.cli.run("remote", "flush", topic)
        lost.cli.run("remote", "flush")
        files = [lost.store.files(lost.topic_id(topic), kind) for kind in ("pages", "data")]
    for file in (*files[0], files[1][200]):
        file.unlink()
    with new_site(directory, size=1) as new:
        report = new.cli.query("cluster", "restore", "--accept-loss", "-y")["report"]
        assert "offsets 200 to 200 are lost" in str(report["losses"])
        assert new.offsets(topic) == [offset for offset in range(PAGED_OBJECTS) if offset != 200]


def test_a_rehearsal_only_reads_the_production_store(new_site, tmp_path):
    with Gateway(tmp_path) as store:
        with new_site(store, size=1) as production:
            topic = production.evicted_topic()
            production.cli.run("remote", "flush")
        objects, production_url = dict(store.objects), store.url
        store.url = store.url.replace("prod", "rehearsal")
        store.requests.clear()
        with new_site(store, size=1, settings=f'remote.rehearsal_url = "{production_url}"') as new:
            assert "cannot take over" in new.cli.error("cluster", "restore", "--take-over", "-y")
            new.cli.run("cluster", "restore", "--from", production_url, "-y")
            assert new.cli.consume(topic) == numbered(500)
            assert new.check("--read")["problems"] == []
        changes = [request for request in store.requests if request.command in ("PUT", "DELETE")]
        assert {request.key.partition("/")[0] for request in changes} == {"rehearsal"}
        assert objects.items() <= store.objects.items()
