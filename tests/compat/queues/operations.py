"""Runs the `tidelog` commands on queues, and Kafka transactions on their topics."""

import subprocess
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from confluent_kafka import Producer
from harness.cli import Cli
from harness.processes import TIMEOUT_S, run, wait_until
from harness.rdkafka import Rdkafka, unique
from harness.records import Record


class Operator:
    def __init__(self, cli: Cli) -> None:
        self.cli = cli
        self.run = cli.run

    def attempt(self, *args: object, stdin: str = "") -> subprocess.CompletedProcess[str]:
        return run([*self.cli.command, *args], stdin, check=False)

    def describe(self, queue: str) -> Any:
        return self.cli.query("queue", "describe", queue)

    def counts(self, queue: str) -> Any:
        return self.describe(queue)["counts"]

    def take(self, queue: str, count: int, *flags: str) -> list[str]:
        """Receives `count` records and settles them, by default with an ack."""
        values: list[str] = []

        def has_all() -> bool:
            more = self.run(
                "queue", "receive", queue, "-n", count - len(values), "--wait", "1s", *flags
            )
            values.extend(more.splitlines())
            return len(values) >= count

        wait_until(has_all, f"{count} records of {queue}")
        return values

    def take_all(self, queue: str) -> list[str]:
        return self.run("queue", "receive", queue, "-n", 1000, "--wait", "1s").splitlines()

    def restore(self, topic: str, folder: Path) -> None:
        """Exports a topic, deletes it with its queues, and imports it."""
        backup = str(folder / unique("backup"))
        self.run("topic", "export", topic, "--to", backup, "--dead-letters=false")
        self.run("topic", "delete", topic, "-y")
        self.run("topic", "import", backup)

    def log_start(self, topic: str) -> int:
        offsets = self.run("consume", topic, "--from", "start", "--until", "end", "-f", "%o\\n")
        return int(offsets.split()[0]) if offsets else -1

    def await_retention(self) -> None:
        """Waits until retention has deleted records that are younger than all earlier ones."""
        probe = unique("probe")
        self.run("topic", "create", probe, "-p", 1, "-c", "retention.ms=1000")
        self.run("produce", probe, stdin="x\n")
        wait_until(lambda: self.log_start(probe) == -1, "retention")


def record(value: bytes, key: bytes | None = None, headers: Any = (), timestamp: int = 0) -> Record:
    return Record(0, timestamp, key, value, headers)


def begin(rdkafka: Rdkafka, topic: str, values: Iterable[str]) -> Producer:
    """Opens a transaction, and writes the values in it."""
    producer = rdkafka.producer(transactional_id=unique("teller"), partitioner="murmur2")
    producer.list_topics(topic, TIMEOUT_S)
    producer.init_transactions(TIMEOUT_S)
    producer.begin_transaction()
    for value in values:
        producer.produce(topic, value, key="k")
    assert producer.flush(TIMEOUT_S) == 0
    return producer
