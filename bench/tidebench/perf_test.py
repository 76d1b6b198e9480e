"""RabbitMQ's PerfTest, the one load generator for every cluster that speaks AMQP."""

import re
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path
from statistics import median
from typing import Any

from .maven import fetch_jars
from .processes import Failed, Process, cpu_seconds, run_tool
from .workloads import QueueLoad

POM = Path(__file__).resolve().parents[1] / "peers" / "amqp" / "pom.xml"
VERSION = "2.22.1"
CLIENT = (
    "PerfTest with one quorum queue, one publisher with 500 unconfirmed messages, and one consumer "
    "that acks each message, with a prefetch of 500 unless the load names another"
)
FLAGS = ("--quorum-queue", "--queue", "load", "--size", 1024, "--confirm", 500)
# PerfTest runs on a JVM, which compiles for most of this time.
WARM_S = 25
# A consumer with a small prefetch waits for the brokers, and leaves the compiler a core.
BACKLOG_WARM_S = 5
BACKLOG_WITHIN_S = 600
LINE_WITHIN_S = 60
REPORT = re.compile(
    r"(?:confirmed: (\d+) msg/s.*)?received: (\d+) msg/s.*consumer latency: \d+/(\d+)/\d+/\d+/(\d+)"
)


@dataclass(frozen=True)
class Second:
    """One of the reports that PerfTest prints every second."""

    # None without a publisher.
    confirmed: int | None
    received: int
    p50_us: int
    p99_us: int


def fetch(cache: Path) -> str:
    """Downloads PerfTest once, and returns its name and version."""
    fetch_jars(POM, _jars(cache) / f"perf-test-{VERSION}.jar")
    return f"PerfTest {VERSION}"


def measure(
    cache: Path, log: Path, addresses: list[str], pids: list[int], queue: QueueLoad, seconds: int
) -> dict[str, Any]:
    """Runs the load on the brokers `pids`, and summarizes the seconds after the warm-up."""
    uris = ",".join(f"amqp://guest:guest@{address}" for address in addresses)
    command = ["java", "-Xmx768m", "-cp", f"{_jars(cache)}/*", "com.rabbitmq.perf.PerfTest"]
    flags: list[object] = ["--uris", uris, *FLAGS, "--qos", queue.prefetch]
    flags += ["--rate", queue.rate] if queue.rate else []
    warm_s = BACKLOG_WARM_S if queue.backlog_per_s else WARM_S
    if queue.backlog_per_s:
        backlog = queue.backlog_per_s * (warm_s + seconds + 1)
        run_tool([*command, *flags, "--consumers", 0, "--pmessages", backlog], BACKLOG_WITHIN_S)
        flags += ["--producers", 0]
    load = Process([*command, *flags], log, read_stdout=True)
    try:
        next_line: Callable[[], str | None] = lambda: load.line(time.monotonic() + LINE_WITHIN_S)
        reports = parse(iter(next_line, None))
        _take(reports, warm_s, load)
        before = sum(map(cpu_seconds, pids))
        measured = _take(reports, seconds, load)
        return summarize(measured, sum(map(cpu_seconds, pids)) - before)
    finally:
        load.stop(5)


def parse(lines: Iterable[str]) -> Iterable[Second]:
    """The reports among PerfTest's lines."""
    for found in filter(None, map(REPORT.search, lines)):
        confirmed, *others = found.groups()
        yield Second(int(confirmed) if confirmed else None, *map(int, others))


def summarize(seconds: list[Second], cpu_s: float) -> dict[str, Any]:
    """Counts the messages that were both confirmed and delivered. Latencies are medians."""
    if seconds[-1].confirmed is None:
        if not seconds[-1].received:
            raise Failed("the backlog ran out, or the consumer has stopped")
        # The age of a backlog's messages is no latency.
        messages = sum(second.received for second in seconds)
        return {"records_per_s": messages / len(seconds), "cpu_us": cpu_s * 1e6 / messages}
    confirmed = sum(second.confirmed or 0 for second in seconds)
    messages = min(confirmed, sum(second.received for second in seconds))
    if not messages:
        raise Failed("no message was both confirmed and delivered")
    return {
        "records_per_s": messages / len(seconds),
        "cpu_us": cpu_s * 1e6 / messages,
        "p50_ms": median(second.p50_us for second in seconds) / 1000,
        "p99_ms": median(second.p99_us for second in seconds) / 1000,
    }


def _take(reports: Iterable[Second], count: int, load: Process) -> list[Second]:
    taken = [report for _, report in zip(range(count), reports, strict=False)]
    if len(taken) < count:
        raise Failed(f"PerfTest ended early: {load.tail()}")
    return taken


def _jars(cache: Path) -> Path:
    return cache / f"perf-test-{VERSION}"
