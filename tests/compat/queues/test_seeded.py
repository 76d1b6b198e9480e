"""Writes through one protocol and reads through another, across exports and imports.

A seed draws the queue's settings and a sequence of steps. A model knows which messages are
unfinished, and at the end the queue and its dead-letter queue must hold exactly those.
The topics may be older than their queues, whose retention is then the cluster's short default.
Concurrent changes of settings must all last, and a group must outlive the queue's deletion.
`QUEUE_SEEDS=100..200` runs other seeds.
"""

import os
import random
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness.amqp import get, send
from harness.processes import TIMEOUT_S, wait_until
from sqs.clients import Queue, connect

from .conftest import Eager
from .operations import begin, record

pytestmark = pytest.mark.tidelog_only

FIRST, END = map(int, os.environ.get("QUEUE_SEEDS", "1..3").split(".."))
STEPS = 24
DAY_MS = 86_400_000


@pytest.fixture(scope="module")
def cluster(pytestconfig, tmp_path_factory):
    with Eager(tmp_path_factory.mktemp("seeded"), pytestconfig.getoption("binary")) as started:
        started.cli.run("topic", "defaults", "--set", "retention.ms=1000", "-y")
        yield started


@pytest.fixture(scope="module")
def sqs(cluster):
    return connect(cluster.listeners["sqs"][2])


class Trial:
    def __init__(self, seed, name, operator, channel, rdkafka, sqs, folder):
        self.dice = random.Random(seed)
        self.name, self.dead_name, self.folder = name, f"{name}.dlq", folder
        self.operator, self.channel, self.rdkafka = operator, channel, rdkafka
        self.waiting, self.dead, self.count = set(), set(), 0
        flags = self.dice.choice([[], ["--ordered"], ["--dedup-window", "10m"]])
        partitions = self.dice.choice([1, 3])
        # The first seeds cover both origins.
        self.is_topic_first = seed % 2 == 1
        if self.is_topic_first:
            operator.run("topic", "create", name, "-p", partitions)
            operator.run("topic", "create", self.dead_name, "-p", 1)
        operator.run("queue", "create", name, "-p", partitions, "--ttl", "1d", *flags)
        for topic in [] if self.is_topic_first else (name, self.dead_name):
            operator.run("topic", "config", topic, "--set", "retention.ms=1000", "-y")
        self.settings = {}
        self.sqs = Queue(sqs, name)
        self.is_ordered = "--ordered" in flags

    def new_values(self, count=1):
        self.count += count
        return [f"m{number}" for number in range(self.count - count, self.count)]

    def write(self):
        (value,) = values = self.new_values()
        match self.dice.choice(["amqp", "sqs", "kafka", "cli", "transaction"]):
            case "amqp":
                send(self.channel, self.name, value.encode())
            case "sqs" if not self.is_ordered:
                self.sqs.send(value, DelaySeconds=self.dice.choice([0, 1]))
            case "kafka":
                stamp = int(time.time() * 1000) + self.dice.choice([-5 * DAY_MS, 0, 600_000])
                keyed = record(value.encode(), value.encode(), timestamp=stamp)
                self.rdkafka.produce(self.name, [keyed], -1, partitioner="murmur2")
            case "transaction":
                values += self.new_values(2)
                producer = begin(self.rdkafka, self.name, values)
                if self.dice.random() < 0.5:
                    producer.abort_transaction(TIMEOUT_S)
                    return
                producer.commit_transaction(TIMEOUT_S)
            case _:
                self.operator.run("queue", "send", self.name, value, "-k", value)
        self.waiting.update(values)

    def read(self):
        if not self.waiting:
            return
        rejects = self.dice.random() < 0.4
        match self.dice.choice(["amqp", "sqs", "cli"]):
            case "amqp":
                message = get(self.channel, self.name)
                value = message.body.decode()
                if rejects:
                    self.channel.basic_reject(message.tag, requeue=False)
                else:
                    self.channel.basic_ack(message.tag)
            case "sqs" if not rejects:
                (message,) = self.sqs.receive()
                value = message["Body"]
                self.sqs.delete(message)
            case _:
                (value,) = self.operator.take(
                    self.name, 1, "--then", "reject" if rejects else "ack"
                )
        self.waiting.remove(value)
        self.dead.update([value] if rejects else [])

    def configure(self):
        names = self.dice.sample(["lease", "backoff_max", "ttl"], 2)
        changes = {name: f"{self.dice.randint(2, 11)}h" for name in names}
        tag = f"tag{len(self.settings)}"
        with ThreadPoolExecutor() as pool:
            command = (self.operator.run, "queue", "config", self.name, "-y", "--set")
            calls = [pool.submit(*command, f"{name}={value}") for name, value in changes.items()]
            calls.append(pool.submit(self.sqs.call, "tag_queue", Tags={tag: "x"}))
        for call in calls:
            call.result()
        self.settings |= changes | {f"attributes.sqs.tag.{tag}": "x"}
        rows = self.operator.cli.query("queue", "config", self.name)
        assert self.settings.items() <= {(row["name"], row["value"]) for row in rows}

    def delete(self):
        """Deletes the queue while a group has yet to read its topic."""
        self.rdkafka.commit(f"{self.name}.readers", self.name, 0)
        self.operator.run("queue", "delete", self.name, "-y")
        assert self.operator.attempt("topic", "describe", self.name).returncode == 0

    def redrive(self):
        self.settle()
        self.operator.run("queue", "redrive", self.name, "-y")
        self.waiting |= self.dead
        self.dead.clear()

    def restore(self):
        """Loses one of the queues with its topic, and restores it from a backup."""
        self.settle()
        self.operator.restore(self.dice.choice([self.name, self.name, self.dead_name]), self.folder)

    def settle(self):
        def is_settled():
            counts = self.operator.counts(self.name)
            return counts["leased"] + counts["dying"] == 0

        wait_until(is_settled, "the acks and the dead letters")

    def check(self):
        self.settle()
        self.operator.await_retention()
        for name, expected in ((self.name, self.waiting), (self.dead_name, self.dead)):
            found = self.operator.take(name, len(expected)) if expected else []
            assert sorted(found + self.operator.take_all(name)) == sorted(expected)
            assert self.operator.counts(name)["dropped"] == {}


@pytest.mark.parametrize("seed", range(FIRST, END))
def test_every_message_stays_in_exactly_one_state(
    seed, name, operator, channel, rdkafka, sqs, tmp_path
):
    trial = Trial(seed, name, operator, channel, rdkafka, sqs, tmp_path)
    steps = [trial.write, trial.read, trial.redrive, trial.restore, trial.configure]
    last = [trial.write, trial.restore, trial.configure]
    for step in [*trial.dice.choices(steps, [10, 7, 1, 2, 2], k=STEPS), *last]:
        step()
    trial.check()
    trial.delete()
