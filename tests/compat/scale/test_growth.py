"""Prints the CPU time of an operation among few objects, and among ten times as many."""

import json
import time
from contextlib import closing
from itertools import count
from urllib.request import Request, urlopen

import pytest
from harness.amqp import Pika
from harness.console import Http
from harness.rdkafka import unique

from .crowds import (
    API_VERSIONS,
    Connection,
    abandon,
    batch,
    connect_all,
    produce,
    produced,
    request,
)

pytestmark = [pytest.mark.scale, pytest.mark.tidelog_only]


def cost_ms(cluster, operation, repeats):
    before = cluster.brokers[1].cpu_seconds()
    for _ in range(repeats):
        operation()
    return (cluster.brokers[1].cpu_seconds() - before) * 1000 / repeats


def table(title, small, large):
    rows = [
        f"| {name} | {small[name]:.2f} | {large[name]:.2f} | {large[name] / max(small[name], 0.01):.1f} |"
        for name in small
    ]
    return "\n".join([f"| {title} | Usual | Ten times | Ratio |", "|---|--:|--:|--:|", *rows])


def register_schema(cluster):
    name = unique("schema").replace("-", "_")
    schema = json.dumps({"type": "record", "name": name, "fields": []})
    url = f"http://{cluster.listeners['registry'][1]}/subjects/{name}/versions"
    urlopen(
        Request(url, json.dumps({"schema": schema}).encode(), {"content-type": "application/json"})
    ).close()


def test_topics(start, stack, report):
    cluster = start()
    channel = stack.enter_context(closing(Pika(cluster))).channel(heartbeat=0)
    kafka = stack.enter_context(Connection(cluster.bootstrap))
    record = produce("idle-0", batch(b"x"))
    operations = {
        "register a schema": (lambda: register_schema(cluster), 300),
        "declare and delete a temporary queue": (
            lambda: channel.queue_delete(channel.queue_declare("", exclusive=True).method.queue),
            100,
        ),
        "one produce request": (lambda: kafka.call(record), 1000),
        "Metadata for all topics": (lambda: kafka.call(request(3, 0, bytes(4))), 30),
        "`cluster health`": (lambda: cluster.cli.run("cluster", "health"), 20),
        "`topic list`": (lambda: cluster.cli.run("topic", "list"), 5),
        "metrics page": (lambda: cluster.metric("tidelog_ready"), 10),
        "console overview": (lambda: Http(cluster).request("/"), 10),
        "console topics page": (lambda: Http(cluster).request("/topics"), 10),
        "one idle second": (lambda: time.sleep(1), 10),
        "create a topic": (lambda: cluster.cli.run("topic", "create", unique("new")), 50),
    }
    costs = []
    for numbers in range(500), range(550, 5000):
        cluster.create([f"idle-{number}" for number in numbers])
        cluster.settle()
        costs.append({name: cost_ms(cluster, *measured) for name, measured in operations.items()})
    assert cluster.metric("tidelog_limit_reached_total") == 0
    report(table("CPU ms with 500 and 5,000 topics", *costs))


def idle_ms(cluster):
    return cost_ms(cluster, lambda: time.sleep(1), 20)


@pytest.mark.parametrize("listeners", [[], ["console"]], ids=["plain", "console"])
def test_abandoned_groups(start, report, listeners):
    cluster = start(listeners=listeners)
    cluster.create(["orders"], 12)
    costs = []
    for numbers in range(2000), range(2000, 20_000):
        abandon(cluster, [f"console-{number}" for number in numbers], "orders", 12)
        # This scrapes the broker, which then keeps measuring lag.
        cluster.settle()
        time.sleep(15)
        costs.append(
            {f"one idle second, {'with' if listeners else 'no'} console": idle_ms(cluster)}
        )
    assert cluster.metric("tidelog_consumer_groups") == 20_000
    report(table("CPU ms with 2,000 and 20,000 abandoned groups", *costs))


def test_other_dimensions(start, stack, report):
    cluster = start()
    cluster.create(["orders"])
    kafka = stack.enter_context(Connection(cluster.bootstrap))
    producers = count()

    def new_producer():
        assert produced(kafka.call(produce("orders", batch(b"x", next(producers)))))[0] == 0

    def empty_request():
        kafka.call(API_VERSIONS)

    def new_schema():
        register_schema(cluster)

    rows = {
        "a request among 300 connections": (
            300,
            lambda: connect_all(stack, cluster.bootstrap, 1),
            empty_request,
            5000,
        ),
        "a new producer among 1,000": (1000, new_producer, new_producer, 500),
        "a new schema among 500": (500, new_schema, new_schema, 200),
    }
    small, large = {}, {}
    for name, (usual, add, operation, repeats) in rows.items():
        for costs, more in (small, usual), (large, 9 * usual):
            for _ in range(more):
                add()
            costs[name] = cost_ms(cluster, operation, repeats)
    report(table("CPU ms", small, large))
