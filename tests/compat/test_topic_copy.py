"""`topic copy`, and the preview of `topic add-partitions`."""

from collections import defaultdict

import grpc
import pytest
from harness.processes import TIMEOUT_S, Process, run, wait_until
from harness.rdkafka import unique
from harness.records import BASE_TIME_MS, Record
from harness.transactions import read_all

pytestmark = pytest.mark.tidelog_only

key_pb, key_rpc = grpc.protos_and_services("tidelog/v1/key.proto")


def histories(rdkafka, topic):
    """Each key's records, which must be in one partition."""
    found, homes = defaultdict(list), {}
    for it in read_all(rdkafka, topic):
        assert homes.setdefault(it.key(), it.partition()) == it.partition()
        found[it.key()].append((it.value(), it.timestamp(), it.headers()))
    return found


def send(producer, topic, keys):
    for number, key in enumerate(keys):
        producer.produce(topic, str(number), str(key))
    assert producer.flush(TIMEOUT_S) == 0


@pytest.mark.slow
def test_versions_survive_two_copies_that_are_killed(cluster, cli, rdkafka, tmp_path):
    config = {"key.versions": "true", "cleanup.policy": "compact", "key.partition.delimiter": "/"}
    topic = rdkafka.create_topic(3, config)
    with grpc.insecure_channel(
        cluster.listeners["client"][1], [("grpc.enable_http_proxy", 0)]
    ) as channel:
        for turn, row in enumerate([*range(1_000), *range(0, 1_000, 2), *range(0, 1_000, 3)]):
            records = [
                {"record": {"key": b"%d/%d" % (row, seat), "value": b"%d" % turn}}
                for seat in range(100)
            ]
            request = key_pb.KeyAppendRequest(topic=topic, records=records)
            key_rpc.KeyServiceStub(channel).Append(request, timeout=TIMEOUT_S)
    cli.run("key", "append", topic, "1/1", "--delete")

    def size(name):
        if name not in rdkafka.topics():
            return 0
        return sum(
            it["high_watermark"] or 0
            for it in cli.query("topic", "describe", name)[0]["partitions"]
        )

    for version, partitions in [(3, 8), (4, 2)]:
        expected, target = histories(rdkafka, topic), unique("copy")
        assert len(expected) == 100_000
        command = ["topic", "copy", topic, target, "--partitions", partitions, "--resume", "-y"]
        for _ in range(2):
            before = size(target)
            with Process([*cli.command, *command], tmp_path / "copy") as copy:
                copy.wait_until(
                    lambda target=target, before=before: size(target) > before, "records"
                )
            assert size(target) < size(topic)
        cli.run(*command)
        assert histories(rdkafka, target) == expected
        assert "read-only" in cli.error("key", "append", topic, "0/0", "late")
        cli.run("key", "append", target, "0/0", "next", "--expect", version)
        cli.run("key", "append", target, f"7/{version}", "next", "--expect", 1)
        assert rdkafka.topic_config(target)["cleanup.policy"].value == "compact"
        topic = target


def test_a_copy_has_the_committed_records_where_their_producer_would_put_them(cli, rdkafka, group):
    topic, target = rdkafka.create_topic(3), unique("copy")
    producer = rdkafka.producer(transactional_id=unique("id"))
    producer.init_transactions(TIMEOUT_S)
    for end in (
        producer.commit_transaction,
        producer.abort_transaction,
        producer.commit_transaction,
    ):
        producer.begin_transaction()
        send(producer, topic, [*range(100)] * 2)
        end(TIMEOUT_S)
    wait_until(lambda: len(read_all(rdkafka, topic)) == 400, "the markers")
    cli.run("schema", "register", f"{topic}-value", "-", "--type", "avro", stdin='"int"')
    cli.run("queue", "create", f"{topic}-jobs", "--topic", topic)
    rdkafka.commit(group, topic, 1)

    command = ["topic", "copy", topic, target, "--partitions", 5, "-y"]
    refusal = cli.error(*command)
    assert f'group {group} has unread records, queue "{topic}-jobs" has unfinished' in refusal
    cli.run("consume", topic, "-g", group, "--until", "end")
    cli.run("queue", "purge", f"{topic}-jobs", "-y")
    assert cli.query(*command)["partitioner"] == "crc32"
    assert histories(rdkafka, target) == histories(rdkafka, topic)
    assert sum(rdkafka.committed(group, target).values()) == 400
    assert "int" in cli.run("schema", "get", f"{target}-value")
    send(rdkafka.producer(), target, range(100))
    assert {len(records) for records in histories(rdkafka, target).values()} == {5}


@pytest.mark.parametrize("cause", ["interrupted", "already exists"])
def test_a_copy_that_fails_before_it_has_a_target_leaves_its_source_writable(
    cli, rdkafka, tmp_path, cause
):
    topic, target = rdkafka.create_topic(1), unique("copy")
    producer = rdkafka.producer(transactional_id=unique("id"))
    producer.init_transactions(TIMEOUT_S)
    # The copy waits for this transaction.
    producer.begin_transaction()
    send(producer, topic, range(10))

    def is_read_only():
        return cli.query("topic", "describe", topic)[0]["mode"] != "writable"

    command = ["topic", "copy", topic, target, "--partitions", 2, "--partitioner", "crc32", "-y"]
    with Process([*cli.command, *command], tmp_path / "copy") as copy:
        copy.wait_until(is_read_only, "a read-only source")
        if cause == "interrupted":
            copy.stop()
        else:
            cli.run("topic", "create", target, "--partitions", 2)
        producer.commit_transaction(TIMEOUT_S)
        wait_until(copy.has_exited, "the end of the copy")
        assert cause in copy.stderr()
    assert not is_read_only()
    assert target not in rdkafka.topics() or not read_all(rdkafka, target)


def test_keys_that_match_no_hash_need_a_partitioner(cli, rdkafka):
    topic = rdkafka.create_topic(3)
    cli.run("produce", topic, "-p", 0, "-K", ":", stdin="".join(f"{n}:v\n" for n in range(50)))
    command = ["topic", "copy", topic, unique("copy"), "--partitions", 2, "-y"]
    assert "match no known hash" in cli.error(*command)
    cli.run("produce", topic, stdin="still writable\n")
    assert cli.query(*command, "--partitioner", "murmur2")["records"] == 51


@pytest.mark.parametrize(
    "hash_name", ["crc32", "fnv1a", pytest.param("murmur2", marks=pytest.mark.jvm)]
)
def test_the_preview_names_the_hash_and_the_share_of_keys_that_move(
    cli, rdkafka, installed, report, hash_name
):
    topic, keys = rdkafka.create_topic(3), 30_000

    def produce():
        if hash_name == "murmur2":
            command = ["Sequence", "produce", rdkafka.bootstrap, topic, keys, BASE_TIME_MS]
            run([*installed.java("kafka4", "clients"), *command], f"{keys}\n0\n")
        else:
            config = {"partitioner": "fnv1a"} if hash_name == "fnv1a" else {}
            send(rdkafka.producer(**config), topic, range(keys))

    produce()
    preview = cli.query("topic", "add-partitions", topic, "--total", 8, "--dry-run")
    assert preview["hashes"] == [hash_name]
    assert cli.query("topic", "add-partitions", topic, "--total", 8, "-y")["added"] == 5
    rdkafka.wait_for_topic(topic, 8)
    produce()
    moved = (
        100 * (len({(it.key(), it.partition()) for it in read_all(rdkafka, topic)}) - keys) / keys
    )
    report(f"{hash_name}: {preview['moved_percent']:.1f} % predicted, {moved:.1f} % moved")
    assert abs(preview["moved_percent"] - moved) < 2


def test_the_first_queue_of_a_copy_delivers_the_records_that_came_before_it(cli):
    source, target = unique("jobs"), unique("jobs")
    queues = lambda: [it["queue"] for it in cli.query("queue", "list") if it["topic"] == target]
    cli.run("queue", "create", source)
    cli.run("queue", "send", source, "done")
    cli.run("queue", "receive", source)
    cli.run("topic", "copy", source, target, "--partitions", 2, "-y")
    assert [name[:5] for name in queues()] == ["copy-"]
    cli.run("produce", target, stdin="early\n")
    cli.run("queue", "create", target)
    assert queues() == [target]
    assert cli.run("queue", "receive", target, "-n", 2, "--wait", "2s") == "early\n"


def grow_compacted_topic(cli, rdkafka, later_ms):
    """Writes 40 keys to 2 partitions, and all but the last 10 again to 3, some as tombstones."""
    topic = rdkafka.create_topic(2, {"cleanup.policy": "compact"})
    old = {b"%d" % key: b"old" for key in range(40)}
    new = {b"%d" % key: b"new" if key % 3 else None for key in range(30)}
    cli.produce(topic, [Record(0, BASE_TIME_MS, *pair) for pair in old.items()])
    cli.run("topic", "add-partitions", topic, "--total", 3, "-y")
    rdkafka.wait_for_topic(topic, 3)
    cli.produce(topic, [Record(0, BASE_TIME_MS + later_ms, *pair) for pair in new.items()])
    return topic, old | new


def test_a_copy_of_a_compacted_topic_that_gained_partitions_has_the_newest_values(cli, rdkafka):
    topic, expected = grow_compacted_topic(cli, rdkafka, later_ms=1_000)
    target = unique("copy")
    command = ["topic", "copy", topic, target, "--partitions", 4, "-y"]
    assert "--partitioner" in cli.error(*command)
    cli.run(*command, "--partitioner", "murmur2")
    assert {key: found[-1][0] for key, found in histories(rdkafka, target).items()} == expected


def test_a_copy_is_refused_if_timestamps_and_the_hash_disagree_on_the_newest_value(cli, rdkafka):
    topic, _ = grow_compacted_topic(cli, rdkafka, later_ms=-1_000)
    command = ["topic", "copy", topic, unique("copy"), "--partitions", 4, "-y"]
    assert "key" in cli.error(*command, "--partitioner", "murmur2")
    cli.run("produce", topic, "-k", "key", stdin="still writable\n")


def test_a_copy_counts_the_keys_whose_tombstones_may_be_gone(cli, rdkafka):
    topic, _ = grow_compacted_topic(cli, rdkafka, later_ms=1_000)
    command = ["topic", "copy", topic, unique("copy"), "--partitions", 4, "-y"]
    warnings = run([*cli.command, *command, "--partitioner", "murmur2"]).stderr
    assert "only outside their current partition" in warnings
    assert "kept its order" not in warnings
