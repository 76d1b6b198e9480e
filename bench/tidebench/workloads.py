"""The produce loads with small batches: many partitions, many producers or small records."""

from dataclasses import dataclass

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

    def title(self) -> str:
        """Describes the load in a heading."""
        rate = f"{self.rate:,} records/s" if self.rate else "Saturated"
        return (
            f"{rate}: {self.partitions:,} partitions, {self.producers} producers, "
            f"values of {self.record_bytes:,} bytes"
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
}
