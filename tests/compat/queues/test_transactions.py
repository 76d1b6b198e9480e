"""A queue counts messages, not offsets, and keeps transactions whole."""

import time

import pytest
from harness.amqp import declare, drain, numbers, send
from harness.processes import TIMEOUT_S, wait_until
from harness.rdkafka import COMPACT
from harness.transactions import has_open_transaction

from .operations import begin

pytestmark = pytest.mark.tidelog_only


@pytest.mark.parametrize("overflow", ["drop-head", "reject-publish"])
def test_aborted_records_do_not_count_against_a_length_limit(channel, rdkafka, overflow):
    queue = declare(channel, {"x-max-length": 10, "x-overflow": overflow})
    send(channel, queue, *numbers(3))
    begin(rdkafka, queue, ["aborted"] * 20).abort_transaction(TIMEOUT_S)
    send(channel, queue, b"3")
    taken = []
    wait_until(lambda: taken.extend(drain(channel, queue)) or b"3" in taken, "the last message")
    assert taken == numbers(4)


@pytest.mark.parametrize("move", ["start", "purge", "seek"])
def test_moving_to_the_end_keeps_an_open_transaction_whole(operator, rdkafka, topic, move):
    if move != "start":
        operator.run("queue", "create", topic)
    producer = begin(rdkafka, topic, ["debit"])
    commands = {
        "start": ["create", topic, "--from", "end"],
        "purge": ["purge", topic, "-y"],
        "seek": ["seek", topic, "--to", "end", "-y"],
    }
    operator.run("queue", *commands[move])
    producer.produce(topic, "credit", key="k")
    producer.commit_transaction(TIMEOUT_S)
    assert operator.take(topic, 1) == ["debit"]
    assert operator.take(topic, 1) == ["credit"]


def test_an_open_transaction_does_not_hold_up_a_send(operator, rdkafka):
    topic = rdkafka.create_topic(config={"key.index": "true"})
    operator.run("queue", "create", topic, "--dedup-window", "1m")
    producer = begin(rdkafka, topic, ["open"])
    for _ in range(2):
        operator.run("queue", "send", topic, "job", "--id", "one")
    producer.abort_transaction(TIMEOUT_S)
    assert operator.take(topic, 1) + operator.take_all(topic) == ["job"]


def test_sends_and_appends_share_their_ids_behind_an_open_transaction(operator, rdkafka):
    topic = rdkafka.create_topic(config={"key.index": "true"})
    operator.run("queue", "create", topic, "--dedup-window", "1m")
    producer = begin(rdkafka, topic, ["open"])
    for _ in range(2):
        operator.run("key", "append", topic, "k", "job", "--id", "one")
    operator.run("queue", "send", topic, "job", "-k", "k", "--id", "one")
    producer.abort_transaction(TIMEOUT_S)
    assert operator.take(topic, 1) + operator.take_all(topic) == ["job"]


@pytest.mark.slow
def test_compacted_records_are_counted_as_dropped(operator, rdkafka):
    topic = rdkafka.create_topic(config=COMPACT | {"queue.protection": "false"})
    assert "compacted" in operator.run("queue", "create", topic)
    sent = 0

    def is_compacted():
        nonlocal sent
        operator.run("queue", "send", topic, str(sent), "-k", "same")
        sent += 1
        return operator.log_start(topic) > 0

    wait_until(is_compacted, "compaction")
    # A queue keeps the records that it has read for two seconds.
    time.sleep(3)
    taken = operator.take_all(topic)
    assert len(taken) + operator.counts(topic)["dropped"].get("compacted", 0) == sent


def test_an_export_times_out_at_an_open_transaction(operator, rdkafka, topic, tmp_path):
    producer = begin(rdkafka, topic, ["open"])
    exported = operator.attempt("topic", "export", topic, "--to", tmp_path / "backup", "--wait=1s")
    producer.abort_transaction(TIMEOUT_S)
    assert exported.returncode == 1
    assert "open transaction" in exported.stderr


def test_a_seek_past_an_open_transaction_counts_what_it_skips(operator, rdkafka, name):
    operator.run("queue", "create", name)
    producer = begin(rdkafka, name, ["open"])
    operator.run("queue", "send", name, "a", "b")
    operator.run("queue", "seek", name, "--to", "end", "-y")
    producer.commit_transaction(TIMEOUT_S)
    assert operator.take(name, 1) + operator.take_all(name) == ["open"]
    assert operator.counts(name)["dropped"]["skipped"] >= 2


def test_a_redrive_returns_a_record_that_a_seek_into_a_transaction_skipped(operator, rdkafka, name):
    operator.run("queue", "create", name)
    producer = begin(rdkafka, name, ["open"])
    operator.run("queue", "send", name, "job")
    producer.commit_transaction(TIMEOUT_S)
    operator.take(name, 1)
    operator.take(name, 1, "--then", "reject")
    wait_until(lambda: operator.counts(name)["dying"] == 0, "the dead letter")
    operator.run("queue", "seek", name, "--to", 2, "-y")
    operator.run("queue", "redrive", name, "-y")
    assert sorted(operator.take_all(name)) == ["job", "open"]


def test_a_restore_does_not_bring_back_what_a_purge_removed(operator, rdkafka, name, tmp_path):
    operator.run("queue", "create", name)
    producer = begin(rdkafka, name, ["open"])
    operator.run("queue", "send", name, "purged")
    operator.run("queue", "purge", name, "-y")
    producer.commit_transaction(TIMEOUT_S)
    wait_until(lambda: not has_open_transaction(rdkafka, name), "the marker")
    operator.restore(name, tmp_path)
    assert operator.take_all(name) == ["open"]
