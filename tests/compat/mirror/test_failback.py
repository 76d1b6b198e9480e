"""Failover to a second Tidelog cluster, and the way back."""

import pytest
from confluent_kafka import KafkaError
from harness.processes import TIMEOUT_S, wait_until
from harness.rdkafka import COMPACT, raises
from harness.records import numbered
from harness.tails import CLIENTS, Tail

from .sites import GAP

pytestmark = pytest.mark.tidelog_only


@pytest.fixture(autouse=True)
def delete_mirrors(site):
    """A cluster has at most 16."""
    yield
    for mirror in site.cli.query("mirror", "status"):
        site.cli.run("mirror", "delete", mirror["name"], "-y")


def fail_over_with_lag(primary, site, *flags, config=None, copied=10):
    """Returns a topic whose last 5 records never reached `site`."""
    topic = primary.rdkafka.create_topic(config=config)
    # A rejoin reads the whole batches with the last 16 shared records, so keep those small.
    for records in filter(None, [numbered(copied)[:-16], numbered(copied)[-16:]]):
        primary.rdkafka.produce(topic, records)
    mirror = site.mirror(primary, topic)
    mirror.wait_for_end(topic, copied)
    mirror.pause()
    primary.rdkafka.produce(topic, numbered(5, start=copied))
    mirror.run("failover", "--all", *flags)
    return topic


@pytest.mark.parametrize("client", CLIENTS)
@pytest.mark.parametrize("gap", [GAP, pytest.param(10**12, marks=pytest.mark.slow)])
def test_consumers_before_and_inside_a_gap_get_every_new_record(
    primary, site, installed, group, client, gap
):
    topic = fail_over_with_lag(primary, site, "--offset-gap", gap)
    site.rdkafka.commit(group, topic, 8)
    site.rdkafka.commit(f"{group}-lost", topic, 13)
    with (
        Tail(installed, client, site, topic, f"{group}-lost") as inside,
        Tail(installed, client, site, topic, group) as before,
    ):
        before.expect([8, 9])
        new = [report.offset() for report in site.rdkafka.produce(topic, numbered(3))]
        assert new == [gap + 10, gap + 11, gap + 12]
        before.expect([8, 9, *new])
        inside.expect(new)


def test_a_failback_loses_nothing_and_transfers_only_new_records(primary, site, group):
    topic = fail_over_with_lag(primary, site, copied=3_000)
    site.rdkafka.produce(topic, numbered(3))
    acked = primary.records(topic) | site.records(topic)
    assert len(acked) == 3_008
    fetched = primary.metric("tidelog_mirror_fetched_bytes_total")

    back = primary.add_source(site.source_file())
    (rejoined,) = back.run("rejoin", topic)["topics"]
    assert rejoined["uncopied"] == [{"start": 3_000, "end": 3_005}]
    assert f"mirror {back.name}" in primary.cli.error("produce", topic, stdin="refused\n")
    back.run("promote", topic)
    assert primary.records(topic) == acked
    assert 0 < primary.metric("tidelog_mirror_fetched_bytes_total") - fetched < 15_000
    with raises(KafkaError.POLICY_VIOLATION):
        site.rdkafka.produce(topic, numbered(1))
    assert primary.rdkafka.produce(topic, numbered(1))[0].offset() == GAP + 3_003

    again = site.add_source(primary.source_file())
    again.run("rejoin", topic)
    again.wait_for_end(topic, GAP + 3_004)
    (verified,) = again.run("verify")
    assert (verified["equal"], verified["one_sided"]) == (3_004, 5)


@pytest.mark.parametrize(
    ("gap", "config", "cause"),
    [(2, {}, "has its own records from offset 12"), (GAP, COMPACT, "compacted")],
)
def test_a_diverged_topic_is_refused_until_its_records_are_saved(primary, site, gap, config, cause):
    topic = fail_over_with_lag(primary, site, "--offset-gap", gap, config=config)
    site.rdkafka.produce(topic, numbered(3, start=100))
    back = primary.add_source(site.source_file())
    assert cause in back.error("rejoin", topic)
    assert primary.offsets(topic) == list(range(15))

    back.run("rejoin", topic, "--recopy")
    saved = primary.cli.consume(f"{topic}.diverged")
    assert [it.value for it in saved] == [it.value for it in numbered(5, start=10)]
    back.wait_for_end(topic, gap + 13)
    assert primary.cli.consume(topic) == site.cli.consume(topic)


def test_a_protected_topic_is_copied_again_only_once_its_protection_is_off(primary, site):
    topic = fail_over_with_lag(primary, site, config=COMPACT | {"deletion.protection": "true"})
    assert "is protected" in site.cli.error("topic", "delete", topic, "-y")
    back = primary.add_source(site.source_file())
    assert "deletion.protection=false" in back.error("rejoin", topic, "--recopy")
    assert primary.offsets(topic) == list(range(15))

    primary.cli.run("topic", "config", topic, "--set", "deletion.protection=false")
    back.run("rejoin", topic, "--recopy")
    assert len(primary.cli.consume(f"{topic}.diverged")) == 5
    back.wait_for_end(topic, GAP + 10)
    assert "is protected" in primary.cli.error("topic", "delete", topic, "-y")


def test_a_gap_counts_as_neither_records_nor_lag(primary, site, group, tmp_path):
    topic = fail_over_with_lag(primary, site)
    last = lambda count: [it.offset for it in site.cli.consume(topic, "--from", f"-{count}")]
    assert last(2) == [8, 9]
    site.rdkafka.produce(topic, numbered(1))
    assert last(3) == [8, 9, GAP + 10]
    site.rdkafka.commit(group, topic, 7)
    assert site.cli.query("group", "describe", group, "--lag")[0]["lag_records"] == 4
    assert " 11 records" in site.cli.error("topic", "delete", topic)

    site.cli.run("topic", "export", topic, "--groups", "--to", tmp_path / "backup")
    site.cli.run("topic", "import", tmp_path / "backup", "--into", f"{topic}-restored")
    assert len(site.cli.consume(f"{topic}-restored")) == 11
    assert site.rdkafka.committed(group, f"{topic}-restored") == {0: 7}


def test_offsets_stay_within_the_copy_and_cross_the_gap(primary, site, group):
    topic = primary.rdkafka.create_topic()
    primary.rdkafka.produce(topic, numbered(10))
    producer = primary.transact(topic, "open", "still open")
    primary.rdkafka.commit(group, topic, 12)
    mirror = site.mirror(primary, topic, "--groups", group)
    mirror.wait_for_problem(topic, "waiting", "open transaction")
    wait_until(lambda: site.rdkafka.committed(group, topic) == {0: 10}, "the offset")
    metric = lambda name: site.metric(f"tidelog_mirror_{name}")
    wait_until(lambda: (metric("lag_records"), metric("waiting_partitions")) == (2, 1), "metrics")
    wait_until(lambda: metric("lag_seconds") > 0 and metric("offsets_age_seconds") > 0, "the ages")
    assert mirror.run("failover", topic, "--rewind-groups=false")["topics"][0]["lag_records"] == 2
    assert site.rdkafka.committed(group, topic) == {0: GAP + 12}

    back = primary.add_source(site.source_file())
    assert "transaction is still open" in back.error("rejoin", topic, "--wait", "1s")
    producer.commit_transaction(TIMEOUT_S)
    assert back.run("rejoin", topic)["topics"][0]["uncopied"] == [{"start": 10, "end": 12}]


def test_a_rejoin_does_not_trim_the_only_copy_of_a_record(primary, site):
    topic = fail_over_with_lag(primary, site)
    site.rdkafka.produce(topic, numbered(1))
    assert site.cli.query("topic", "trim", topic, "--before", "end", "-y")[0]["deleted"] == 11
    assert "never copied" in primary.add_source(site.source_file()).error("rejoin", topic)
    assert primary.offsets(topic) == list(range(15))


@pytest.mark.parametrize("command", ["topic trim {} --before end", "queue seek {} --to end"])
def test_a_queue_counts_no_drops_in_a_gap(primary, site, command):
    topic = fail_over_with_lag(primary, site)
    site.cli.run("queue", "create", topic)
    site.cli.run("queue", "receive", topic)
    site.cli.run(*command.format(topic).split(), "-y")
    dropped = lambda: sum(
        site.cli.query("queue", "describe", topic)["partitions"][0]["dropped"].values()
    )
    assert wait_until(dropped, "the drops") == 9
