"""The one load generator that drives every cluster that speaks the Kafka protocol."""

import re
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from ..credentials import Credentials
from ..processes import cpu_seconds, run_tool
from ..workloads import Workload
from .base import BROKERS, PeerCluster

LOAD = Path(__file__).resolve().parents[2] / "peers" / "kafka"
CLIENT = (
    "franz-go with acks=all, idempotence, 8-byte keys, no compression of random values, a linger "
    "of 5 ms (0 for latencies), 32 MiB of unacked records per producer, and 100 ms between retries"
)
BUILD_WITHIN_S = 900
# A cluster is idle once its brokers together use less than this share of a core for a second.
IDLE_CORES = 0.15
IDLE_WITHIN_S = 60
# The warm-up of the loads that do not reuse a warm cluster, or that the trials do not cover.
LONG_WARM_S = {"failover": 60, "consume": 15}


def build_load(cache: Path) -> str:
    """Builds the load generator, and returns the name and version of its client."""
    run_tool(["go", "build", "-o", cache / "bin" / "kafka-load", "."], BUILD_WITHIN_S, cwd=LOAD)
    versions: list[str] = re.findall(r"franz-go v\S+", (LOAD / "go.mod").read_text())
    return versions[0]


class KafkaProtocolCluster(PeerCluster):
    """A cluster that outlives its loads. Each turn has its own topics and groups."""

    warm_s = 2
    # Whether the brokers compile their code while they run, and so need warm-up trials.
    has_jit = False

    def __init__(self, data: Path, cache: Path, is_secured: bool = False) -> None:
        super().__init__(data, [cache / "bin" / "kafka-load"])  # type: ignore[no-untyped-call]
        self.turn = 0
        self.topics: set[str] = set()
        self.credentials = Credentials.create(data / "tls", BROKERS) if is_secured else None
        self.login: list[object] = ["--credentials", data / "tls"] if is_secured else []

    def workload_flags(self, workload: Workload) -> list[object]:
        cold = ["--cold", self.data] if workload.is_cold else []
        return ["--linger", workload.linger_ms, *workload.kafka_flags(), *cold]

    def run_load(
        self,
        mode: str,
        topic: str,
        seconds: float,
        flags: list[object],
        on_event: Callable[[dict[str, Any]], None] | None = None,
    ) -> Any:
        topic = f"{topic}-{self.turn}"
        self.topics.add(topic)
        warm_s = LONG_WARM_S.get(mode, self.warm_s)
        seconds, flags = seconds + warm_s, [*flags, *self.login, "--warm", warm_s]
        return super().run_load(mode, topic, seconds, flags, on_event)  # type: ignore[no-untyped-call]

    def administer(self, mode: str, topic: str, *flags: str) -> None:
        """Runs a mode of the load program that changes the cluster and measures nothing."""
        super().run_load(mode, topic, 0, [*flags, *self.login])  # type: ignore[no-untyped-call]

    def clean(self) -> None:
        """Deletes this turn's topics. The next system must not pay for that, so this waits."""
        self.turn += 1
        while self.topics:
            self.administer("delete", self.topics.pop())
        deadline = time.monotonic() + IDLE_WITHIN_S
        while self.busy_cores() >= IDLE_CORES and time.monotonic() < deadline:
            continue

    def busy_cores(self) -> float:
        """The CPU time that the brokers use in the next second."""
        before: float = sum(cpu_seconds(pid) for pid in self.pids())
        time.sleep(1)
        after: float = sum(cpu_seconds(pid) for pid in self.pids())
        return after - before
