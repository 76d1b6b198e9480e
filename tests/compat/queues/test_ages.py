"""A record's age starts when a queue can deliver it, by the cluster's clock."""

import time
from urllib.request import urlopen

import pytest
from harness.amqp import declare, get, send
from harness.processes import TIMEOUT_S, wait_until
from sqs.clients import Queue, bodies

from .operations import begin, record

pytestmark = pytest.mark.tidelog_only

DAY_MS = 86_400_000


def test_an_old_event_time_does_not_expire_a_message(sqs, rdkafka):
    queue = Queue(sqs)
    old = int(time.time() * 1000) - 5 * DAY_MS
    rdkafka.produce(queue.name, [record(b"late event", timestamp=old)])
    assert bodies(queue.receive()) == ["late event"]


@pytest.mark.slow
def test_time_behind_an_open_transaction_does_not_count(operator, rdkafka, name):
    operator.run("queue", "create", name, "--ttl", "8s")
    producer = begin(rdkafka, name, ["inside"])
    operator.run("queue", "send", name, "behind")
    time.sleep(9)
    producer.commit_transaction(TIMEOUT_S)
    assert operator.take(name, 2) == ["inside", "behind"]


def test_a_seek_starts_the_ttl_again(operator, name):
    operator.run("queue", "create", name, "--ttl", "3s", "--no-dead-letter-queue")
    operator.run("queue", "send", name, "job")
    wait_until(lambda: operator.counts(name)["ready"] == 0, "the expiry")
    operator.run("queue", "seek", name, "--to", "start", "-y")
    assert operator.take_all(name) == ["job"]


@pytest.mark.slow
def test_a_longer_retention_period_saves_a_message_that_was_received(sqs):
    queue = Queue(sqs, MessageRetentionPeriod=60)
    queue.send("failed once")
    queue.receive(VisibilityTimeout=1)
    queue.call("set_queue_attributes", Attributes={"MessageRetentionPeriod": "86400"})
    time.sleep(62)
    assert bodies(queue.receive()) == ["failed once"]


def test_a_delay_is_a_duration_that_a_copy_does_not_repeat(channel):
    queue = declare(channel)
    send(channel, queue, b"later", headers={"tidelog-delay-ms": "1500"})
    assert channel.basic_get(queue)[0] is None
    assert "tidelog-delay-ms" not in get(channel, queue).properties.headers


def test_every_drop_is_counted_with_its_reason(cluster, operator, channel):
    queue = declare(channel, {"x-max-length": 2})
    send(channel, queue, b"evicted", b"rejected", b"purged")
    wait_until(lambda: operator.counts(queue)["ready"] == 2, "the eviction")
    channel.basic_reject(get(channel, queue).tag, requeue=False)
    channel.queue_purge(queue)
    send(channel, queue, b"expired", expiration="1")
    expected = {"maxlen": 1, "rejected": 1, "purged": 1, "expired": 1}
    wait_until(lambda: operator.counts(queue).get("dropped") == expected, "the counters")
    assert "maxlen" in operator.run("queue", "describe", queue)
    wait_until(lambda: queue in operator.run("cluster", "health"), "the health warning")
    pages = [urlopen(f"http://{it}/metrics").read() for it in cluster.listeners["http"].values()]
    samples = [line for line in b"".join(pages).decode().splitlines() if queue in line]
    assert sum(line.startswith("tidelog_queue_lifetime_drops") for line in samples) == 4
