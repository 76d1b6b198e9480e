"""A compacted topic's size follows its keys, and compaction's reads follow the data.

Against Kafka, these tests check the records but only print the sizes.
"""

import json
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource
from harness.clusters import Kafka, Tidelog
from harness.processes import TIMEOUT_S, wait_until
from harness.rdkafka import Rdkafka, result, unique
from harness.segments import file_sizes, partition_folder
from harness.transactions import read_all
from mirror.sites import Source

pytestmark = pytest.mark.scale

KEYS = 100
CONFIG = {
    "cleanup.policy": "compact",
    "segment.bytes": str(1 << 20),
    "segment.ms": "1000",
    "max.compaction.lag.ms": "1000",
    "min.cleanable.dirty.ratio": "0.01",
    "delete.retention.ms": "1000",
    "file.delete.delay.ms": "0",
}
ROLL_KEY = b"roll"
# Longer than the pauses between a compaction, a merge and the expiry of markers.
QUIET_S = 6


class SmallCleaner(Source):
    def _overrides(self, broker):
        # Kafka requires more than 1 MiB.
        return f"{super()._overrides(broker)}log.cleaner.dedupe.buffer.size={(1 << 20) + 1}\n"


@pytest.fixture
def cluster(pytestconfig, installed, start, stack, tmp_path):
    if pytestconfig.getoption("against") == "kafka":
        return stack.enter_context(SmallCleaner(tmp_path, installed.java("kafka4"), size=1))
    return start(
        'storage.clean_every = "200ms"',
        'storage.compact_keys = "1MiB"',
        'storage.scrub_rate_max = "0B"',
        listeners=[],
    )


def key(number):
    return b"key-%06d" % number


def value(number):
    return b"%040d" % number


def write(producer, topic, records):
    errors = []
    note = lambda error, _: error and errors.append(error)
    for count, (record_key, record_value) in enumerate(records, 1):
        producer.produce(topic, record_value, record_key, 0, note)
        if count % 5_000 == 0:
            assert producer.flush(TIMEOUT_S) == 0
    assert (producer.flush(TIMEOUT_S), errors) == (0, [])


def roll(rdkafka, topic, times):
    """Kafka closes a segment only for a new record, and needs several passes to drop a marker."""
    producer = rdkafka.producer()
    for _ in range(times):
        time.sleep(2)
        write(producer, topic, [(ROLL_KEY, b"")])


def settled_sizes(folder):
    def find():
        before = file_sizes(folder)
        time.sleep(QUIET_S)
        return file_sizes(folder) == before and before

    return wait_until(find, "the end of compaction", 5 * TIMEOUT_S)


def table(messages):
    return sorted((one.key(), one.value()) for one in messages if one.key() != ROLL_KEY)


class CountingClients(Rdkafka):
    def download(self, topic):
        """Returns a new consumer's records, and the bytes of all responses that it received."""
        self._received = []
        messages = read_all(self, topic)
        seen = len(self._received)
        has_report = lambda: self._consumers[-1].poll(0.1) or len(self._received) > seen + 1
        wait_until(has_report, "the consumer's statistics")
        return messages, self._received[-1]

    def consumer(self, **config):
        note = lambda text: self._received.append(json.loads(text)["rx_bytes"])
        return super().consumer(
            statistics_interval_ms=100, stats_cb=note, fetch_wait_max_ms=1000, **config
        )


def measure(cluster, topic, latest):
    with closing(CountingClients(cluster.bootstrap, {"log_level": 0})) as clients:
        roll(clients, topic, 5)
        sizes = settled_sizes(partition_folder(cluster, topic))
        messages, downloaded = clients.download(topic)
    assert table(messages) == sorted(latest.items())
    return {"disk bytes": sum(sizes.values()), "files": len(sizes), "download": downloaded}


def check_growth(cluster, topic, report, unit, counts, producers, load):
    """Calls `load` with each producer's numbers. It returns those that it has committed."""
    # Each key then has one producer, so its latest value is known.
    assert KEYS % len(producers) == 0
    latest, figures = {}, []
    for first, end in zip((0, *counts), counts, strict=False):
        shares = (range(first + n, end, len(producers)) for n in range(len(producers)))
        with ThreadPoolExecutor(len(producers)) as pool:
            for committed in pool.map(load, producers, shares):
                latest |= {key(n % KEYS): value(n) for n in committed[-KEYS:]}
        assert len(latest) == KEYS
        figures.append(measure(cluster, topic, latest))
        report(f"{end:,} {unit}: {figures[-1]}")
    small, large = figures
    assert isinstance(cluster, Kafka) or all(large[name] < 2 * small[name] for name in small)


def test_ten_times_the_updates_take_under_twice_the_space(cluster, rdkafka, report):
    topic = rdkafka.create_topic(config=CONFIG)
    config = {"batch_num_messages": 1, "retries": 0}
    producers = [rdkafka.producer(**config) for _ in range(4)]

    def update(producer, numbers):
        write(producer, topic, ((key(n % KEYS), value(n)) for n in numbers))
        return numbers

    check_growth(cluster, topic, report, "updates", (100_000, 1_000_000), producers, update)


def test_ten_times_the_transactions_take_under_twice_the_space(cluster, rdkafka, report):
    topic = rdkafka.create_topic(config=CONFIG)
    config = {"batch_num_messages": 1, "retry_backoff_ms": 10}
    producers = [rdkafka.producer(transactional_id=unique("id"), **config) for _ in range(50)]
    for producer in producers:
        producer.list_topics(topic, TIMEOUT_S)
    with ThreadPoolExecutor(len(producers)) as pool:
        list(pool.map(lambda producer: producer.init_transactions(TIMEOUT_S), producers))

    def transact(producer, numbers):
        for n in numbers:
            producer.begin_transaction()
            write(producer, topic, [(key(n % KEYS), value(n))])
            (producer.commit_transaction if n % 3 else producer.abort_transaction)(TIMEOUT_S)
        return [n for n in numbers if n % 3]

    check_growth(cluster, topic, report, "transactions", (5_000, 50_000), producers, transact)


def bytes_read_to_compact(cluster, rdkafka, report, keys):
    """Writes each key twice, and only then turns compaction on."""
    topic = rdkafka.create_topic(config=CONFIG | {"cleanup.policy": "delete"})
    records = [(key(n % keys), value(n)) for n in range(2 * keys)]
    write(rdkafka.producer(enable_idempotence=True, batch_num_messages=500), topic, records)
    roll(rdkafka, topic, 1)
    if isinstance(cluster, Tidelog):
        # Reads from the tail cache would not count.
        cluster.brokers[1].stop()
        cluster.start(1)
        cluster.wait_until_healthy()
    folder = partition_folder(cluster, topic)
    size = lambda: sum(file_sizes(folder).values())
    written, before = size(), cluster.brokers[1].bytes_read()
    policy = ConfigEntry("cleanup.policy", "compact", incremental_operation=AlterConfigOpType.SET)
    resource = ConfigResource("topic", topic, incremental_configs=[policy])
    result(rdkafka.admin.incremental_alter_configs([resource]))
    wait_until(lambda: size() < 0.75 * written, "compaction", 5 * TIMEOUT_S)
    settled_sizes(folder)
    read = cluster.brokers[1].bytes_read() - before
    report(f"{keys:,} keys: read {read:,} bytes to compact {written:,} to {size():,}")
    assert table(read_all(rdkafka, topic)) == records[keys:]
    return read


def test_ten_times_the_keys_read_at_most_15_times_the_bytes(cluster, rdkafka, report):
    small, large = (bytes_read_to_compact(cluster, rdkafka, report, n) for n in (30_000, 300_000))
    assert isinstance(cluster, Kafka) or large <= 15 * small
