"""What an operator sees of a broker that restarts or is slow."""

import signal
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness.processes import wait_until

from .crowds import Connection, batch, produce, produced

pytestmark = pytest.mark.tidelog_only


def test_only_one_broker_is_told_that_it_can_stop(start):
    cluster = start(size=3, listeners=[])
    cluster.create(["orders"], 3)

    def is_released(broker):
        return cluster.cli.succeeds("cluster", "pre-stop", broker, "--wait", "5s")

    released = list(ThreadPoolExecutor(3).map(is_released, cluster.ids))
    assert released.count(True) == 1
    first = released.index(True) + 1
    assert not cluster.cli.succeeds("cluster", "can-stop", first % 3 + 1)
    cluster.brokers[first].stop()
    cluster.start(first)
    cluster.cli.run("cluster", "can-stop", first % 3 + 1, "--reserve", "--wait", "30s")
    assert not cluster.cli.succeeds("cluster", "can-stop", first)
    cluster.cli.run("cluster", "can-stop", first % 3 + 1, "--release")
    cluster.cli.run("cluster", "can-stop", first, "--wait", "20s")
    cluster.cli.run("cluster", "health", "--exit-when-balanced")
    wait_until(lambda: cluster.metric("tidelog_partitions_led", first) == 1, "its leadership", 3)


def test_a_clean_restart_reads_no_entries_and_serves_no_corruption(start):
    cluster = start('storage.scrub_rate_max = "0B"', listeners=[])
    cluster.create(["orders"])
    with Connection(cluster.bootstrap) as client:
        for producer in range(400):
            frame = produce("orders", batch(b"x" * 100_000, producer))
            assert produced(client.call(frame)) == (0, producer)
    cluster.brokers[1].stop()
    segment = max(cluster.folder.glob("data1/*-0/*.log"), key=lambda path: path.stat().st_size)
    with segment.open("r+b") as file:
        file.seek(30_250_000)
        file.write(b"corrupt")
    cluster.start(1)
    cluster.wait_until_healthy()
    assert cluster.brokers[1].bytes_read() < 2 << 20
    with Connection(cluster.bootstrap) as client:
        assert produced(client.call(frame)) == (0, 399), "the producers were not restored"
    consume = ["consume", "orders", "-p", 0, "--timeout", "5s", "--from"]
    assert cluster.cli.run(*consume, 0, "-n", 1) == "x" * 100_000 + "\n"
    assert not cluster.cli.succeeds(*consume, 299, "-n", 10)


def test_a_broker_that_keeps_pausing_is_reported_and_gives_up_its_leaderships(start):
    cluster = start('raft.probe_missed = "5s"', size=3, listeners=[])
    cluster.create(["orders"], 6)

    def has_given_up():
        cluster.brokers[3].signal(signal.SIGSTOP)
        time.sleep(0.6)
        count = cluster.metric("tidelog_partitions_led", 1, 2)
        cluster.brokers[3].signal(signal.SIGCONT)
        return count == 6 and "far slower" in cluster.brokers[3].stderr()

    wait_until(has_given_up, "the transfer of the leaderships")
    assert not cluster.cli.succeeds("cluster", "health")
    wait_until(lambda: cluster.metric("tidelog_partitions_led", 3) == 2, "their return")
