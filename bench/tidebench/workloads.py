"""The loads with small batches: many partitions, many producers, small records or many commits."""

from dataclasses import dataclass
from typing import Literal

LINGER_MS = 5
# Half of the Java producer's buffer, which must hold an open batch for every partition.
JAVA_BATCHES_BYTES = 32 << 20


@dataclass(frozen=True)
class Workload:
    """Producers that send records to all partitions in turn."""

    partitions: int
    # Records per second of all producers together, or None for as fast as possible.
    rate: int | None = None
    producers: int = 2
    record_bytes: int = 1024
    # If set, a consumer group reads the records, and latency counts until it receives them. It
    # commits its offsets in the background, or after each record.
    commits: Literal["auto", "each"] | None = None

    def title(self) -> str:
        """Describes the load in a heading."""
        rate = f"{self.rate:,} records/s" if self.rate else "Saturated"
        group = {None: "", "auto": ", to a group", "each": ", to a group that commits each record"}
        return (
            f"{rate}: {self.partitions:,} partitions, {self.producers} producers, "
            f"values of {self.record_bytes:,} bytes{group[self.commits]}"
        )

    def flags(self) -> list[object]:
        """The flags that every load program has, except for the number of partitions."""
        rate = ["--rate", self.rate] if self.rate else []
        return ["--clients", self.producers, "--size", self.record_bytes, *rate]

    def java_batch_bytes(self) -> int:
        """The `batch.size` that suits the load: the default at a fixed rate, or else the most."""
        return 16 << 10 if self.rate else min(1 << 20, JAVA_BATCHES_BYTES // self.partitions)


WORKLOADS = {
    "rate-100": Workload(partitions=100, rate=10_000),
    "rate-1000": Workload(partitions=1000, rate=10_000),
    "rate-producers": Workload(partitions=24, rate=10_000, producers=50),
    "saturated-8": Workload(partitions=8),
    "saturated-100": Workload(partitions=100),
    "saturated-1000": Workload(partitions=1000),
    "saturated-small": Workload(partitions=8, record_bytes=100),
    "group": Workload(partitions=24, rate=5_000, commits="auto"),
    "group-commits": Workload(partitions=8, rate=200, commits="each"),
}

# The loads for systems that have no consumer groups.
PRODUCE_WORKLOADS = [name for name, workload in WORKLOADS.items() if not workload.commits]
