"""No replica deletes the last good copy of a record, and damage is repaired from any copy."""

import pytest
from harness.processes import run, wait_until
from harness.records import numbered

from .sites import DOWNLOADED, FIRST_SEGMENT
from .test_damage import damage

pytestmark = pytest.mark.tidelog_only

KEPT = {"local.retention.bytes": "-2", "remote.upload.interval.ms": "3600000"}
EVICTED = {"local.retention.bytes": 1}


def uploaded_topic(site, config=None):
    """A topic with `numbered(500)`, which all replicas and the store have. Broker 1 leads it."""
    topic = site.topic(KEPT | (config or {}))
    if len(site.ids) > 1:
        site.cli.run("partition", "move", f"{topic}/0:1,2,3", "--wait", "1m", "-y")
        wait_until(lambda: site.rdkafka.leader(topic) == 1, "the leader")
    site.fill(topic)
    site.cli.run("remote", "flush", topic)
    return topic


def first_object(site, topic):
    return site.store.files(site.topic_id(topic), "data")[0]


def wait_for_eviction_on(site, topic, brokers):
    has_start = lambda broker: site.file_sizes(topic, broker, FIRST_SEGMENT)
    wait_until(lambda: not any(map(has_start, brokers)), "the eviction")


def wait_until_intact(site, topic, count=500):
    wait_until(lambda: site.cli.succeeds("remote", "check", topic, "--read"), "the repair")
    # A replica may fail once with its old manifest.
    wait_until(lambda: site.cli.succeeds("consume", topic, "--until", "end"), "a read")
    assert site.cli.consume(topic) == numbered(count)


@pytest.mark.parametrize(
    ("kind", "how"),
    [
        *(("data", how) for how in ("missing", "truncated", "flipped", "footer")),
        *(("manifests", how) for how in ("missing", "truncated", "flipped")),
    ],
)
def test_damage_is_repaired_before_the_eviction(site, kind, how):
    topic = uploaded_topic(site)
    damage(site.store.files(site.topic_id(topic), kind)[0 if kind == "data" else -1], how)
    site.configure(topic, EVICTED)
    wait_for_eviction_on(site, topic, site.ids)
    assert site.check(topic, "--read")["problems"] == []
    assert site.cli.consume(topic) == numbered(500)


def test_a_move_repairs_the_damage_before_it_evicts(site):
    topic = uploaded_topic(site)
    damage(first_object(site, topic), "flipped")
    site.cli.run("partition", "move", f"{topic}/0:1,2,3", "--evict", "-y")
    wait_for_eviction_on(site, topic, [1])
    assert site.check(topic, "--read")["problems"] == []


def test_the_leader_verifies_the_objects_for_its_followers(new_site, directory):
    with new_site(directory) as site:
        topic = uploaded_topic(site)
        size = site.status(topic)["remote_bytes"]
        site.configure(topic, EVICTED)
        wait_for_eviction_on(site, topic, site.ids)
        assert site.metric(DOWNLOADED, 2, 3) < size / 4 < site.metric(DOWNLOADED, 1)


@pytest.mark.parametrize("finder", ["check", "reader", "eviction"])
def test_a_follower_supplies_the_records_that_the_leader_has_evicted(site, finder):
    topic = uploaded_topic(site)
    site.cli.run("partition", "move", f"{topic}/0:1,2,3", "--evict", "-y")
    wait_for_eviction_on(site, topic, [1])
    damage(first_object(site, topic), "flipped")
    match finder:
        case "check":
            assert site.check(topic, "--read", "--repair")["repaired"]
        case "reader":
            assert not site.cli.succeeds("consume", topic, "--until", "end")
            wait_until(lambda: site.cli.succeeds("consume", topic, "--until", "end"), "the repair")
        case "eviction":
            site.configure(topic, EVICTED)
            wait_for_eviction_on(site, topic, site.ids)
    wait_until_intact(site, topic)


def test_a_follower_that_was_down_gives_its_copy_before_it_gets_a_snapshot(new_site, directory):
    with new_site(directory) as site:
        topic = uploaded_topic(site)
        wait_until(lambda: len(site.file_sizes(topic, 3, ".log")) > 2, "the follower's segments")
        site.brokers[3].stop()
        site.fill(topic, 500, 500)
        site.configure(topic, EVICTED)
        site.wait_for(topic, lambda it: it["local"]["start"] > 700)
        wait_for_eviction_on(site, topic, [1, 2])
        damage(first_object(site, topic), "flipped")
        assert site.check(topic, "--read", "--repair")["problems"]
        error = site.cli.error("remote", "check", topic, "--repair", "--accept-loss", "-y")
        assert "broker 3 may still have" in error

        site.start(3)
        wait_until_intact(site, topic, 1000)
        wait_for_eviction_on(site, topic, [3])
        site.wait_until_healthy()


def test_a_compacted_topic_gets_a_new_backup_once_its_damage_is_known(site):
    topic = uploaded_topic(site, {"cleanup.policy": "compact"})
    file = first_object(site, topic)
    damage(file, "flipped")
    assert file.name in site.check(topic, "--read")["problems"][0]
    wait_until(lambda: not file.exists(), "the replacement")
    wait_until_intact(site, topic)


def test_known_damage_outlasts_restarts_and_leaders_until_the_object_is_back(new_site, directory):
    with new_site(directory) as site:
        topic = site.evicted_topic()
        file = first_object(site, topic)
        intact = file.read_bytes()
        damage(file, "flipped")
        assert site.check(topic)["problems"] == []
        assert site.check(topic, "--read")["problems"]
        for broker in site.ids:
            site.brokers[broker].kill()
        for broker in site.ids:
            site.start(broker)
        wait_until(lambda: site.cli.succeeds("remote", "flush", topic), "a leader")
        health = lambda: run([*site.cli.command, "cluster", "health"], check=False)
        for leader, replicas in [(1, "1,2,3"), (2, "2,3,1")]:
            site.cli.run("partition", "move", f"{topic}/0:{replicas}", "--wait", "1m", "-y")
            wait_until(lambda new=leader: site.rdkafka.leader(topic) == new, "the leader")
            wait_until(lambda: file.name in str(health()), "the alarm")
            assert file.name in site.check(topic)["problems"][0]

        file.write_bytes(intact)
        assert site.check(topic)["problems"] == []
        wait_until(lambda: file.name not in site.warnings(), "the end of the alarm")
