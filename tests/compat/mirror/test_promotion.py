"""Applications move from Apache Kafka with their offsets."""

from contextlib import closing

import pytest
from confluent_kafka import TopicPartition
from harness.processes import TIMEOUT_S, wait_until
from harness.rdkafka import result
from harness.records import numbered
from harness.tails import CLIENTS, Tail
from harness.transactions import values
from test_streaming import LONG_TIMEOUT_S, Pipeline, suspicious

from .reports import attempt

pytestmark = [pytest.mark.jvm, pytest.mark.tidelog_only]


def test_the_first_writes_of_new_producers_are_not_taken_for_duplicates(kafka, site):
    topic = kafka.rdkafka.create_topic()

    def write(cluster):
        for _ in range(5):
            cluster.rdkafka.produce(topic, numbered(1))
            cluster.transact(topic, "first").commit_transaction(TIMEOUT_S)

    write(kafka)
    site.mirror(kafka, topic).run("promote", topic)
    write(site)
    expected = sorted(values(kafka.rdkafka, topic) * 2)
    assert len(expected) == 20
    wait_until(lambda: values(site.rdkafka, topic) == expected, "all records")


def test_verify_finds_a_record_that_reached_the_source_after_the_promotion(kafka, site):
    topic = kafka.rdkafka.create_topic()
    kafka.rdkafka.produce(topic, numbered(10))
    mirror = site.mirror(kafka, topic)
    mirror.run("promote", "--all")
    site.rdkafka.produce(topic, numbered(5, start=10))
    assert [(found["equal"], found["difference"]) for found in mirror.run("verify")] == [(10, None)]
    kafka.rdkafka.produce(topic, numbered(1, start=99))
    done = attempt(mirror, "verify")
    assert done.returncode == 1
    assert topic in done.stderr
    assert "since the promotion" in done.stdout


@pytest.fixture(scope="module")
def promoted(kafka, site):
    """A promoted topic, in which each client's group has committed offset 70 with a leader epoch."""
    topic = kafka.rdkafka.create_topic()
    kafka.rdkafka.produce(topic, numbered(100))
    kafka.transact(topic, "aborted").abort_transaction(TIMEOUT_S)
    result(kafka.rdkafka.admin.delete_records([TopicPartition(topic, 0, 40)]))
    mirror = site.mirror(kafka, topic, "--groups", ".*")
    for client in CLIENTS:
        group = client if isinstance(client, str) else client.values[0]
        kafka.rdkafka.commit(group, topic, 50)
        offsets = [TopicPartition(topic, 0, 70, leader_epoch=1_000)]
        kafka.rdkafka.consumer(group).commit(offsets=offsets, asynchronous=False)
    mirror.run("promote", topic)
    site.rdkafka.produce(topic, numbered(1))
    return topic


@pytest.mark.parametrize("client", CLIENTS)
def test_a_lagging_group_resumes_at_its_committed_offset(site, installed, promoted, client):
    with Tail(installed, client, site, promoted, client) as tail:
        tail.expect([*range(70, 100), 102])


def test_flink_resumes_from_a_savepoint_of_the_source(kafka, site, tmp_path, report):
    with closing(Pipeline(kafka, tmp_path)) as pipeline:
        # A copy that renumbered records would shift the savepoint's offsets.
        kafka.transact(pipeline.input, *"aborted").abort_transaction(TIMEOUT_S)
        mirror = site.mirror(kafka, f"{pipeline.input}|{pipeline.output}")
        worker = pipeline.start("flink")
        worker.send("stop")
        worker.wait_for_success(LONG_TIMEOUT_S)
        pipeline.move(site, lambda: mirror.run("promote", "--all"))
        worker = pipeline.start(
            "flink", "sink.uid=moved", "execution.state-recovery.ignore-unclaimed-state=true"
        )
        assert worker.lines()[0].startswith("resuming from savepoint")
        report(f"Flink: {pipeline.finish(suspicious)}")
