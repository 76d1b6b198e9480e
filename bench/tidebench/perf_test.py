"""RabbitMQ's PerfTest, the one load generator for every cluster that speaks AMQP."""

import re
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path
from statistics import median
from typing import Any

from .maven import fetch_jars
from .processes import Failed, Process, cpu_seconds

POM = Path(__file__).resolve().parents[1] / "peers" / "amqp" / "pom.xml"
VERSION = "2.22.1"
CLIENT = (
    "PerfTest with one quorum queue, one publisher with 500 unconfirmed messages, and one consumer "
    "with a prefetch of 500 that acks each message"
)
FLAGS = ("--quorum-queue", "--queue", "load", "--size", 1024, "--confirm", 500, "--qos", 500)
# PerfTest runs on a JVM, which compiles for most of this time.
WARM_S = 25
LINE_WITHIN_S = 60
REPORT = re.compile(
    r"confirmed: (\d+) msg/s.*received: (\d+) msg/s.*consumer latency: \d+/(\d+)/\d+/\d+/(\d+)"
)


@dataclass(frozen=True)
class Second:
    """One of the reports that PerfTest prints every second."""

    confirmed: int
    received: int
    p50_us: int
    p99_us: int


def fetch(cache: Path) -> str:
    """Downloads PerfTest once, and returns its name and version."""
    fetch_jars(POM, _jars(cache) / f"perf-test-{VERSION}.jar")
    return f"PerfTest {VERSION}"


def measure(
    cache: Path, log: Path, addresses: list[str], pids: list[int], rate: int | None, seconds: int
) -> dict[str, Any]:
    """Runs the load on the brokers `pids`, and summarizes the seconds after the warm-up."""
    uris = ",".join(f"amqp://guest:guest@{address}" for address in addresses)
    command = ["java", "-Xmx768m", "-cp", f"{_jars(cache)}/*", "com.rabbitmq.perf.PerfTest"]
    flags = ["--uris", uris, *FLAGS, *(["--rate", rate] if rate else [])]
    load = Process([*command, *flags], log, read_stdout=True)
    try:
        next_line: Callable[[], str | None] = lambda: load.line(time.monotonic() + LINE_WITHIN_S)
        reports = parse(iter(next_line, None))
        _take(reports, WARM_S, load)
        before = sum(map(cpu_seconds, pids))
        measured = _take(reports, seconds, load)
        return summarize(measured, sum(map(cpu_seconds, pids)) - before)
    finally:
        load.stop(5)


def parse(lines: Iterable[str]) -> Iterable[Second]:
    """The reports among PerfTest's lines."""
    return (Second(*map(int, found.groups())) for found in map(REPORT.search, lines) if found)


def summarize(seconds: list[Second], cpu_s: float) -> dict[str, Any]:
    """Counts the messages that were both confirmed and delivered. Latencies are medians."""
    confirmed = sum(second.confirmed for second in seconds)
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
