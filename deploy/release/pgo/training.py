"""Runs the loads whose profile guides the compiler: `python -m pgo.training BINARY`.

The compiler optimizes for size the code that no load reaches, so each protocol needs a load. The
sizes, partition counts and clients for Kafka and AMQP differ from the benchmarks', whose figures
would otherwise show only how well the binary fits them.
"""

import subprocess
import sys
from pathlib import Path

from . import kafka_loads, queue_loads
from .cluster import COMMAND_TIMEOUT_S, Cluster, running
from .kafka_loads import Stream

SECONDS = 4
STREAMS = (
    Stream(partitions=3, value_bytes=4000),
    Stream(partitions=6, value_bytes=60),
    Stream(partitions=300, value_bytes=700),
    Stream(partitions=12, value_bytes=400, codec="lz4"),
    Stream(partitions=40, value_bytes=400, codec="zstd"),
    Stream(partitions=4, value_bytes=400, codec="gzip"),
    Stream(partitions=4, value_bytes=400, codec="snappy"),
    Stream(partitions=5, value_bytes=300, linger_ms=0, pause_s=0.005),
)
GRPC_LOADS = (
    "bench produce --partitions 6 --size 3000 --records 50000 --verify",
    "bench produce --partitions 60 --size 150 --records 300000 -z lz4 --verify",
    "bench e2e --partitions 150 --size 500 --rate 3000 --records 9000 --group",
    "bench e2e --partitions 3 --size 500 --rate 150 --records 450 --group --commit-each",
)


def _train_plaintext(cluster: Cluster) -> None:
    for load in STREAMS:
        kafka_loads.stream(cluster, load, SECONDS)
    kafka_loads.transact(cluster, 6, SECONDS)
    queue_loads.amqp(cluster, 2 * SECONDS)
    queue_loads.sqs(cluster, SECONDS)
    for command in GRPC_LOADS:
        cluster.run(command)


def _train_tls(cluster: Cluster) -> None:
    kafka_loads.stream(cluster, Stream(partitions=30, value_bytes=700), SECONDS)
    cluster.run(GRPC_LOADS[0])


def main(binary: Path) -> None:
    """Runs all loads once."""
    # The sample data adds schemas and a queue for gRPC clients.
    with running(binary, "--sample-data") as cluster:
        _train_plaintext(cluster)
    with running(binary, "--secure") as cluster:
        _train_tls(cluster)
    # The demo adds elections, recovery and replicas that catch up.
    demo = [str(binary), "demo", "--records", "100000"]
    subprocess.run(demo, stdout=subprocess.DEVNULL, timeout=COMMAND_TIMEOUT_S, check=True)


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve())
