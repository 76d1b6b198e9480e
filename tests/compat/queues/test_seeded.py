"""Writes through one protocol and reads through another, across exports and imports.

A seed draws the queue's settings and a sequence of steps. A model knows which messages are
unfinished, and at the end the queue and its dead-letter queue must hold exactly those.
`QUEUE_SEEDS=100..200` runs other seeds.
"""

import os
import random
import time

import pytest
from harness.amqp import get, send
from harness.processes import TIMEOUT_S, wait_until
from sqs.clients import Queue

from .operations import begin, record

pytestmark = pytest.mark.tidelog_only

FIRST, END = map(int, os.environ.get("QUEUE_SEEDS", "1..3").split(".."))
STEPS = 24
DAY_MS = 86_400_000


class Trial:
    def __init__(self, seed, name, operator, channel, rdkafka, sqs, folder):
        self.dice = random.Random(seed)
        self.name, self.dead_name, self.folder = name, f"{name}.dlq", folder
        self.operator, self.channel, self.rdkafka = operator, channel, rdkafka
        self.waiting, self.dead, self.count = set(), set(), 0
        flags = self.dice.choice([[], ["--ordered"], ["--dedup-window", "10m"]])
        partitions = self.dice.choice([1, 3])
        operator.run("queue", "create", name, "-p", partitions, "--ttl", "1d", *flags)
        for topic in (name, self.dead_name):
            operator.run("topic", "config", topic, "--set", "retention.ms=1000", "-y")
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
    steps = [trial.write, trial.read, trial.redrive, trial.restore]
    for step in [*trial.dice.choices(steps, [10, 7, 1, 2], k=STEPS), trial.write, trial.restore]:
        step()
    trial.check()
