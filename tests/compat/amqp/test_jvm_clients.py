"""Spring AMQP, and RabbitMQ's PerfTest with its Java client."""

from pathlib import Path

import pytest
from harness.amqp import Channel, Pika, ready
from harness.installed import Installed
from harness.processes import TIMEOUT_S, Command, Process, run
from harness.rdkafka import unique

pytestmark = pytest.mark.jvm

PERF_TEST = "com.rabbitmq.perf.PerfTest"
WORKLOAD = ("--quorum-queue", "--size", 1024, "--confirm", 500, "--qos", 500)


def perf_test(java: Command, clients: Pika, queue: str, *args: str | int) -> str:
    uris = ",".join(clients.url(broker) for broker in clients.addresses)
    command = [*java, PERF_TEST, "--uris", uris, "--queue", queue, *WORKLOAD, *args]
    return run(command, timeout=5 * TIMEOUT_S).stdout


def test_a_spring_service_routes_confirms_dead_letters_replies_and_commits(
    installed: Installed, clients: Pika, tmp_path: Path
) -> None:
    settings = {
        "addresses": ",".join(clients.addresses.values()),
        "publisher-confirm-type": "correlated",
        "publisher-returns": "true",
        "template.reply-timeout": "60s",
    }
    command = [*installed.java("spring-amqp", "spring-amqp"), "billing.Billing"]
    command += [f"--spring.rabbitmq.{key}={value}" for key, value in settings.items()]
    expected = ["confirmed tea", "confirmed poison", "returned stray", "tea costs 3"]
    expected += ["billed tea", "dead poison", "audited tea", "audited poison", "receipt committed"]
    with Process(command, tmp_path / "billing") as service:

        def events() -> list[str]:
            return [line[2:] for line in service.lines() if line.startswith("> ")]

        service.wait_until(lambda: len(events()) >= len(expected), "all events", 2 * TIMEOUT_S)
        assert sorted(events()) == sorted(expected)


def test_perf_test_consumes_all_that_it_publishes(
    installed: Installed, clients: Pika, channel: Channel
) -> None:
    java, queue = installed.java("perf-test"), unique("queue")
    perf_test(java, clients, queue, "--producers", 2, "--pmessages", 2000, "--consumers", 0)
    assert ready(channel, queue) == 4000
    output = perf_test(java, clients, queue, "--pmessages", 2000, "--cmessages", 6000)
    assert "receiving rate avg" in output
    assert ready(channel, queue) == 0
