"""Writes keys with several partitioners, while a topic gets an index or an ordered queue.

Any step may be refused, but a key is never read stale, and never has two leases. `QUEUE_SEEDS=100..200`
runs other seeds.
"""

import os
import random
from contextlib import suppress

import pytest
from confluent_kafka import KafkaError, KafkaException
from confluent_kafka.admin import NewPartitions
from harness.processes import TIMEOUT_S, wait_until

from .operations import record

pytestmark = pytest.mark.tidelog_only

FIRST, END = map(int, os.environ.get("QUEUE_SEEDS", "1..3").split(".."))
KEYS = [f"key-{number}" for number in range(8)]
PARTITIONERS = ["consistent_random", "murmur2_random"]
STEPS = 14


class Trial:
    def __init__(self, seed, operator, rdkafka):
        self.dice, self.operator, self.rdkafka = random.Random(seed), operator, rdkafka
        self.topic = rdkafka.create_topic(self.dice.choice([3, 5]))
        self.latest, self.writes = {}, 0
        self.partitioner = self.dice.choice(PARTITIONERS)
        for key in KEYS:
            self.produce(key, self.partitioner)

    def produce(self, key, partitioner, is_deletion=False):
        self.writes += 1
        value = None if is_deletion else f"v{self.writes}"
        keyed = record(value and value.encode(), key.encode())
        try:
            self.rdkafka.produce(self.topic, [keyed], -1, partitioner=partitioner, acks="all")
        except KafkaException as error:
            assert error.args[0].code() == KafkaError.INVALID_RECORD
            assert partitioner != self.partitioner, "the topic's first producer is refused"
        else:
            self.latest[key] = value

    def write(self):
        partitioner = self.dice.choice([*PARTITIONERS, "fnv1a_random"])
        self.produce(self.dice.choice(KEYS), partitioner, self.dice.random() < 0.3)

    def write_with_cli(self):
        self.writes += 1
        key, value = self.dice.choice(KEYS), f"v{self.writes}"
        self.operator.run("produce", self.topic, "-K", ":", stdin=f"{key}:{value}\n")
        self.latest[key] = value

    def grow(self):
        (future,) = self.rdkafka.admin.create_partitions([NewPartitions(self.topic, 7)]).values()
        with suppress(KafkaException):
            future.result(TIMEOUT_S)

    def change_hash(self):
        hashed = self.dice.choice(["any", "murmur2", "crc32"])
        self.operator.attempt("topic", "config", self.topic, "--set", f"key.hash={hashed}", "-y")

    def play(self):
        steps = [self.write, self.write_with_cli, self.grow, self.change_hash]
        for step in self.dice.choices(steps, [8, 2, 1, 1], k=STEPS):
            step()


@pytest.mark.parametrize("seed", range(FIRST, END))
def test_every_read_by_key_sees_the_last_acked_write(seed, operator, rdkafka):
    trial = Trial(seed, operator, rdkafka)
    operator.run("topic", "config", trial.topic, "--set", "key.index=true", "-y")
    trial.play()
    for key, value in trial.latest.items():
        assert operator.attempt("key", "get", trial.topic, key).stdout.strip() == (value or "")
    listed = operator.run("key", "scan", trial.topic, "-f", "%k %v\\n").splitlines()
    assert listed == [f"{key} {value}" for key, value in sorted(trial.latest.items()) if value]


@pytest.mark.parametrize("seed", range(FIRST, END))
def test_an_ordered_queue_leases_each_key_once(seed, operator, rdkafka):
    trial = Trial(seed, operator, rdkafka)
    operator.run("queue", "create", trial.topic, "--ordered", "--lease", "5m")
    for key in KEYS:
        operator.run("queue", "send", trial.topic, "sent", "-k", key)
    trial.play()
    flags = ("-n", 99, "--wait", "2s", "--then", "release", "-f", "%k\\n")
    assert sorted(operator.run("queue", "receive", trial.topic, *flags).split()) == KEYS


def test_misplaced_keys_survive_a_backup_and_a_copy_repairs_them(operator, rdkafka, name, tmp_path):
    topic = rdkafka.create_topic(5, {"key.index": "true", "key.hash": "any"})
    # Without the config, the topic is like one from before feature level 27.
    operator.run("topic", "config", topic, "--delete", "key.hash", "-y")
    for value, partitioner in [(b"old", "consistent_random"), (b"new", "murmur2_random")]:
        keyed = [record(value, key.encode()) for key in KEYS]
        rdkafka.produce(topic, keyed, -1, partitioner=partitioner)
    operator.restore(topic, tmp_path)
    remedy = f"topic copy {topic} NEW --partitions 5 --partitioner murmur2"
    assert remedy in operator.attempt("key", "scan", topic).stderr

    operator.run(*remedy.replace("NEW", name).split(), "-y")
    listed = operator.run("key", "scan", name, "-f", "%k %v\\n").splitlines()
    assert listed == [f"{key} new" for key in KEYS]
    assert len(operator.run("consume", name, "--until", "end").splitlines()) == 2 * len(KEYS)
    with pytest.raises(KafkaException):
        rdkafka.produce(name, keyed, -1, acks="all")


def test_a_topic_that_was_indexed_later_is_confirmed_by_its_first_read(cluster, operator, rdkafka):
    trial = Trial(0, operator, rdkafka)
    operator.run("topic", "config", trial.topic, "--set", "key.index=true", "-y")
    operator.run("key", "get", trial.topic, KEYS[0])

    def is_confirmed():
        logs = (path.read_text() for path in cluster.folder.glob("broker?.*") if path.is_file())
        lines = "".join(logs).splitlines()
        return any("confirmed that all keys" in line and trial.topic in line for line in lines)

    wait_until(is_confirmed, "the confirmation")
    assert operator.run("key", "get", trial.topic, KEYS[0]) == "v1\n"
