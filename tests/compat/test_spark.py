"""The Kafka source of Spark's structured streaming. The job is spark/Batches.java."""

from contextlib import closing
from pathlib import Path

import pytest
from confluent_kafka.admin import NewPartitions
from harness.clusters import Cluster
from harness.installed import JVM_FLAGS, Installed
from harness.processes import TIMEOUT_S, Process
from harness.rdkafka import Rdkafka, result

pytestmark = pytest.mark.jvm

# `spark-submit` opens these packages.
OPENED = ("java.lang", "java.lang.invoke", "java.nio", "java.util", "sun.nio.ch")
FLAGS = (*JVM_FLAGS, *(f"--add-opens=java.base/{package}=ALL-UNNAMED" for package in OPENED))


def values_of(job: Process) -> list[str]:
    """The values of all batches. A restarted job repeats a batch that it had not committed."""
    batches: dict[str, list[str]] = {}
    for line in job.lines():
        batch, *values = line.split()
        assert batches.setdefault(batch, sorted(values)) == sorted(values)
    return sorted(value for values in batches.values() for value in values)


def test_each_committed_record_is_in_one_batch_across_kills(
    installed: Installed, own_cluster: Cluster, tmp_path: Path
) -> None:
    with closing(Rdkafka(own_cluster.bootstrap)) as rdkafka:
        topic = rdkafka.create_topic(2)
        java = installed.java("spark", "spark", flags=FLAGS)
        command = [*java, "Batches", own_cluster.bootstrap, topic, tmp_path / "checkpoints"]
        committed: list[str] = []

        def start() -> Process:
            return Process(command, tmp_path / "job", {"SPARK_LOCAL_IP": "127.0.0.1"})

        def produce(partitions: int) -> None:
            """Markers and aborted records leave gaps, which Spark must not report as data loss."""
            producer = rdkafka.producer(transactional_id="writer")
            producer.init_transactions(TIMEOUT_S)
            for commits in (True, False, True, False):
                producer.begin_transaction()
                for number in range(300):
                    value = f"record-{len(committed)}" if commits else "aborted"
                    producer.produce(topic, value, partition=number % partitions)
                    committed.extend([value] if commits else [])
                assert producer.flush(TIMEOUT_S) == 0
                (producer.commit_transaction if commits else producer.abort_transaction)(TIMEOUT_S)

        def catch_up(job: Process) -> None:
            has_all = lambda: set(committed) <= set(values_of(job))
            job.wait_until(has_all, "the last record", 3 * TIMEOUT_S)
            assert values_of(job) == sorted(committed)

        produce(2)
        with start() as job:
            catch_up(job)
            broker = rdkafka.leader(topic)
            own_cluster.brokers[broker].kill()
            produce(2)
            catch_up(job)
            own_cluster.start(broker)
            own_cluster.wait_until_healthy()
            produce(2)

        result(rdkafka.admin.create_partitions([NewPartitions(topic, 3)]))
        rdkafka.wait_for_topic(topic, 3)
        produce(3)
        with start() as job:
            catch_up(job)
