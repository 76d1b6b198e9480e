"""The loads of applications: many partitions or producers, small records, consumers and commits."""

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
    # If set, consumer groups read the records, and latency counts until they receive them. They
    # commit their offsets in the background, or after each record.
    commits: Literal["auto", "each"] | None = None
    groups: int = 1
    # If set, the values are JSON instead of random bytes.
    compression: Literal["lz4", "zstd"] | None = None
    # The number of records that are written first. Beside a group, a consumer reads them once.
    # Without a group, reading them repeatedly is the whole load.
    backlog: int = 0
    # The number of consumers that each read the backlog, if there is no group.
    readers: int = 1
    # Whether the backlog is in no cache. It is then read only once.
    is_cold: bool = False
    # If set, the load is measured for this many seconds, whatever `--seconds` says.
    seconds: int | None = None
    # Whether clients log in with SCRAM, and all connections use TLS.
    is_secured: bool = False
    # Tiny records per second that go to another topic while a backlog is read.
    trickle: int = 0
    # Whether each broker has a model of a cloud volume.
    is_on_cloud: bool = False

    @property
    def mode(self) -> str:
        """The mode of the load program."""
        if self.is_transactional:
            return "transactions"
        if self.commits:
            return "e2e"
        return "replay" if self.backlog else "produce"

    @property
    def needs_kafka_protocol(self) -> bool:
        """Whether only the load program for the Kafka protocol has this load."""
        return bool(
            self.is_transactional or self.kafka_flags() or self.is_secured or self.is_on_cloud
        )

    def title(self) -> str:
        """Describes the load in a heading."""
        values = f"{self.compression} JSON" if self.compression else "values"
        values += f" of {self.record_bytes:,} bytes"
        if self.trickle:
            values += f", beside {self.trickle} tiny records/s"
        if self.mode == "replay":
            times = f" with each of {self.readers} consumers" if self.readers > 1 else ""
            records = f"{self.backlog:,} {'uncached ' if self.is_cold else ''}records{times}"
            return f"Reading {records}: {self.partitions:,} partitions, {values}"
        rate = f"{self.rate:,} records/s" if self.rate else "Saturated"
        if self.is_transactional:
            rate = "Transactions"
        elif self.linger_ms == 0:
            rate += " without linger"
        readers = "a group" if self.groups == 1 else f"{self.groups} groups"
        details = {
            f"{self.partitions:,} partitions, {self.producers} producers, {values}": True,
            f"to {readers}": self.commits == "auto",
            f"to {readers} that commits each record": self.commits == "each",
            f"while a consumer catches up on {self.backlog:,} records": bool(self.backlog),
            f"for {self.seconds} s": bool(self.seconds),
            "with TLS and SCRAM": self.is_secured,
            "on cloud volumes": self.is_on_cloud,
        }
        return f"{rate}: {', '.join(text for text, applies in details.items() if applies)}"

    def flags(self) -> list[object]:
        """The flags that every load program has, except for the number of partitions."""
        rate = ["--rate", self.rate] if self.rate else []
        return ["--clients", self.producers, "--size", self.record_bytes, *rate]

    def kafka_flags(self) -> list[object]:
        """The flags that only the load program for the Kafka protocol has."""
        values = {
            "--compression": self.compression,
            "--backlog": self.backlog,
            "--readers": self.readers if self.readers > 1 else None,
            "--trickle": self.trickle,
            "--groups": self.groups if self.groups > 1 else None,
        }
        return [word for flag, value in values.items() if value for word in (flag, value)]


WORKLOADS = {
    "rate-lone": Workload(partitions=8, rate=500, linger_ms=0),
    "rate-100": Workload(partitions=100, rate=10_000),
    "rate-1000": Workload(partitions=1000, rate=10_000),
    "rate-producers": Workload(partitions=24, rate=10_000, producers=50),
    "saturated-1": Workload(partitions=1),
    "saturated-8": Workload(partitions=8),
    "saturated-100": Workload(partitions=100),
    "saturated-1000": Workload(partitions=1000),
    "saturated-long": Workload(partitions=8, seconds=60),
    "saturated-large": Workload(partitions=8, record_bytes=500_000),
    "saturated-small": Workload(partitions=8, record_bytes=100),
    "saturated-lz4": Workload(partitions=8, record_bytes=200, compression="lz4"),
    "saturated-zstd": Workload(partitions=8, record_bytes=200, compression="zstd"),
    "fetch": Workload(partitions=8, backlog=500_000),
    "fetch-trickle": Workload(partitions=8, backlog=500_000, trickle=5),
    "fetch-cold": Workload(partitions=8, backlog=2_000_000, is_cold=True),
    "fetch-20": Workload(partitions=8, backlog=500_000, readers=20, is_cold=True),
    "cloud-saturated": Workload(partitions=8, is_on_cloud=True),
    "cloud-small": Workload(partitions=24, rate=20_000, is_on_cloud=True),
    "cloud-replay": Workload(
        8, rate=500, commits="auto", backlog=500_000, is_cold=True, is_on_cloud=True
    ),
    "group": Workload(partitions=24, rate=5_000, commits="auto"),
    "group-commits": Workload(partitions=8, rate=200, commits="each"),
    "group-lz4": Workload(24, rate=20_000, commits="auto", record_bytes=200, compression="lz4"),
    "group-zstd": Workload(24, rate=20_000, commits="auto", record_bytes=200, compression="zstd"),
    "group-catch-up": Workload(partitions=24, rate=5_000, commits="auto", backlog=500_000),
    "group-lagging": Workload(partitions=8, rate=50_000, commits="auto", backlog=30 * 50_000),
    "group-tls": Workload(partitions=24, rate=5_000, commits="auto", is_secured=True),
    "three-groups": Workload(partitions=24, rate=5_000, producers=1, commits="auto", groups=3),
    "transactions-1": Workload(partitions=8, producers=1, linger_ms=0, is_transactional=True),
    "transactions-16": Workload(partitions=8, producers=16, linger_ms=0, is_transactional=True),
}

# The loads for the load programs of other protocols.
PLAIN_WORKLOADS = [name for name, load in WORKLOADS.items() if not load.needs_kafka_protocol]
# The loads for systems that have no consumer groups either.
PRODUCE_WORKLOADS = [name for name in PLAIN_WORKLOADS if not WORKLOADS[name].commits]

# The loads for a system that acks from the page cache, where a short run would not reach the volume.
LOCAL_WORKLOADS = [name for name, load in WORKLOADS.items() if not load.is_on_cloud]


@dataclass(frozen=True)
class QueueLoad:
    """PerfTest on one queue."""

    # Messages per second, or None for as fast as possible.
    rate: int | None = None
    prefetch: int = 500
    # If set, this many messages per second of the run are published first, and the consumer is alone.
    backlog_per_s: int = 0

    def title(self) -> str:
        """Describes the load in a heading."""
        if self.backlog_per_s:
            return f"One queue over AMQP, a worker with a prefetch of {self.prefetch}"
        return f"One queue over AMQP, {f'{self.rate:,} messages/s' if self.rate else 'saturated'}"


QUEUE_LOADS = {
    "queue": QueueLoad(),
    "queue-rate": QueueLoad(rate=1_000),
    "queue-prefetch-1": QueueLoad(prefetch=1, backlog_per_s=3_000),
    "queue-prefetch-10": QueueLoad(prefetch=10, backlog_per_s=15_000),
}
