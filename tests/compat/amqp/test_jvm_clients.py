"""Spring AMQP, and RabbitMQ's PerfTest with its Java client."""

import re
from collections.abc import Callable
from pathlib import Path
from statistics import median

import pytest
from harness.amqp import Channel, Pika, ready
from harness.clusters import Cluster
from harness.installed import Installed
from harness.processes import TIMEOUT_S, Command, Process, run
from harness.rdkafka import unique

pytestmark = pytest.mark.jvm

PERF_TEST = "com.rabbitmq.perf.PerfTest"
WORKLOAD = ("--quorum-queue", "--size", 1024, "--confirm", 500, "--qos", 500)
WARM_UP_S = 25
MEASURED_S = 15
SECOND = re.compile(r"sent: (\d+).*received: (\d+).*consumer latency: \d+/(\d+)/\d+/\d+/(\d+)")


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


@pytest.mark.measure
@pytest.mark.parametrize("rate", [None, 1000], ids=["unlimited", "1000 per second"])
def test_perf_test_throughput_and_latency(
    installed: Installed, own_cluster: Cluster, report: Callable[[str], None], rate: int | None
) -> None:
    java = installed.java("perf-test", flags=["-Xmx768m"])
    args = ["--time", WARM_UP_S + MEASURED_S, *(["--rate", rate] if rate else [])]
    output = perf_test(java, Pika(own_cluster), "measured", *args)
    # PerfTest's own summary includes the time in which its JVM compiles, so use its later seconds.
    seconds = SECOND.findall(output)[WARM_UP_S:]
    assert seconds, output
    sent, received, p50, p99 = (median(map(int, column)) for column in zip(*seconds, strict=True))
    report(
        f"{type(own_cluster).__name__}, rate {rate or 'unlimited'}, the median second: "
        f"sent {sent:.0f}, received {received:.0f}, p50 {p50:.0f} µs, p99 {p99:.0f} µs"
    )
