"""Prints what a small live topic notices while brokers with many idle partitions restart."""

import os
import struct
import time
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection
from threading import Event, Thread

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from harness.clusters import Kafka
from harness.processes import Process, wait_until

from .cgroups import cpu_cap
from .crowds import Connection, one_topic, request

pytestmark = pytest.mark.scale

PER_TOPIC = 100
IDLE = [f"idle-{n}" for n in range(int(os.environ.get("IDLE_PARTITIONS", "10000")) // PER_TOPIC)]
LIVE_PARTITIONS = 6


class LiveTopic:
    """Writes 50 records a second with librdkafka's default timings."""

    def __init__(self, cluster):
        self._config = {"bootstrap.servers": cluster.bootstrap, "log_level": 0}
        self._producer = Producer({**self._config, "enable.idempotence": True})
        self._stopped = Event()
        self._is_paused = False
        self._acks = []
        self._reported = self._sent = 0
        self._thread = Thread(target=self._write)
        self._thread.start()

    def _write(self):
        while not self._stopped.wait(0.02):
            partition = self._sent % LIVE_PARTITIONS
            if not self._is_paused:
                self._producer.produce("live", str(self._sent), None, partition, self._record)
                self._sent += 1
            self._producer.poll(0)

    def _record(self, error, message):
        self._acks.append((int(message.value()), message.latency(), error))

    @contextmanager
    def paused(self):
        self._is_paused = True
        yield
        self._is_paused = False

    def slowest_ack(self):
        """Waits for the records sent so far, and covers those since the last call."""
        numbers = range(self._reported, self._sent)
        self._reported = numbers.stop

        def latencies():
            return [latency for number, latency, _ in self._acks if number in numbers]

        wait_until(lambda: len(latencies()) == len(numbers), "all acks")
        return f"slowest ack {max(latencies()):.2f} s"

    def close(self):
        self._stopped.set()
        self._thread.join()

    def audit(self):
        self.close()
        assert self._producer.flush(60) == 0
        assert not any(error for *_, error in self._acks)
        with closing(Consumer({**self._config, "group.id": "audit"})) as consumer:
            consumer.assign([TopicPartition("live", n, 0) for n in range(LIVE_PARTITIONS)])
            values = [int(message.value()) for message in consumer.consume(self._sent, 60)]
        assert sorted(values) == list(range(self._sent))


def wait_for_partitions(cluster, broker, holds):
    """Asks one broker once a second, because the answer is large."""

    def check():
        time.sleep(1)
        admin = AdminClient({"bootstrap.servers": cluster.addresses[broker], "log_level": 0})
        topics = admin.list_topics(timeout=60).topics.values()
        return all(holds(partition) for topic in topics for partition in topic.partitions.values())

    wait_until(check, holds.__name__, 600)


def is_balanced(partition):
    return len(partition.isrs) == 3 and partition.leader == partition.replicas[0]


def readiness(cluster, broker):
    connection = HTTPConnection(cluster.listeners["http"][broker], timeout=10)
    with closing(connection), suppress(ConnectionError):
        connection.request("GET", "/readyz")
        return connection.getresponse().read().decode()
    return ""


def bring_back(cluster, broker):
    cluster.start(broker)
    if not isinstance(cluster, Kafka):
        wait_until(lambda: "has opened" in readiness(cluster, broker), "progress in /readyz")
    wait_for_partitions(cluster, broker % 3 + 1, is_balanced)
    if not isinstance(cluster, Kafka):
        cluster.cli.run("cluster", "health", "--exit-when-balanced")


def poll_offsets(cluster):
    """Asks each leader for the ends of its partitions, as a lag exporter does."""
    topics = AdminClient({"bootstrap.servers": cluster.bootstrap}).list_topics(timeout=60).topics
    for broker, address in cluster.addresses.items():
        with Connection(address) as client:
            for name in IDLE:
                led = [p.id for p in topics[name].partitions.values() if p.leader == broker]
                wanted = one_topic(name, [struct.pack(">iq", number, -1) for number in led])
                response = client.call(request(2, 1, struct.pack(">i", -1) + wanted))
                results = struct.iter_unpack(">ihqq", response[-22 * len(led) :])
                assert not any(error for _, error, _, _ in results)


def cpu_percent(cluster, every_15_s=lambda _: None):
    running = [broker for broker in cluster.brokers.values() if not broker.has_exited()]
    before = sum(broker.cpu_seconds() for broker in running)
    began = time.monotonic()
    for end in 15, 30:
        every_15_s(cluster)
        time.sleep(max(0, began + end - time.monotonic()))
    used = sum(broker.cpu_seconds() for broker in running) - before
    return f"{100 * used / len(running) / (time.monotonic() - began):.1f} % of a core per broker"


class PromptKafka(Kafka):
    def _overrides(self, broker):
        # As often as Tidelog, instead of every five minutes.
        return "leader.imbalance.check.interval.seconds=5"


@pytest.fixture
def crowded(pytestconfig, installed, start, stack, tmp_path):
    if pytestconfig.getoption("against") == "kafka":
        java = installed.java("kafka4", flags=["-Xms2g", "-Xmx2g", "-XX:MaxGCPauseMillis=20"])
        cluster = stack.enter_context(PromptKafka(tmp_path, java))
    else:
        cluster = start(size=3, listeners=[])
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    topics = [NewTopic(name, PER_TOPIC, 3) for name in IDLE]
    for topic in [*topics, NewTopic("live", LIVE_PARTITIONS, 3)]:
        admin.create_topics([topic], operation_timeout=60)[topic.topic].result()
    wait_for_partitions(cluster, 1, is_balanced)
    return cluster


def test_restarts(crowded, stack, report):
    cluster = crowded
    live = stack.enter_context(closing(LiveTopic(cluster)))
    # Tidelog's scrubber reads the new logs, and Kafka's JVM warms up.
    time.sleep(40)
    live.slowest_ack()
    # The live topic's own cost would hide the differences.
    with live.paused():
        report(f"offsets polled: {cpu_percent(cluster, poll_offsets)}")
        report(f"idle: {cpu_percent(cluster)}")
    time.sleep(2)

    cluster.brokers[3].kill()
    began = time.monotonic()
    wait_for_partitions(cluster, 1, lambda partition: partition.leader in (1, 2))
    report(f"kill: all have leaders after {time.monotonic() - began:.0f} s, {live.slowest_ack()}")
    with live.paused():
        report(f"a broker down: {cpu_percent(cluster)}")
    began = time.monotonic()
    bring_back(cluster, 3)
    report(f"return: balanced after {time.monotonic() - began:.0f} s, {live.slowest_ack()}")

    for broker in cluster.ids:
        if not isinstance(cluster, Kafka):
            cluster.cli.run("cluster", "can-stop", broker, "--reserve", "--wait", "50s")
        began = time.monotonic()
        cluster.brokers[broker].stop()
        stopped = time.monotonic() - began
        bring_back(cluster, broker)
        report(f"rolling restart: broker {broker} stopped in {stopped:.0f} s, {live.slowest_ack()}")
    live.audit()
    if not isinstance(cluster, Kafka):
        deaths = [b.stderr().count("broker is down or unreach") for b in cluster.brokers.values()]
        assert deaths == [3, 3, 2], "a running broker was declared dead"


@pytest.mark.tidelog_only
@pytest.mark.parametrize(
    ("partitions", "rate", "cores"), [(1000, 500, 2), (100, 10_000, 0.5), (1000, 10_000, 0.5)]
)
def test_active_partitions(start, stack, report, partitions, rate, cores):
    capped = stack.enter_context(cpu_cap(cores))
    with capped():
        cluster = start(size=3, listeners=[])
    cluster.create(["busy"], partitions)
    wait_for_partitions(cluster, 1, is_balanced)
    command = [*cluster.cli.command, "produce", "busy", "--key-separator", ":"]
    producer = stack.enter_context(Process(command, cluster.folder / "producer"))
    names = [
        "produce_records_total",
        "raft_proposals_total",
        'raft_requests_total{kind="heartbeat"}',
        "elections_won_total",
    ]
    before = [cluster.metric(f"tidelog_{name}") for name in names]
    began = time.monotonic()
    sent = 0
    while time.monotonic() < began + 20:
        keys = range(sent, sent + rate // 100)
        producer.send("\n".join(f"{key}:{'x' * 1024}" for key in keys))
        sent = keys.stop
        time.sleep(max(0, began + sent / rate - time.monotonic()))
    records, entries, heartbeats, elections = (
        cluster.metric(f"tidelog_{name}") - old for name, old in zip(names, before, strict=True)
    )
    throughput = records / (time.monotonic() - began)
    report(
        f"{partitions} partitions on {cores} cores: {throughput:.0f} of {rate} records/s in "
        f"{entries:.0f} entries, {heartbeats / entries:.2f} heartbeats per entry"
    )
    assert elections == 0
