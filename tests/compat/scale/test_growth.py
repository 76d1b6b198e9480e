"""Prints the CPU time of an operation among few objects, and among ten times as many."""

import json
import time
from contextlib import closing
from urllib.request import Request, urlopen

import pytest
from harness.amqp import Pika
from harness.console import Http
from harness.rdkafka import unique

from .crowds import Connection, abandon, batch, produce, request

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
        "create a topic": (lambda: cluster.cli.run("topic", "create", unique("new")), 50),
    }
    costs = []
    for numbers in range(500), range(550, 5000):
        cluster.create([f"idle-{number}" for number in numbers])
        cluster.settle()
        costs.append({name: cost_ms(cluster, *measured) for name, measured in operations.items()})
    assert cluster.metric("tidelog_limit_reached_total") == 0
    report(table("CPU ms with 500 and 5,000 topics", *costs))


def test_abandoned_groups(start, report):
    cluster = start()
    cluster.create(["orders"], 12)
    costs = []
    for numbers in range(2000), range(2000, 20_000):
        abandon(cluster, [f"console-{number}" for number in numbers], "orders", 12)
        # After a restart, the broker measures no lag until it is scraped.
        cluster.brokers[1].stop()
        cluster.start(1)
        cluster.wait_until_healthy()
        time.sleep(10)
        unscraped = cost_ms(cluster, lambda: time.sleep(1), 20)
        cluster.settle()
        scraped = cost_ms(cluster, lambda: time.sleep(1), 20)
        costs.append({"one idle second": unscraped, "the same while lag is measured": scraped})
    assert cluster.metric("tidelog_consumer_groups") == 20_000
    report(table("CPU ms with 2,000 and 20,000 abandoned groups", *costs))
