"""Leaders that die during uploads, and a store that is down."""

import time

import pytest
from harness.processes import TIMEOUT_S, wait_until
from harness.tails import Tail

from .sites import Load
from .stores import Seaweed

pytestmark = pytest.mark.tidelog_only


@pytest.fixture(scope="module")
def site(new_store, new_site):
    with new_store(Seaweed) as store, new_site(store) as started:
        yield started


@pytest.mark.parametrize("kills", [2, pytest.param(50, marks=pytest.mark.slow)])
def test_killed_leaders_leave_no_damage_and_no_garbage(site, kills):
    topic = site.topic({"remote.upload.interval.ms": "100"})
    # With slow responses, the next upload is due when one ends, so every kill interrupts one.
    site.store.relay.delay_s = 0.2
    with Load(site, topic) as load:
        for _ in range(kills):
            uploaded = site.wait_for(topic, bool)["remote"]["end"]
            site.wait_for(topic, lambda it, uploaded=uploaded: it["remote"]["end"] > uploaded)
            site.restart(wait_until(lambda: max(site.rdkafka.leader(topic), 0), "a leader"))
    site.store.relay.delay_s = 0
    values = load.finish()
    objects = site.wait_for_eviction(topic)["objects"]
    assert [it.value for it in site.cli.consume(topic)] == values

    wait_until(lambda: site.check(topic)["unreferenced"] == 0, "garbage collection")
    report = site.check(topic, "--read")
    assert report["problems"] == report["orphaned"] == []
    listed = lambda kind: len(site.store.names(f"{site.topic_id(topic)}/0/{kind}/"))
    wait_until(lambda: (listed("data"), listed("manifests")) == (objects, 1), "a clean bucket")


@pytest.mark.slow
def test_an_outage_of_five_minutes_fails_no_write_and_resets_no_consumer(site, installed):
    topic = site.evicted_topic()
    for group, offset in [("librdkafka", 0), ("tidelog", 0), ("current", 500)]:
        site.rdkafka.commit(group, topic, offset)
    site.store.relay.is_open.clear()
    end = time.monotonic() + 300
    with (
        Tail(installed, "librdkafka", site, topic, "librdkafka") as kafka,
        Tail(installed, "tidelog", site, topic, "tidelog") as grpc,
        Tail(installed, "librdkafka", site, topic, "current") as current,
    ):
        with Load(site, topic) as load:
            site.wait_for_problem(topic, "object store")
            site.restart(site.rdkafka.leader(topic))
            time.sleep(max(0, end - time.monotonic()))
        total = 500 + len(load.finish())
        current.expect(list(range(500, total)))
        assert "object store" in site.warnings()
        assert site.metric("tidelog_remote_overdue_seconds") > 200
        assert site.status(topic)["local"]["start"] <= 500

        assert kafka.offsets() == grpc.offsets() == []
        site.store.relay.is_open.set()
        for tail in (kafka, grpc):
            tail.expect(list(range(total)), 2 * TIMEOUT_S)
    site.wait_for_eviction(topic, 1_000)
