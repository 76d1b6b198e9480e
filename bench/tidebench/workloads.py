"""The loads with small batches: many partitions, many producers, small records or many commits."""

from dataclasses import dataclass
from typing import Literal


@dataclass(frozen=True)
class Workload:
    """Producers that send records to all partitions in turn."""

    partitions: int
    # Records per second of all producers together, or None for as fast as possible.
    rate: int | None = None
    producers: int = 2
    record_bytes: int = 1024
    linger_ms: int = 5
    # If set, each producer commits one transaction after another, with a record for each of two
    # partitions. The figures then count transactions.
    is_transactional: bool = False
    # If set, a consumer group reads the records, and latency counts until it receives them. It
    # commits its offsets in the background, or after each record.
    commits: Literal["auto", "each"] | None = None

    def title(self) -> str:
        """Describes the load in a heading."""
        rate = f"{self.rate:,} records/s" if self.rate else "Saturated"
        if self.is_transactional:
            rate = "Transactions"
        elif self.linger_ms == 0:
            rate += " without linger"
        group = {None: "", "auto": ", to a group", "each": ", to a group that commits each record"}
        return (
            f"{rate}: {self.partitions:,} partitions, {self.producers} producers, "
            f"values of {self.record_bytes:,} bytes{group[self.commits]}"
        )

    def flags(self) -> list[object]:
        """The flags that every load program has, except for the number of partitions."""
        rate = ["--rate", self.rate] if self.rate else []
        return ["--clients", self.producers, "--size", self.record_bytes, *rate]


WORKLOADS = {
    "rate-lone": Workload(partitions=8, rate=500, linger_ms=0),
    "rate-100": Workload(partitions=100, rate=10_000),
    "rate-1000": Workload(partitions=1000, rate=10_000),
    "rate-producers": Workload(partitions=24, rate=10_000, producers=50),
    "saturated-8": Workload(partitions=8),
    "saturated-100": Workload(partitions=100),
    "saturated-1000": Workload(partitions=1000),
    "saturated-small": Workload(partitions=8, record_bytes=100),
    "group": Workload(partitions=24, rate=5_000, commits="auto"),
    "group-commits": Workload(partitions=8, rate=200, commits="each"),
    "transactions-1": Workload(partitions=8, producers=1, linger_ms=0, is_transactional=True),
    "transactions-16": Workload(partitions=8, producers=16, linger_ms=0, is_transactional=True),
}

# The loads for load programs that have no transactions.
PLAIN_WORKLOADS = [name for name, workload in WORKLOADS.items() if not workload.is_transactional]
# The loads for systems that have no consumer groups either.
PRODUCE_WORKLOADS = [name for name in PLAIN_WORKLOADS if not WORKLOADS[name].commits]
