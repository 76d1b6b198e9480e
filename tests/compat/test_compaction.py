"""Clients and other features on compacted topics whose segments have been merged.

A run is a range of offsets whose records compaction has removed.
"""

import json
import shutil
from contextlib import ExitStack, closing, suppress
from dataclasses import replace

import pytest
from confluent_kafka.admin import OffsetSpec
from harness.processes import TIMEOUT_S, run, wait_until
from harness.rdkafka import to_record, unique
from harness.records import BASE_TIME_MS, Record
from harness.segments import file_sizes, partition_folder, wait_until_merged
from harness.tails import CLIENTS, Tail
from harness.transactions import read_all
from mirror.sites import Site, WithClients
from test_racks import Racked
from test_streaming import STATIC_MEMBER, Pipeline, suspicious
from tiering.sites import Tiered
from tiering.stores import Directory

pytestmark = pytest.mark.tidelog_only

MERGED = {
    "cleanup.policy": "compact",
    "segment.bytes": "16384",
    "max.compaction.lag.ms": "200",
    "delete.retention.ms": "100",
}
EMPTY_BATCH_BYTES = 61
BACKED_UP = {"remote.storage.enable": "true", "remote.upload.interval.ms": "500"}


class Merging(Tiered):
    def _settings(self, broker):
        settings = super()._settings(broker).replace('every = "500ms"', 'every = "100ms"')
        return f'{settings}rack = "rack-{broker}"\n'


class Growing(WithClients, Racked):
    def _settings(self, broker):
        return f'{super()._settings(broker)}\nstorage.clean_every = "100ms"'


def record(offset, key, value=b"value"):
    return Record(offset, BASE_TIME_MS + offset, key, value)


def updates(offsets, keys=10):
    return [record(n, b"key-%d" % (n % keys), b"value-%d" % n) for n in offsets]


# What remains of `write_history`, which starts and ends with a run.
SURVIVORS = [*updates(range(190, 200)), record(206, b"first"), record(210, b"second")]
COMMIT_MARKERS = [207, 211]
IN_FIRST_RUN, IN_ABORTED_RUN, IN_LAST_RUN, END = 100, 203, 250, 300
NEXT = record(END, b"next")


def transact(rdkafka, topic, records, committed):
    """Writes each record in its own transaction, all with one producer, which it returns."""
    producer = rdkafka.producer(transactional_id=unique("id"), retry_backoff_ms=10)
    producer.list_topics(topic, TIMEOUT_S)
    producer.init_transactions(TIMEOUT_S)
    for one in records:
        producer.begin_transaction()
        producer.produce(topic, one.value, one.key, timestamp=one.timestamp)
        assert producer.flush(TIMEOUT_S) == 0
        (producer.commit_transaction if one in committed else producer.abort_transaction)(TIMEOUT_S)
    end = records[-1].offset + 2
    wait_until(lambda: rdkafka.list_offset(topic, OffsetSpec.latest()).offset == end, "the marker")
    return producer


def write_history(rdkafka, topic):
    rdkafka.produce(topic, updates(range(200)), batch_num_messages=1)
    keys = b"key-0", b"aborted", b"first", b"first", b"first", b"second"
    records = [record(200 + 2 * n, key) for n, key in enumerate(keys)]
    producer = transact(rdkafka, topic, records, SURVIVORS)
    deleted = [*(record(n, b"deleted") for n in range(212, 299)), record(299, b"deleted", None)]
    rdkafka.produce(topic, deleted, batch_num_messages=1)
    return producer


def stored_offsets(cluster, topic, broker):
    """The offsets of the batches that have a record or a marker."""
    offsets = []
    for file in sorted(partition_folder(cluster, topic, broker).glob("*.log")):
        dump = run([cluster.binary, "dump", "segment", file, "-o", "json"], check=False)
        for entry in json.loads(dump.stdout)["item"]["entries"] if dump.stdout else []:
            offsets += [
                one["base_offset"] for one in entry["batches"] if one["bytes"] > EMPTY_BATCH_BYTES
            ]
    return offsets


def wait_for_survivors(cluster, topic):
    """Waits until no replica has the tombstone or an abort marker."""
    wait_until_merged(cluster, topic, END)
    kept = sorted(offsets_from(0) + COMMIT_MARKERS)
    expired = lambda broker: stored_offsets(cluster, topic, broker) == kept
    wait_until(lambda: all(map(expired, cluster.ids)), "the tombstone and the markers to expire")


def merged_topic(cluster, config=None):
    topic = cluster.rdkafka.create_topic(config=MERGED | (config or {}))
    write_history(cluster.rdkafka, topic)
    wait_for_survivors(cluster, topic)
    return topic


def check_records(cluster, topic, expected):
    assert list(map(to_record, read_all(cluster.rdkafka, topic))) == expected
    assert cluster.cli.consume(topic) == expected


def offsets_from(start):
    return [one.offset for one in SURVIVORS if one.offset >= start]


@pytest.fixture(scope="module")
def cluster(pytestconfig, tmp_path_factory):
    folder, binary = tmp_path_factory.mktemp("merging"), pytestconfig.getoption("binary")
    with (
        Directory(tmp_path_factory.mktemp("store")) as store,
        Merging(store, folder, binary) as site,
    ):
        yield site


@pytest.fixture(scope="module")
def shared(cluster):
    """A merged topic for the tests that only read."""
    return merged_topic(cluster, {"key.index": "true"})


@pytest.mark.parametrize("client", CLIENTS)
def test_a_group_continues_from_inside_a_run(cluster, rdkafka, installed, client):
    topic = merged_topic(cluster)
    with ExitStack() as stack:
        tails = {}
        for start in (IN_LAST_RUN, IN_ABORTED_RUN, 0):
            group = unique("group")
            rdkafka.commit(group, topic, start)
            tails[start] = stack.enter_context(Tail(installed, client, cluster, topic, group))
        for start in (IN_ABORTED_RUN, 0):
            tails[start].expect(offsets_from(start))
        # These clients commit their position. The others commit after their last record.
        if client in ("kafka3", "kafka4", "kafka-python"):
            wait_until(lambda: rdkafka.committed(group, topic) == {0: END}, "a lag of 0")
        rdkafka.produce(topic, [NEXT])
        for start, tail in tails.items():
            tail.expect([*offsets_from(start), END])


@pytest.mark.slow
@pytest.mark.parametrize("client", CLIENTS)
def test_a_batch_above_the_fetch_limit_is_read_after_a_run(
    cluster, rdkafka, installed, group, client
):
    """KafkaJS repeats a fetch forever if the response has only an empty batch."""
    topic = rdkafka.create_topic(config=MERGED | {"max.message.bytes": "2000000"})
    records = [record(0, b"first"), *updates(range(1, 10), 1), record(10, b"key-0", bytes(1 << 20))]
    rdkafka.produce(topic, records, batch_num_messages=1, message_max_bytes=2_000_000)
    wait_until_merged(cluster, topic, 11)
    rdkafka.commit(group, topic, 0)
    with Tail(installed, client, cluster, topic, group) as tail:
        tail.expect([0, 10], TIMEOUT_S / 3)


@pytest.mark.parametrize("start", [0, IN_FIRST_RUN, IN_ABORTED_RUN, IN_LAST_RUN])
def test_a_reader_stops_at_the_end_of_the_last_run(cluster, installed, shared, start):
    read = cluster.cli.consume(shared, "--from", start)
    assert [one.offset for one in read] == offsets_from(start)
    kcat = [*installed.kcat(), "-b", cluster.bootstrap, "-X", "fetch.wait.max.ms=50", "-C", "-e"]
    done = run([*kcat, "-t", shared, "-o", start, "-f", "%o\n"])
    assert list(map(int, done.stdout.split())) == offsets_from(start)
    assert f"at offset {END}" in done.stderr


def test_a_seek_by_time_finds_the_next_record_that_remains(rdkafka, shared):
    for start in (0, IN_FIRST_RUN, 195, IN_LAST_RUN):
        found = rdkafka.list_offset(shared, OffsetSpec.for_timestamp(BASE_TIME_MS + start))
        # The markers are newer than all records.
        assert found.offset == (offsets_from(start) or COMMIT_MARKERS)[0]


def test_a_producer_is_read_right_after_its_abort_markers_have_expired(cluster, rdkafka):
    topic = rdkafka.create_topic(config=MERGED)
    producer = write_history(rdkafka, topic)
    wait_for_survivors(cluster, topic)
    check_records(cluster, topic, SURVIVORS)
    assert list(map(to_record, read_all(rdkafka, topic, "read_uncommitted"))) == SURVIVORS

    cluster.configure(topic, {"max.compaction.lag.ms": 3_600_000})
    for end in (producer.abort_transaction, producer.commit_transaction):
        producer.begin_transaction()
        producer.produce(topic, NEXT.value, NEXT.key, timestamp=NEXT.timestamp)
        assert producer.flush(TIMEOUT_S) == 0
        end(TIMEOUT_S)
    expected = [*SURVIVORS, replace(NEXT, offset=END + 2)]
    assert rdkafka.consume(topic, len(expected)) == expected
    check_records(cluster, topic, expected)


def test_a_merged_tombstone_stays_until_it_expires(cluster, rdkafka):
    topic = rdkafka.create_topic(config=MERGED | {"delete.retention.ms": "3600000"})
    write_history(rdkafka, topic)
    wait_until_merged(cluster, topic, END)
    check_records(cluster, topic, [*SURVIVORS, record(END - 1, b"deleted", None)])
    cluster.configure(topic, MERGED)
    wait_for_survivors(cluster, topic)
    check_records(cluster, topic, SURVIVORS)


def test_a_follower_serves_merged_records(cluster, rdkafka, shared):
    follower = rdkafka.leader(shared) % 3 + 1
    served = lambda: cluster.metric("tidelog_follower_fetch_bytes_total", follower)
    rack = f"rack-{follower}"
    for read in (
        lambda: rdkafka.consume(shared, len(SURVIVORS), offset=IN_FIRST_RUN, client_rack=rack),
        lambda: cluster.cli.consume(shared, "--from", IN_FIRST_RUN, "--rack", rack),
    ):

        def is_served_by_follower(read=read):
            before = served()
            assert read() == SURVIVORS
            return served() > before

        wait_until(is_served_by_follower, "a read from the follower")


@pytest.mark.parametrize("indexed", ["before", pytest.param("after", marks=pytest.mark.slow)])
def test_keys_are_read_from_merged_segments(cluster, cli, shared, indexed):
    topic = shared
    if indexed == "after":
        topic = merged_topic(cluster)
        cluster.configure(topic, {"key.index": "true"})
    assert cli.run("key", "get", topic, "key-0") == "value-190\n"
    assert len(cli.run("key", "history", topic, "key-0").splitlines()) == 1
    keys = [line.split()[0] for line in cli.run("key", "scan", topic).splitlines()]
    assert keys == sorted(one.key.decode() for one in SURVIVORS)
    assert not cli.succeeds("key", "get", topic, "deleted")


@pytest.mark.slow
def test_a_new_broker_copies_merged_records(pytestconfig, tmp_path):
    with Growing(tmp_path, pytestconfig.getoption("binary"), "----", 3, "0ms") as cluster:
        cluster.bootstrap = cluster.addresses[1]
        topic = cluster.rdkafka.create_topic(config=MERGED)
        producer = write_history(cluster.rdkafka, topic)
        wait_for_survivors(cluster, topic)
        cluster.grow(4)
        cluster.cli.run("topic", "set-replication-factor", topic, 1, "-y", "--wait", "1m")
        cluster.cli.run("partition", "move", f"{topic}/0:4", "-y", "--wait", "1m")
        wait_until_merged(cluster, topic, END, 4)
        check_records(cluster, topic, SURVIVORS)

        cluster.brokers[4].kill()
        cluster.start(4)
        cluster.wait_until_healthy()
        producer.begin_transaction()
        producer.produce(topic, NEXT.value, NEXT.key, timestamp=NEXT.timestamp)
        producer.commit_transaction(TIMEOUT_S)
        wait_until_merged(cluster, topic, END + 2, 4)
        check_records(cluster, topic, [*SURVIVORS, NEXT])


@pytest.mark.slow
def test_a_mirror_copies_and_merges_runs(cluster, rdkafka, tmp_path):
    topic = merged_topic(cluster)
    # A mirror stops if it lags by more than this.
    cluster.configure(topic, {"delete.retention.ms": 3_600_000})
    with Site(tmp_path, cluster.binary, size=1) as target:
        mirror = target.mirror(cluster, topic)
        mirror.wait_for_end(topic, END)
        check_records(target, topic, SURVIVORS)
        more = updates(range(END, END + 100))
        rdkafka.produce(topic, more, batch_num_messages=1)
        wait_until_merged(target, topic, END + 100)
        check_records(target, topic, SURVIVORS[10:] + more[-10:])


def bucket_files(cluster, topic):
    (folder,) = cluster.store.folder.glob(f"*/topics/{cluster.topic_id(topic)}")
    return file_sizes(folder)


def wait_until_erased(cluster, topic, text):
    def is_erased():
        with suppress(FileNotFoundError):
            return not any(text in file.read_bytes() for file in bucket_files(cluster, topic))

    wait_until(is_erased, f"{text} to leave the bucket")


@pytest.mark.slow
def test_a_merged_topic_is_restored_from_the_bucket(cluster, rdkafka, cli):
    topic = merged_topic(cluster, BACKED_UP)
    # This compaction replaces the archive with the merged log.
    rdkafka.produce(topic, [NEXT])
    wait_until_erased(cluster, topic, b"deleted")
    cli.run("remote", "flush", topic)
    assert cluster.check(topic)["problems"] == []
    cli.run("topic", "delete", topic, "-y")
    cli.run("topic", "restore", topic)
    check_records(cluster, topic, [*SURVIVORS, NEXT])
    offset = rdkafka.produce(topic, [NEXT])[0].offset()
    wait_until_merged(cluster, topic, offset + 1)
    check_records(cluster, topic, [*SURVIVORS, replace(NEXT, offset=offset)])


@pytest.mark.slow
def test_an_erased_value_leaves_the_bucket(cluster, rdkafka, cli):
    topic = rdkafka.create_topic(config=MERGED | BACKED_UP)
    rdkafka.produce(topic, [record(0, b"user", b"personal"), *updates(range(1, 500), 500)])
    cli.run("remote", "flush", topic)
    wait_until_merged(cluster, topic, 500)
    rdkafka.produce(topic, [record(500, b"user", None)])
    wait_until_erased(cluster, topic, b"personal")


@pytest.mark.slow
def test_the_bucket_follows_the_keys(cluster, rdkafka, cli, report):
    topic = rdkafka.create_topic(config=MERGED | BACKED_UP)
    for start, end in (0, 500), (500, 5_000):
        rdkafka.produce(topic, updates(range(start, end), 100), batch_num_messages=1)
        cli.run("remote", "flush", topic)
        wait_until_merged(cluster, topic, end)
        # A batch with one of these records has 84 bytes.
        size = lambda: sum(bucket_files(cluster, topic).values())
        wait_until(lambda size=size: size() < 2 * 100 * 84, "the bucket to shrink")
        report(f"{end} updates of 100 keys: {size()} bytes in the bucket")


@pytest.mark.jvm
def test_streams_restores_from_a_merged_changelog(cluster, rdkafka, tmp_path):
    if not (shutil.which("mvn") and shutil.which("javac")):
        pytest.skip("needs a JDK and Maven")
    with closing(Pipeline(cluster, tmp_path)) as pipeline:
        changelog = f"{pipeline.output}-streams-history-changelog"
        pipeline.start("streams", STATIC_MEMBER, "state.dir=first")
        cluster.configure(changelog, MERGED)
        pipeline.wait_for_progress()
        # The first output may come from other partitions only.
        end = lambda: rdkafka.list_offset(changelog, OffsetSpec.latest()).offset
        wait_until(end, "records in the changelog's first partition")
        pipeline.kill_worker()
        # Compaction passes the open transaction once it has timed out.
        wait_until_merged(cluster, changelog, end())
        pipeline.start("streams", STATIC_MEMBER, "state.dir=second")
        pipeline.finish(suspicious)
