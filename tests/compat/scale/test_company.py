"""Three brokers with the default limits serve a company, while its clients come and go."""

import os
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from itertools import count
from statistics import median
from threading import Event
from urllib.request import urlopen

import pytest
from confluent_kafka import Consumer, Producer
from harness.amqp import Pika, get, send
from harness.console import Http
from harness.processes import Process, wait_until

from .crowds import API_VERSIONS, abandon, connect_all

pytestmark = [pytest.mark.scale, pytest.mark.tidelog_only]

CHURN_S = 60 * float(os.environ.get("CHURN_MINUTES", "30"))
TOPICS = [f"topic-{number}" for number in range(1000)]
# Each has ten running groups.
ACTIVE = TOPICS[:20]


class KafkaMember:
    def __init__(self, cluster, group, topic):
        self._consumer = Consumer(
            {
                "bootstrap.servers": cluster.bootstrap,
                "group.id": group,
                "auto.offset.reset": "earliest",
            }
        )
        self._consumer.subscribe([topic])
        self._values = []

    def lines(self):
        for message in self._consumer.consume(1000, 0):
            assert not message.error(), message.error()
            self._values.append(message.value().decode())
        return self._values

    def close(self):
        self._consumer.close()


def start_groups(cluster, stack):
    members = {}
    for number, topic in enumerate(ACTIVE * 5):
        native, kafka = f"native-{number}", f"kafka-{number}"
        command = [*cluster.cli.command, "consume", topic, "-g", native, "--from", "start"]
        members[native, topic] = stack.enter_context(Process(command, cluster.folder / native))
        members[kafka, topic] = stack.enter_context(closing(KafkaMember(cluster, kafka, topic)))
    return members


def churn(cluster, stopped):
    """Each round has a new topic, producer, group and AMQP connection, and three queues."""
    for number in count():
        if stopped.wait(0.5):
            return number
        name = f"brief-{number}"
        cluster.cli.run("topic", "create", name)
        cluster.cli.run("produce", name, stdin="x\n")
        assert cluster.cli.run("consume", name, "-g", name, "--from", "start", "-n", 1) == "x\n"
        cluster.cli.run("topic", "delete", name, "--yes")
        with closing(Pika(cluster)) as pika:
            channel = pika.channel(1 + number % 3)
            for _ in range(3):
                queue = channel.queue_declare("", exclusive=True).method.queue
                send(channel, queue, b"x")
                assert get(channel, queue, auto_ack=True).body == b"x"


def check_tools(cluster, members):
    assert len(cluster.cli.query("topic", "list")) >= len(TOPICS)
    assert len(cluster.cli.query("group", "list")) >= 5200
    for path in "/", "/topics", "/groups", "/operations/connections":
        assert Http(cluster).request(path).status == 200, path
    wait_until(lambda: cluster.cli.succeeds("cluster", "health"), "a healthy cluster")

    def all_have_lag():
        pages = "".join(
            urlopen(f"http://{address}/metrics").read().decode()
            for address in cluster.listeners["http"].values()
        )
        return all(
            f'_lag_records{{group="{group}",topic="{topic}"}}' in pages for group, topic in members
        )

    wait_until(all_have_lag, "a lag metric for every running group")


def test_a_company(start, stack, report):
    cluster = start(size=3)
    for first in range(0, len(TOPICS), 200):
        cluster.create(TOPICS[first : first + 200], 3)
        cluster.settle()
    abandon(cluster, [f"console-{number}" for number in range(5000)], TOPICS[0], 3)
    idle = [
        client
        for address in cluster.addresses.values()
        for client in connect_all(stack, address, 1667)
    ]
    members = start_groups(cluster, stack)
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True})
    stopped = Event()
    churning = stack.enter_context(ThreadPoolExecutor()).submit(churn, cluster, stopped)
    stack.callback(stopped.set)

    samples = []
    end = time.monotonic() + CHURN_S
    while time.monotonic() < end and not churning.done():
        step = len(samples)
        for topic in ACTIVE:
            producer.produce(topic, str(step), partition=step % 3)
        assert producer.flush(60) == 0
        for client in idle[step % 100 :: 100]:
            client.call(API_VERSIONS)
        for member in members.values():
            member.lines()
        if step % 15 == 0:
            assert cluster.metric("tidelog_limit_reached_total") == 0
        brokers = cluster.brokers.values()
        samples.append(
            (
                sum(broker.memory() >> 20 for broker in brokers),
                sum(broker.open_files() for broker in brokers),
            )
        )
        time.sleep(1)
    stopped.set()
    report(f"{churning.result()} rounds of churn, and {len(samples)} records for each group")

    expected = set(map(str, range(len(samples))))
    wait_until(
        lambda: all(set(member.lines()) == expected for member in members.values()),
        "every record in every group",
    )
    check_tools(cluster, members)
    width = len(samples) // 6
    for what, values in zip(["MiB", "open files"], zip(*samples, strict=True), strict=True):
        sixths = [median(values[part * width :][:width]) for part in range(6)]
        report(f"{what} of all brokers, in each sixth of the run: {sixths}")
        assert sixths[5] <= 1.05 * sixths[3], what
