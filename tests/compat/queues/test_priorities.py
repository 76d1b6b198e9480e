"""Priorities together with the other protocols, transactions, backups, trims and failovers."""

import pytest
from harness.amqp import closes, get
from harness.processes import TIMEOUT_S, wait_until
from sqs.clients import Queue, bodies

from .operations import Operator, begin

pytestmark = pytest.mark.tidelog_only

PRIORITY = "tidelog-priority"
DELAY = "tidelog-delay-ms"


def send(operator, name, priority, *values):
    operator.run("queue", "send", name, "--priority", priority, *values)


def create(operator, name, *flags):
    operator.run("queue", "create", name, "--priority-max", 9, *flags)


def test_every_protocol_sets_and_follows_priorities(operator, rdkafka, channel, sqs, name):
    create(operator, name)
    producer = rdkafka.producer()
    for value, priority in [("not a number", "high"), ("3", "3"), ("above", "1000")]:
        producer.produce(name, value, headers={PRIORITY: priority})
    assert producer.flush(TIMEOUT_S) == 0
    send(operator, name, 5, "5")
    assert operator.take(name, 1) == ["above"]
    message = get(channel, name, auto_ack=True)
    assert (message.body, message.properties.priority) == (b"5", 5)
    assert bodies(Queue(sqs, name).receive(2)) == ["3", "not a number"]


def test_bad_input_is_refused_with_its_cause(operator, name):
    refused = operator.attempt("queue", "create", name, "--priority-max", 1, "--ordered")
    assert "--ordered" in refused.stderr
    create(operator, name)
    refused = operator.attempt("queue", "send", name, "x", "-H", f"{PRIORITY}=256")
    assert "from 0 to 255" in refused.stderr
    refused = operator.attempt("queue", "create", name, "--priority-max", 8)
    assert "other settings" in refused.stderr


def test_aborted_records_are_neither_counted_nor_delivered(operator, rdkafka, name):
    create(operator, name)
    send(operator, name, 0, "low 1", "low 2")
    begin(rdkafka, name, ["aborted"] * 5).abort_transaction(TIMEOUT_S)
    begin(rdkafka, name, ["committed"]).commit_transaction(TIMEOUT_S)
    send(operator, name, 1, "high")
    wait_until(lambda: operator.counts(name)["ready_min"] == 4, "the commit")
    assert operator.counts(name)["ready"] == 4
    assert operator.take(name, 4) == ["high", "low 1", "low 2", "committed"]


def test_a_delayed_record_has_its_priority_once_it_is_due(operator, name):
    create(operator, name)
    send(operator, name, 0, "low 1", "low 2")
    send(operator, name, 2, "later", "--delay", "1h")
    send(operator, name, 1, "soon", "--delay", "1ms")
    wait_until(lambda: operator.counts(name)["ready_min"] == 3, "the due time")
    assert operator.take(name, 3) == ["soon", "low 1", "low 2"]


def test_a_restored_queue_has_exactly_its_unfinished_records(operator, name, tmp_path):
    create(operator, name)
    send(operator, name, 0, "trimmed")
    assert operator.take(name, 1) == ["trimmed"]
    operator.run("topic", "trim", name, "--before", "end", "-y")
    send(operator, name, 0, "low 1", "low 2", "low 3")
    send(operator, name, 5, "acked 1", "acked 2", "high 1", "high 2", "high 3")
    assert operator.take(name, 2) == ["acked 1", "acked 2"]
    operator.restore(name, tmp_path)
    assert operator.describe(name)["priority_max"] == 9
    assert operator.take(name, 6) == ["high 1", "high 2", "high 3", "low 1", "low 2", "low 3"]
    assert operator.counts(name)["ready"] == 0


def test_a_redrive_after_a_seek_delivers_a_record_once(operator, name):
    create(operator, name)
    send(operator, name, 1, "first", "rejected")
    assert operator.take(name, 1) + operator.take(name, 1, "--then", "reject") == [
        "first",
        "rejected",
    ]
    wait_until(lambda: operator.counts(f"{name}.dlq")["ready"] == 1, "the dead letter")
    operator.run("queue", "seek", name, "--to", "start", "-y")
    operator.run("queue", "redrive", name)
    assert operator.take(name, 2) == ["first", "rejected"]
    assert operator.counts(name)["ready"] == 0


def test_retention_spares_the_backlog_and_a_trim_is_counted(operator, name):
    create(operator, name)
    operator.run("topic", "config", name, "--set", "retention.ms=1000", "-y")
    send(operator, name, 0, *"abcd")
    send(operator, name, 1, "high")
    assert operator.take(name, 2) == ["high", "a"]
    operator.await_retention()
    operator.run("topic", "trim", name, "--before", 3, "-y")
    assert operator.take(name, 1) == ["d"]
    assert operator.counts(name)["dropped"] == {"deleted": 2}


@pytest.mark.slow
def test_an_urgent_record_overtakes_a_backlog_beyond_the_table_after_a_restart(own_cluster, name):
    operator = Operator(own_cluster.cli)
    create(operator, name)
    backlog = 100_000
    operator.run("produce", name, stdin="".join(f"{number}\n" for number in range(backlog)))
    send(operator, name, 9, "acked", "urgent")
    wait_until(lambda: operator.counts(name)["ready_min"] == backlog + 2, "the sorted backlog")
    assert operator.take(name, 1) == ["acked"]
    for broker in (1, 2, 3):
        own_cluster.brokers[broker].kill()
        own_cluster.start(broker)
        own_cluster.wait_until_healthy()
    assert operator.take(name, 3) == ["urgent", "0", "1"]
    assert operator.counts(name)["ready"] == backlog - 2


def produce(rdkafka, name, values, headers):
    producer = rdkafka.producer(linger_ms=1000, batch_num_messages=100_000)
    for value in values:
        producer.produce(name, value, headers=headers)
    assert producer.flush(TIMEOUT_S) == 0


@pytest.mark.slow
def test_delayed_records_do_not_stall_the_ready_records_before_them(operator, rdkafka, name):
    create(operator, name)
    send(operator, name, 0, *"abc")
    produce(rdkafka, name, ["later"] * 61_000, {DELAY: "3600000"})
    wait_until(lambda: operator.counts(name)["delayed"] > 60_000, "the delayed records")
    assert operator.take(name, 3) == ["a", "b", "c"]


def test_a_due_record_does_not_overtake_the_backlog_of_its_priority(operator, name):
    create(operator, name)
    send(operator, name, 0, *"abcd")
    send(operator, name, 0, "due 1", "due 2", "due 3", "--delay", "1ms")
    wait_until(lambda: operator.counts(name)["ready_min"] == 7, "the due time")
    taken = [value for _ in range(7) for value in operator.take(name, 1)]
    assert taken == [*"abcd", "due 1", "due 2", "due 3"]


def test_a_due_record_is_not_evicted_before_older_ones(operator, channel, name):
    channel.queue_declare(name, arguments={"x-max-priority": 9, "x-max-length": 4})
    send(operator, name, 0, *"abc")
    send(operator, name, 0, "due", "--delay", "1ms")
    wait_until(lambda: operator.counts(name)["ready_min"] == 4, "the due time")
    send(operator, name, 1, "x", "y", "z")
    wait_until(lambda: operator.counts(name)["dropped"], "the evictions")
    assert operator.take(name, 4) == ["x", "y", "z", "due"]


def test_a_burst_evicts_only_the_lowest_priority(operator, rdkafka, channel, name):
    channel.queue_declare(name, arguments={"x-max-priority": 9, "x-max-length": 5000})
    producer = begin(rdkafka, name, [])
    for number in range(8192):
        producer.produce(name, str(number), headers={PRIORITY: "9" if number < 4096 else "0"})
    producer.commit_transaction(TIMEOUT_S)
    wait_until(lambda: sum(operator.counts(name)["dropped"].values()) == 3192, "the evictions")
    assert operator.take(name, 1) == ["0"]


def test_a_backup_does_not_bring_back_purged_records(operator, rdkafka, name, tmp_path):
    create(operator, name)
    producer = begin(rdkafka, name, ["open 1"])
    send(operator, name, 0, "purged 1", "purged 2")
    producer.produce(name, "open 2", key="k")
    assert producer.flush(TIMEOUT_S) == 0
    operator.run("queue", "purge", name, "-y")
    producer.commit_transaction(TIMEOUT_S)
    send(operator, name, 0, "later")
    wait_until(lambda: operator.counts(name)["ready_min"] == 3, "the commit")
    operator.restore(name, tmp_path)
    assert operator.take(name, 3) == ["open 1", "open 2", "later"]


def test_a_commit_fails_if_a_seek_has_returned_its_delivery_to_the_backlog(operator, clients, name):
    create(operator, name)
    send(operator, name, 0, "first", "second")
    assert operator.take(name, 1) == ["first"]
    tx = clients.channel()
    tx.tx_select()
    tx.basic_ack(get(tx, name).tag)
    operator.run("queue", "seek", name, "--to", "start", "-y")
    with closes(tx, 406, "has lost its lease"):
        tx.tx_commit()
