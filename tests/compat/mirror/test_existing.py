"""A mirror continues the topics that match its source, and fetches none of their records again."""

import pytest
from harness.processes import wait_until
from harness.records import Record

from .peers import EVERYTHING, Peer

pytestmark = pytest.mark.tidelog_only

FETCHED = "tidelog_mirror_fetched_bytes_total"
RECORDS = 4_000
RECORD_BYTES = 1_000
# The checks of the last records read a few batches.
CHECK_BYTES_MAX = RECORDS * RECORD_BYTES // 10
CREATE = f"mirror create east {EVERYTHING}"
COMPACT = "-c cleanup.policy=compact"


def fill(site, topic):
    records = [Record(0, 0, b"%d" % n, b"%0*d" % (RECORD_BYTES, n)) for n in range(RECORDS)]
    site.rdkafka.produce(topic, records, batch_num_messages=10)


def results(done):
    return {topic["name"]: topic["result"] for topic in done["existing"]}


def assert_follows_cheaply(standby, before, *topics):
    for topic in topics:
        standby.source.produce(topic, ["new"], "-k new")
        standby.catch_up(topic)
    assert standby.metric(FETCHED) - before < CHECK_BYTES_MAX * len(topics)
    for topic in topics:
        assert standby.records(topic) == standby.source.records(topic)


@pytest.fixture
def filled(east, west):
    east.run("topic create orders -p 1", f"topic create accounts -p 1 {COMPACT}")
    for topic in ("orders", "accounts"):
        fill(east, topic)
    east.commit("billing", "orders", 7)
    west.follow()


def test_a_recreated_mirror_continues_its_copies(east, west, filled):
    west.run("mirror delete east")
    east.produce("orders", ["meanwhile"])
    before = west.metric(FETCHED)
    assert results(west.query(CREATE)) == {"accounts": "follows", "orders": "follows"}
    assert_follows_cheaply(west, before, "orders", "accounts")
    assert (west.sync().returncode, west.alarms()) == (0, [])


def test_a_failover_test_is_undone(east, west, filled):
    west.run("mirror failover east --all")
    west.produce("accounts", ["test"], "-k 0")
    west.commit("billing", "orders", 99)
    east.produce("orders", ["meanwhile"])
    assert "--recopy" in west.error(f"{CREATE} --replace")
    before = west.metric(FETCHED)
    assert set(results(west.query(f"{CREATE} --replace --recopy")).values()) == {"recopied"}
    assert_follows_cheaply(west, before, "orders", "accounts")
    assert (west.sync().returncode, west.alarms()) == (0, [])
    assert (west.consume("accounts.diverged"), west.committed("billing", "orders")) == (["test"], 7)
    replicas = lambda: [path for path in west.data_dir.glob("*-0") if path.stat().st_nlink]
    wait_until(lambda: west.sync() and sum(map(is_large, replicas())) == 2, "the old topics to go")


def is_large(folder):
    return sum(file.stat().st_size for file in folder.glob("*.log")) > RECORDS * RECORD_BYTES


def test_a_rejoin_keeps_the_shared_records_of_a_diverged_compacted_topic(east, west, filled):
    west.run("mirror pause east")
    east.produce("accounts", ["lost"], "-k 0")
    west.fail_over()
    east.recover()
    east.rejoin("--recopy")
    assert_follows_cheaply(east, 0, "accounts")
    assert east.consume("accounts.diverged") == ["lost"]


def test_a_restored_source_is_followed(peer_binary, tmp_path):
    def peer(name):
        site = Peer(tmp_path / name / name.rstrip("2"), peer_binary)
        site.settings += f'remote.url = "file://{tmp_path}/store"\n' * name.startswith("east")
        return site

    for name in ("east", "east2", "west", "store"):
        (tmp_path / name).mkdir()
    with peer("east") as east, peer("west") as west, peer("east2") as restored:
        west.set_source(east)
        east.run("topic defaults --set remote.storage.enable=true")
        east.run("topic create orders whole -p 1", f"topic create accounts -p 1 {COMPACT}")
        for topic in ("orders", "whole", "accounts"):
            fill(east, topic)
        east.run("remote flush")
        for topic in ("orders", "accounts"):
            east.produce(topic, ["unsaved"], "-k 0")
        west.follow()
        east.kill()
        restored.run("cluster restore --take-over")
        west.set_source(restored)
        wait_until(lambda: "and --replace" in str(west.status()), "the advice")
        before = west.metric(FETCHED)
        done = west.query(f"{CREATE} --replace --recopy")
        assert results(done) == {"accounts": "recopied", "orders": "follows", "whole": "follows"}
        assert_follows_cheaply(west, before, "whole", "accounts")
        restored.produce("orders", ["new"])
        west.catch_up("orders")
        assert west.consume("orders", f"--from {RECORDS}") == ["unsaved", "new"]
        assert west.consume("accounts.diverged") == ["unsaved"]
        assert (west.sync().returncode, west.alarms()) == (0, [])


def test_a_topic_with_other_records_is_not_continued_and_a_writable_one_is_not_touched(east, west):
    for site in (east, west):
        site.run("topic create orders own -p 1")
        site.produce("orders", [site.name])
        site.produce("own", [site.name])
    west.run("topic mode orders --read-only")
    assert "another history" in west.error(CREATE)
    assert west.query("mirror list") == []
    assert results(west.query(f"{CREATE} --recopy")) == {"orders": "recopied"}
    west.catch_up("orders")
    read = [west.consume(topic) for topic in ("orders", "orders.diverged", "own")]
    assert read == [["east"], ["west"], ["west"]]


def test_a_quick_verification_reads_only_the_last_records(west, filled):
    before = west.metric(FETCHED)
    assert "the last 2000 records" in west.run("mirror verify east --quick")
    assert west.metric(FETCHED) - before < RECORDS * RECORD_BYTES


def test_new_settings_name_what_they_drop_and_keep_an_old_copy(east, west):
    east.run("topic create again pay -p 1")
    east.produce("again", "abc")
    west.follow()
    east.run("topic delete again", "topic create again -p 1")
    east.produce("again", "x")
    done = west.query("mirror create east --topics '.*' --exclude pay --replace")
    for note in ("had --users", "pay no longer matches", "old copy of topic again"):
        assert note in str(done["notes"])
    west.fail_over("--accept topic:again")
    assert "report of `mirror failover`" in west.run("mirror status east")
    west.produce("again", "d")
    assert west.consume("again") == list("abcd")
