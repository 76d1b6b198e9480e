"""A copy has every record that its source's cleanup policy keeps."""

import pytest
from harness.processes import wait_until

from .peers import assert_stays

pytestmark = pytest.mark.tidelog_only

COMPACT = "-c cleanup.policy=compact -c segment.ms=100 -c max.compaction.lag.ms=500"


def test_a_copy_does_not_apply_an_outdated_policy_to_new_records(east, west):
    east.run(f"topic create compacted -p 1 {COMPACT}")
    east.run("topic create expiring -p 1 -c retention.ms=1000")
    west.follow("--topics '.*' --own-retention")
    east.run("topic config compacted --set cleanup.policy=delete")
    east.run("topic config expiring --set retention.ms=-1")
    for topic in ("compacted", "expiring"):
        east.produce(topic, "abc", "-k same")
        west.catch_up(topic)
    read = lambda: west.consume("compacted") + west.consume("expiring")
    assert_stays(read, list("abcabc"))


def test_a_topic_that_starts_with_two_underscores_is_copied(east, west):
    east.run("topic create orders __heartbeat -p 1")
    east.produce("__heartbeat", "a")
    west.follow()
    assert {topic["name"] for topic in west.fail_over()["topics"]} == {"orders", "__heartbeat"}
    assert west.consume("__heartbeat") == ["a"]


@pytest.mark.slow
def test_a_copy_compacts_and_expires_records_under_an_unchanged_policy(east, west):
    east.run(f"topic create compacted -p 1 {COMPACT}", "topic create expiring -p 1")
    west.follow("--topics '.*' --own-retention")
    for topic in ("compacted", "expiring"):
        east.produce(topic, "abc", "-k same")
        west.catch_up(topic)
    west.run("topic config expiring --set retention.ms=1000")
    wait_until(lambda: west.consume("compacted") == ["c"], "compaction")
    wait_until(lambda: west.consume("expiring") == [], "retention")
    partitions = west.query("mirror verify east")
    assert [found["uncompared"] for found in partitions if found["topic"] == "expiring"] == [3]


def test_a_copy_keeps_everything_if_it_may_not_read_the_policy(east, west):
    east.run("topic create orders -p 1")
    east.produce("orders", "ab")
    reader = east.new_user("--consume orders", "--operation describe --cluster")
    west.set_source(east, f'mechanism = "PLAIN", username = "token", password = "{reader.token}"')
    west.follow("--topics orders")
    assert "DescribeConfigs" in str(west.status()["notes"])
    west.fail_over()
    assert west.config("orders", "retention.ms") == "-1"
    assert west.consume("orders") == ["a", "b"]


@pytest.mark.slow
def test_the_first_copy_of_an_idle_topic_may_outlast_its_tombstones(east, west):
    west.reconfigure('mirror.rate_max = "4MiB"')
    east.run(f"topic create state -p 1 {COMPACT} -c delete.retention.ms=100")
    east.produce("state", (f"{number // 2}:{'v' * 10_000}" for number in range(2_400)), "-K :")
    count = lambda site: len(site.run("consume state --until end -f ."))
    wait_until(lambda: count(east) == 1_200, "compaction")
    west.run("mirror create east --topics state")
    wait_until(lambda: west.status()["topics"], "the copy")
    west.promote()
    assert count(west) == 1_200


def test_a_missed_tombstone_needs_consent_and_remains_a_difference(east, west):
    east.run(f"topic create state -p 1 {COMPACT} -c delete.retention.ms=100")
    east.produce("state", ["deleted:a", "kept:b"], "-K :")
    west.follow()
    west.run("mirror pause east")
    east.run("produce state -k deleted --tombstone")

    def is_tombstone_gone():
        east.produce("state", "c", "-k last")
        return "deleted" not in east.run("consume state --until end -f %k")

    wait_until(is_tombstone_gone, "compaction")
    west.run("mirror resume east")
    wait_until(lambda: west.status()["topics"][0]["state"] == "stopped", "the stop")
    assert "tombstones:state" in west.error("mirror verify east")
    west.run("mirror accept east tombstones:state", "mirror resume east")
    west.catch_up("state")
    assert "offset 0" in west.error("mirror verify east")
