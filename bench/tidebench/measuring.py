"""Takes figures on a running cluster."""

import time
from collections.abc import Callable
from typing import Any

from . import jit
from .counters import Counters
from .options import Options
from .peers.base import PARTITIONS, Cluster, check_verified
from .peers.kafka_load import KafkaProtocolCluster
from .processes import cpu_seconds
from .warmup import TRIAL_S, Trial
from .workloads import WORKLOADS, Workload

# A load that reaches less than this share of its rate has latencies that only show its backlog.
KEPT_UP = 0.95
# How late the last acks of a load that has kept up may arrive.
LATE_S = 0.5
# 200 MB/s on three replicas.
SATURATED_BYTES_PER_S = 600_000_000

Values = dict[str, Any]


class Figures:
    """The figures that are taken on one cluster."""

    def __init__(self, options: Options, cluster: Cluster) -> None:
        self.options = options
        self.cluster = cluster
        self.produced: Values = {}

    def method(self, figure: str) -> Callable[[], Values]:
        """The function that measures `figure`."""
        if figure in WORKLOADS:
            workload = WORKLOADS[figure]
            return lambda: self.workload(workload, workload.seconds or self.options.seconds)
        method: Callable[[], Values] = getattr(self, figure)
        return method

    def workload(self, workload: Workload, seconds: float) -> Values:
        """Runs a workload, and adds what it cost the brokers after the warm-up."""
        used = []
        compiled = []
        counted = []

        def read_cpu() -> None:
            used.append(sum(cpu_seconds(pid) for pid in self.cluster.pids()))
            compiled.append(jit.compiler_seconds(self.cluster.pids()))
            counted.append(Counters.now(self.cluster.pids(), self.cluster.data))

        found = warned(self.cluster.run_workload(workload, seconds, read_cpu))
        read_cpu()
        cpu_s = used[-1] - used[-2]
        jit_s = jit.seconds_between(compiled[-2], compiled[-1])
        found["cpu_us"] = cpu_s * 1e6 / max(1, found["records"])
        found["jit_percent"] = 100 * jit_s / cpu_s if cpu_s else 0
        found["rss_mib"] = self.cluster.memory()
        found |= counted[-1].since(counted[-2], workload, found["records"])
        return check_rate(found, workload.rate, seconds) if workload.rate else found

    def produce(self) -> Values:
        """Writes as fast as acks come."""
        self.produced = self.cluster.produce("produce", self.options.seconds)
        return warned(self.produced)

    def consume(self) -> Values:
        """Reads what `produce` wrote, and compares it with what was acked."""
        if not self.produced:
            self.produce()
        found: Values = self.cluster.consume("produce")
        if "written" in self.produced and "read" in found:
            check_verified(self.produced, found)
            found["verified"] = True
        return found

    def latency(self) -> Values:
        """Writes at a fixed rate."""
        rate, seconds = self.options.rate, self.options.seconds
        return check_rate(warned(self.cluster.produce("latency", seconds, rate)), rate, seconds)

    def partitions(self) -> Values:
        """Creates many partitions, and measures the idle brokers."""
        found: Values = self.cluster.create_partitions(self.options.partitions)
        time.sleep(self.options.settle)
        pids = self.cluster.pids()
        before, begun = [cpu_seconds(pid) for pid in pids], time.monotonic()
        time.sleep(self.options.idle)
        passed = time.monotonic() - begun
        used = [cpu_seconds(pid) - was for pid, was in zip(pids, before, strict=True)]
        found["cpu_percent"] = [100 * seconds / passed for seconds in used]
        found["rss_mib"] = self.cluster.memory()
        return found


def run_trial(workload: Workload, options: Options, cluster: KafkaProtocolCluster) -> Trial:
    """Runs one warm-up trial on a kept cluster."""
    try:
        found = Figures(options, cluster).workload(workload, TRIAL_S)
        return Trial(found["cpu_us"], found["jit_percent"])
    finally:
        cluster.clean()


def workload_of(figure: str, options: Options) -> Workload:
    """The load that `figure` puts on a cluster, or at most."""
    if figure == "latency":
        return Workload(PARTITIONS, options.rate, linger_ms=0)
    return WORKLOADS.get(figure, Workload(PARTITIONS))


def written_bytes_per_s(options: Options) -> int:
    """The most that any chosen figure writes to the disk."""
    loads = [workload_of(figure, options) for figure in options.figures]
    return max(
        3 * load.rate * load.record_bytes if load.rate else SATURATED_BYTES_PER_S for load in loads
    )


def seconds_max(options: Options) -> float:
    """The longest that any chosen figure is measured for."""
    return max(workload_of(name, options).seconds or options.seconds for name in options.figures)


def check_rate(found: Values, rate: int, seconds: float) -> Values:
    """Adds a warning if a load of `seconds` did not reach `rate`."""
    if found["seconds"] > seconds / KEPT_UP + LATE_S:
        found["warning"] = (
            f"did not keep up: {found['records_per_s']:.0f} of {rate} records/s; "
            "its latencies grow with the length of the run"
        )
    return found


def warned(found: Values) -> Values:
    """Adds a warning to a result in which records were refused."""
    if found.get("failed"):
        found["warning"] = f"{found['failed']} records were not acked: {found.get('reason')}"
    return found
