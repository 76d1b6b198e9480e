"""Measures what brokers keep after a steady load, and after ten times as much of that load.

Segments and retention times are small, so that a short history reaches the bounds.
"""

import hashlib
import io
import secrets
import struct
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress

import grpc
import pytest
from harness.amqp import Pika
from harness.processes import TIMEOUT_S, wait_until
from kafka.record.default_records import DefaultRecordBatchBuilder

from .crowds import Connection, abandon, batch, one_topic, produce, produced, request

pytestmark = [pytest.mark.scale, pytest.mark.tidelog_only]

admin_pb, admin_services = grpc.protos_and_services("tidelog/v1/admin.proto")

KIB = 1 << 10
MIB = 1 << 20
SEGMENT = 16 * KIB
CLEAN = ('storage.clean_every = "200ms"', "storage.spares_max = 0", "groups.coordinators = 1")
SMALL_LOGS = (*CLEAN, f'storage.commands_segment = "{SEGMENT}B"')
COORDINATOR = "00000000-0000-0000-0000-000000000001-0"


@pytest.fixture
def age(report):
    """Runs `load` ten times. `items` maps each name to a function that measures, and its bound.

    Brokers clean up in the background, so an item has some time to return to its bound.
    """

    def settled(measure, bound):
        deadline = time.monotonic() + TIMEOUT_S
        while (value := measure()) > bound and time.monotonic() < deadline:
            time.sleep(0.1)
        return value

    def run(history, load, items):
        sizes = {name: [] for name in items}
        for _ in range(10):
            load()
            for name, (measure, bound) in items.items():
                sizes[name].append(settled(measure, bound))
                assert sizes[name][-1] <= bound, f"{name}: {sizes[name]}"
        rows = [
            f"| {name} | {values[0]:,} | {values[-1]:,} | {max(values):,} | {items[name][1]:,} |"
            for name, values in sizes.items()
        ]
        head = [f"| {history} | Once | Ten times | Largest | Bound |", "|---|--:|--:|--:|--:|"]
        report("\n".join(head + rows))
        assert all(map(any, sizes.values())), f"the load has not reached an item: {sizes}"

    return run


def size(folder, pattern="**/*"):
    """The bytes in the matching files, without the holes of sparse files."""
    total = 0
    for path in folder.glob(pattern):
        with suppress(FileNotFoundError):
            if path.is_file():
                stat = path.stat()
                total += min(stat.st_size, stat.st_blocks * 512)
    return total


def create(cluster, topic, *configs):
    """Creates a topic with one partition, and returns the folder of broker 1's replica."""
    flags = [f"--config={config}" for config in configs]
    cluster.cli.run("topic", "create", topic, "-p", 1, *flags)
    cluster.wait_until_healthy()
    return replica(cluster, topic)


def replica(cluster, topic):
    (described,) = cluster.cli.query("topic", "describe", topic)
    return cluster.folder / "data1" / f"{described['id']}-0"


def updates(count, value):
    """A batch whose records cycle through 100 keys."""
    builder = DefaultRecordBatchBuilder(2, 0, False, -1, -1, -1, MIB)
    for number in range(count):
        builder.append(number, None, b"key-%d" % (number % 100), value, [])
    return bytes(builder.build())


def send(client, frame):
    wait_until(lambda: produced(client.call(frame))[0] == 0, "an ack")


def checkpoint(folder):
    """The bytes of a replica's newest checkpoint."""
    return wait_until(lambda: max(folder.glob("*.start"), default=None), "a roll").read_bytes()


def list_lengths(folder):
    """Counts the lists in a partition's checkpoint. See crates/state/src/partition/snapshot.rs."""
    data = io.BytesIO(checkpoint(folder))

    def number(width):
        return int.from_bytes(data.read(width))

    def skip_list(item_bytes, width=4):
        length = number(width)
        data.read(length * item_bytes)
        return length

    data.read(88 + 18)  # The headers of the checkpoint and of the membership.
    for _ in range(number(2) + 1):
        skip_list(8, width=2)
    version = number(1)
    assert version <= 6, "the snapshot has an unknown layout"
    skip_list(16, width=1)  # The applied entry.
    data.read(44)
    lengths = {"epochs": skip_list(16), "producers": number(4)}
    for _ in range(lengths["producers"]):
        data.read(10)
        skip_list(24)
    if version >= 3:
        data.read(16)
        skip_list(16, width=1)  # The maturing tombstones.
        skip_list(34)  # The open transactions.
        lengths["aborted"] = skip_list(24)
        data.read(24)
        skip_list(8, width=1)  # The end of the records.
        lengths["ended"] = skip_list(22)
    return lengths


def roll(client, topic, folder, segment_bytes):
    """Fills the active segment, so that a checkpoint has the current state."""
    for _ in range(2):
        send(client, produce(topic, batch(bytes(segment_bytes))))
    wait_until(lambda: max(folder.glob("*.log")).with_suffix(".start").exists(), "a checkpoint")


def abort_with_new_id(client, topic):
    name = secrets.token_hex(8).encode()
    name = struct.pack(">h", len(name)) + name

    def call(api, body, error_at):
        def attempt():
            response = client.call(request(api, 0, name + body))
            return struct.unpack_from(">h", response, error_at) == (0,) and response

        return wait_until(attempt, f"a success of API {api}")

    identity = call(22, struct.pack(">i", 60_000), -12)[-10:]  # InitProducerId
    call(24, identity + one_topic(topic, [bytes(4)]), -2)  # AddPartitionsToTxn
    builder = DefaultRecordBatchBuilder(2, 0, True, *struct.unpack(">qh", identity), 0, MIB)
    builder.append(0, None, None, b"x", [])
    records = builder.build()
    data = one_topic(topic, [struct.pack(">ii", 0, len(records)) + records])
    send(client, request(0, 3, name + struct.pack(">hi", -1, 60_000) + data))
    call(26, identity + b"\0", -2)  # EndTxn


def test_deleted_topics_leave_nothing_behind(start, stack, age):
    cluster = start(*SMALL_LOGS)
    data = cluster.folder / "data1"
    channel = stack.enter_context(closing(Pika(cluster))).channel(heartbeat=0)

    def load():
        for _ in range(400):
            channel.queue_delete(channel.queue_declare("", exclusive=True).method.queue)

    items = {
        "metadata log, bytes": (lambda: size(data / "metadata"), 3 * SEGMENT),
        "metadata view, bytes": (lambda: size(data / "view"), 4 * MIB),
        "votes.log, bytes": (lambda: size(data, "votes.log"), 64 * KIB),
        "entries of data_dir": (lambda: len(list(data.iterdir())), 10),
    }
    age("400 temporary queues", load, items)


def test_a_coordinator_drops_old_commits(start, age):
    cluster = start(*SMALL_LOGS)
    cluster.create(["orders"], 4)
    log = cluster.folder / "data1" / COORDINATOR
    groups = [f"group-{number}" for number in range(10)]
    items = {"coordinator log, bytes": (lambda: size(log), 3 * SEGMENT)}
    age("500 commits", lambda: abandon(cluster, groups * 50, "orders", 4), items)


def test_the_journal_is_drained(start, stack, age):
    cluster = start()
    cluster.create(["orders"], 20)
    client = stack.enter_context(Connection(cluster.bootstrap))
    frame = produce("orders", batch(bytes(8 * KIB)), range(20))

    def journal():
        return size(cluster.folder / "data1", "*.journal")

    def load():
        for _ in range(100):
            send(client, frame)

    wait_until(lambda: client.call(frame) and journal(), "the journal to be used")
    # With so few partitions, a file is drained at 8 MiB.
    age("2,000 writes of 8 KiB", load, {"journal, bytes": (journal, 3 * 9 * MIB)})


def test_a_partition_forgets_old_transactions(start, stack, age):
    cluster = start(*CLEAN)
    folder = create(cluster, "orders", f"segment.bytes={512 * KIB}")
    clients = [stack.enter_context(Connection(cluster.bootstrap)) for _ in range(20)]
    abandon(cluster, ["billing"], "orders", 1)  # Creates the coordinator.
    pool = stack.enter_context(ThreadPoolExecutor(len(clients)))

    def abort(client):
        for _ in range(55):
            abort_with_new_id(client, "orders")

    def load():
        list(pool.map(abort, clients))
        roll(clients[0], "orders", folder, 512 * KIB)

    items = {
        "aborted transactions": (lambda: list_lengths(folder)["aborted"], 4096),
        "ended transactions": (lambda: list_lengths(folder)["ended"], 10_000),
        "producers": (lambda: list_lengths(folder)["producers"], 10_000),
        "checkpoint, bytes": (lambda: len(checkpoint(folder)), MIB),
    }
    age("1,100 aborts, each with a new id", load, items)


def test_a_partition_forgets_old_leader_epochs(start, stack, age):
    cluster = start(size=3)
    folder = create(cluster, "orders", f"segment.bytes={SEGMENT}")
    clients, admins = {}, {}
    for broker in cluster.ids:
        clients[broker] = stack.enter_context(Connection(cluster.addresses[broker]))
        channel = stack.enter_context(grpc.insecure_channel(cluster.listeners["client"][broker]))
        admins[broker] = admin_services.AdminServiceStub(channel)
    frame = produce("orders", batch(b"x"))
    transfer = admin_pb.TransferLeaderRequest(items=[{"topic": "orders"}])

    def write():
        """Returns the leader. An epoch without a record would not be kept."""
        acks = (broker for broker in clients if produced(clients[broker].call(frame))[0] == 0)
        return next(acks, None)

    def load():
        for _ in range(120):
            admins[wait_until(write, "a leader")].TransferLeader(transfer, TIMEOUT_S)
        roll(clients[wait_until(write, "a leader")], "orders", folder, SEGMENT)

    items = {
        "leader epochs": (lambda: list_lengths(folder)["epochs"], 1000),
        "votes.log, bytes": (lambda: size(folder.parent, "votes.log"), 64 * KIB),
    }
    age("120 leader changes", load, items)


def test_a_queue_forgets_finished_records(start, stack, age):
    cluster = start(*CLEAN)
    folder = create(cluster, "jobs", f"segment.bytes={SEGMENT}", f"retention.bytes={SEGMENT}")
    cluster.cli.run("queue", "create", "jobs")
    client = stack.enter_context(Connection(cluster.bootstrap))
    frame = produce("jobs", updates(100, b"x" * 100))

    def load():
        for _ in range(5):
            send(client, frame)
            assert len(cluster.cli.run("queue", "receive", "jobs", "-n", 100).split()) == 100

    items = {
        "checkpoint with the queue's table, bytes": (lambda: len(checkpoint(folder)), 10 * KIB),
        "queue's log, bytes": (lambda: size(folder), 6 * SEGMENT),
    }
    age("500 acked records", load, items)


def test_the_bucket_drops_superseded_objects(start, stack, tmp_path, age):
    bucket = tmp_path / "bucket"
    bucket.mkdir()
    remote = ('remote.delete_after = "1s"', 'remote.offsets_every = "1s"')
    cluster = start(*CLEAN, f'remote.url = "{bucket.as_uri()}"', *remote)
    limits = (f"segment.bytes={SEGMENT}", f"retention.bytes={4 * SEGMENT}")
    create(cluster, "orders", "remote.storage.enable=true", *limits)
    client = stack.enter_context(Connection(cluster.bootstrap))
    folders = {
        "data objects": ("*/topics/*/0/data/*", 6),
        "manifests": ("*/topics/*/0/manifests/*", 1),
        "metadata snapshots": ("*/metadata/*", 1),
        "offset snapshots": ("*/offsets/0/*", 1),
    }

    def load():
        before = {pattern: set(bucket.glob(pattern)) for pattern, _ in folders.values()}
        abandon(cluster, ["billing"], "orders", 1)
        cluster.cli.run("topic", "config", "orders", "--set", f"retention.ms={int(time.time())}")
        for _ in range(10):
            send(client, produce("orders", batch(bytes(SEGMENT))))
            cluster.cli.run("remote", "flush", "orders")
        wait_until(
            lambda: all(set(bucket.glob(pattern)) - old for pattern, old in before.items()),
            "new objects of each kind",
        )

    items = {}
    for name, (pattern, bound) in folders.items():
        items[name] = (lambda pattern=pattern: len(list(bucket.glob(pattern))), bound)
    items["manifest, bytes"] = (lambda: size(bucket, folders["manifests"][0]), KIB)
    items["bucket, bytes"] = (lambda: size(bucket), 7 * SEGMENT)
    age("10 uploads, a commit and a config change", load, items)


def test_retention_bounds_the_audit_topic(start, monkeypatch, age):
    token = f"tl_{secrets.token_hex(8)}_{secrets.token_hex(32)}"
    monkeypatch.setenv("TIDELOG_TOKEN", token)
    digest = hashlib.sha256(token.encode()).hexdigest()
    security = ('security.authorization = "warn"', f'security.admin_token_sha256 = ["{digest}"]')
    cluster = start(*CLEAN, *security)
    create(cluster, "orders")
    limits = ("--set", f"segment.bytes={4 * KIB}", "--set", f"retention.bytes={4 * KIB}")
    wait_until(lambda: cluster.cli.succeeds("topic", "config", "__audit", *limits, "-y"), "__audit")
    folder = replica(cluster, "__audit")

    def load():
        expected = cluster.metric("tidelog_audit_events_total") + 30
        for days in range(30):
            cluster.cli.run("topic", "config", "orders", "--set", f"segment.ms={days + 1}d")
        wait_until(lambda: cluster.metric("tidelog_audit_events_total") >= expected, "the events")

    age("30 audited changes", load, {"audit topic, bytes": (lambda: size(folder), 24 * KIB)})


def test_the_key_index_drops_removed_records(start, stack, age):
    cluster = start(*CLEAN)
    configs = ("key.index=true", "dedup.window.ms=60000", "cleanup.policy=compact")
    create(cluster, "table", *configs, f"segment.bytes={256 * KIB}")
    index = cluster.folder / "data1" / "index"
    client = stack.enter_context(Connection(cluster.bootstrap))
    frame = produce("table", updates(1000, b"x"))

    def load():
        # The broker sweeps the index at most once a minute, so each history must last that long.
        for _ in range(300):
            send(client, frame)
            time.sleep(0.2)
        cluster.cli.run("key", "get", "table", "key-0")

    items = {
        "key index's tables, bytes": (lambda: size(index, "keyspaces/**/*"), 64 * MIB),
        "key index with its journals, bytes": (lambda: size(index), 192 * MIB),
    }
    age("300,000 updates of 100 keys", load, items)
