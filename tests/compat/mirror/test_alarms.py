"""An alarm means that a switch would lack something, and a switch reports what it lacks."""

import time

import pytest
from harness.processes import wait_until

from .peers import EVERYTHING, assert_stays

pytestmark = pytest.mark.tidelog_only


@pytest.fixture(autouse=True)
def orders(east, west):
    east.run("topic create orders -p 1")
    east.produce("orders", "a")


def test_a_topic_that_both_sites_have_created_is_an_alarm_once_it_has_records(east, west):
    west.follow()
    for site in (west, east):
        site.run("topic create refunds -p 1")
    # Until the source's topic has a leader, the mirror cannot tell that it is empty.
    wait_until(lambda: "refunds" in west.sync().stderr and not west.alarms(), "a mere difference")
    east.produce("refunds", "r")
    west.sync()
    assert "topic:refunds" in west.alarms()[0] and "tidelog_mirror_problems" in west.alarms()
    assert "--accept topic:refunds" in west.error("mirror failover east --all")

    west.run("mirror accept east topic:refunds")
    wait_until(lambda: not west.alarms(), "the end of the alarm")
    assert west.fail_over()["report"]["topics_left_behind"] == ["refunds"]


def test_a_user_that_a_file_has_created_without_a_password_is_an_alarm(east, west, tmp_path):
    file = tmp_path / "users.toml"
    file.write_text('[[user]]\nname = "app"\n')
    for site in (west, east):
        site.run(f"apply -f {file} --non-destructive")
    west.follow()
    assert west.alarms() == []
    east.admin.call("Security", "SetPassword", name="app", password="a long password")
    west.sync()
    assert "user:app" in west.alarms()[0]
    west.run("user delete app")
    west.sync()
    assert west.alarms() == [] and west.accepts("app", "a long password")


def test_a_deleted_topic_is_a_notice_and_a_recreated_one_is_an_alarm(east, west):
    east.run("topic create gone again -p 1")
    east.produce("gone", "g")
    west.follow()
    east.run("topic delete gone again")
    is_stopped = lambda topic: topic["state"] == "stopped"
    wait_until(lambda: sum(map(is_stopped, west.status()["topics"])) == 2, "the stops")
    assert west.sync().returncode == 0
    assert west.alarms() == []

    east.run("topic create again -p 1")
    assert "--accept topic:again" in west.error("mirror promote east --all")
    assert "topic:again" in west.alarms()[0]
    west.run("topic delete again")
    done = west.promote()
    assert (done["report"]["losses"], west.consume("gone")) == ([], ["g"])
    assert "topic gone was deleted at the source" in str(done["warnings"])


def test_the_expiry_of_a_queue_is_followed(east, west):
    channel = east.admin.connect()
    channel.queue_declare("replies", durable=True, arguments={"x-expires": 1_000})
    consumer = channel.basic_consume("replies", print)
    west.follow()
    assert "replies" in west.queues()
    channel.basic_cancel(consumer)
    wait_until(lambda: "replies" not in east.queues(), "the expiry")
    west.sync()
    assert ("replies" in west.names("topic"), west.alarms()) == (False, [])


def test_excluded_topics_and_the_other_sites_copies_are_no_alarm(east, west):
    east.run("topic create scratch -p 1")
    west.run("topic create refunds scratch -p 1")
    for site, topic in [(east, "scratch"), (west, "scratch"), (west, "refunds")]:
        site.produce(topic, "x")
    for site in (west, east):
        site.follow("--topics '.*' --exclude 'scr.*' --schemas")
    ids = [site.register(f"{site.name}-value", site.name) for site in (east, west)]
    for site in (west, east):
        assert (site.sync().returncode, site.alarms()) == (0, [])
        assert [site.field(number) for number in ids] == ["east", "west"]


def test_an_unfinished_promotion_is_an_alarm_and_the_source_names_it(east, west):
    west.follow()
    producer = east.transact("orders", "open")
    assert "transaction" in west.error("mirror promote east --all --wait 1s")
    west.sync()
    assert any("has not finished" in alarm for alarm in west.alarms())
    refusal = east.admin.run("produce orders", "late\n", check=False).stderr
    assert "has moved to cluster" in refusal and "--writable" not in refusal
    producer.commit_transaction()
    west.promote()
    west.produce("orders", "b")
    assert (west.alarms(), west.consume("orders")) == ([], ["a", "open", "b"])


@pytest.mark.parametrize("command", ["promote", "failover"])
def test_a_read_only_topic_stays_so_and_keeps_its_records(east, west, command):
    east.run("topic mode orders --read-only", "topic config orders --set retention.ms=1")
    west.follow()
    west.run(f"mirror {command} east --all")
    assert "read-only" in west.admin.run("produce orders", "b\n", check=False).stderr
    assert_stays(lambda: west.consume("orders"), ["a"], 1)


@pytest.mark.parametrize("restarts", [False, True])
def test_a_failover_states_a_time_before_its_first_lost_record(east, west, restarts):
    began_ms = time.time() * 1000
    west.follow(EVERYTHING)
    west.kill() if restarts else west.run("mirror pause east")
    east.produce("orders", "b")
    acked_ms = time.time() * 1000
    if restarts:
        east.kill()
        west.recover()
    report = west.fail_over()["report"]
    assert west.consume("orders") == ["a"]
    assert began_ms - 35_000 < report["complete_to_ms"] < acked_ms
    west.restart()
    assert west.status()["reports"] == [report]
    assert "complete to 2" in west.run("mirror status east")
