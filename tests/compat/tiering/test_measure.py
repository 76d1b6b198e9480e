"""Prints the speed of tiered storage."""

import statistics
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness.processes import TIMEOUT_S, run
from harness.relay import Relay

from .gateway import Gateway
from .sites import DOWNLOADED, Tiered
from .stores import Seaweed

pytestmark = [pytest.mark.measure, pytest.mark.tidelog_only]

MIB = 1 << 20
LARGE = {"segment.bytes": 32 * MIB, "local.retention.bytes": 1, "remote.upload.interval.ms": 5_000}


class Relayed(Tiered):
    """The brokers reach each other through relays."""

    def __enter__(self):
        self.relays = {broker: Relay(it) for broker, it in self.listeners["internal"].items()}
        return super().__enter__()

    def _settings(self, broker):
        text = super()._settings(broker)
        for other, relay in self.relays.items():
            text = text.replace(f"@{self.listeners['internal'][other]}", f"@{relay.address}")
        return f'{text}listener.internal.advertised = "{self.relays[broker].address}"\n'


def produce(site, topic, mib, *flags):
    run(
        [*site.cli.command, "bench", "produce", "--topic", topic, "--records", mib * 1024, *flags],
        timeout=900,
    )


def archive(site, topic, mib):
    produce(site, topic, mib)
    site.cli.run("remote", "flush", topic)
    return site.wait_for(topic, lambda it: it["local_bytes"] <= 100 * MIB)


def seconds(action):
    started = time.monotonic()
    action()
    return time.monotonic() - started


def test_replays_with_50_ms_per_request(new_store, new_site, report):
    with new_store(Seaweed) as store, new_site(store, size=1) as site:
        local, remote = site.rdkafka.create_topic(), site.topic(LARGE)
        produce(site, local, 2048)
        archive(site, remote, 2048)
        store.relay.delay_s = 0.05
        replay = lambda topic: seconds(
            lambda: site.cli.run("bench", "consume", "--topic", topic, "--clients", 1)
        )
        for _ in range(3):
            here = replay(local)
            cpu = store.process.cpu_seconds() + time.process_time()
            there = replay(remote)
            cpu = store.process.cpu_seconds() + time.process_time() - cpu
            report(
                f"local {2048 / here:.0f} MiB/s, remote {2048 / there:.0f} MiB/s: {here / there:.2f}; the store and the relay took {cpu / there:.1f} cores"
            )

        def replay_part(number):
            offsets = range(number * 10_000, (number + 1) * 10_000)
            flags = ["--from", offsets.start, "--until", offsets.stop, "-f", "%o "]
            # While 200 processes start, a first connection can exceed the command's 500 ms.
            for _ in range(20):
                read = run([*site.cli.command, "consume", remote, *flags], check=False)
                if "no broker responded" not in read.stderr:
                    break
            assert read.stdout.split() == list(map(str, offsets)), read.stderr

        site.restart(1)
        peak = 0
        with ThreadPoolExecutor(200) as pool:
            replays = [pool.submit(replay_part, number) for number in range(200)]
            while not all(it.done() for it in replays):
                peak = max(peak, site.metric("tidelog_remote_cache_bytes"))
                time.sleep(0.1)
        assert [it.exception() for it in replays] == [None] * 200
        share = site.metric(DOWNLOADED) / (200 * 10_000 * 1024)
        report(
            f"200 replays: downloaded {share:.2f} times their values, cache at most {peak / MIB:.0f} MiB"
        )


def test_the_traffic_of_a_move(directory, new_site, report):
    with new_site(directory, kind=Relayed) as site:
        topic = site.topic(LARGE | {"local.retention.bytes": 64 * MIB})
        site.cli.run("topic", "set-replication-factor", topic, 1, "-y", "--wait", "1m")
        status = archive(site, topic, 2048 + 64)
        sent = lambda: sum(relay.forwarded_bytes for relay in site.relays.values())
        before = sent()
        site.cli.run(
            "partition",
            "move",
            f"{topic}/0:{site.rdkafka.leader(topic) % 3 + 1}",
            "--wait",
            "100s",
            "-y",
        )
        report(
            f"{status['remote_bytes'] // MIB} MiB remote, {status['local_bytes'] // MIB} MiB local: the move sent {(sent() - before) // MIB} MiB"
        )
        assert site.cli.consume(topic, "-n", 1)[0].offset == 0


def restart(site):
    """Returns the time until an evicted record is read, and the broker's memory then."""
    site.brokers[1].stop()
    site.start(1)
    started = time.monotonic()
    # `wait_until` pauses for too long.
    while not site.cli.succeeds("consume", "events", "-n", 1, "-f", "%o"):
        assert time.monotonic() < started + TIMEOUT_S
    return time.monotonic() - started, site.metric("process_resident_memory_bytes")


def test_a_broker_with_ten_times_the_remote_data(directory, new_site, report):
    """Each broker sees one producer, because a checkpoint also lists the recent producers."""
    with new_site(directory, size=1) as small, new_site(directory, size=1) as large:
        for site, mib in [(small, 200), (large, 2000)]:
            site.topic(LARGE | {"segment.bytes": MIB}, name="events")
            produce(site, "events", mib, "--clients", 1, "--rate", 20_000)
            site.cli.run("remote", "flush")
            site.wait_for("events", lambda it: it["local_bytes"] <= 4 * MIB)
        rounds = [{site: restart(site) for site in (small, large)} for _ in range(15)]
        for site in (small, large):
            elapsed, memory = (statistics.median(it[site][n] for it in rounds) for n in (0, 1))
            status = site.status("events")
            report(
                f"{status['remote_bytes'] // MIB} MiB in {status['objects']} objects: "
                f"first read after {elapsed:.2f} s, {memory / MIB:.1f} MiB resident, "
                f"checkpoint {max(site.file_sizes('events', 1, '.start'))} bytes"
            )


def test_a_check_of_1000_partitions_with_30_ms_per_request(new_site, tmp_path, report):
    with Gateway(tmp_path) as store, new_site(store, size=1) as site:
        topics = [
            site.topic({"remote.upload.interval.ms": 3_600_000}, partitions=100) for _ in range(10)
        ]
        for topic in topics:
            site.cli.run(
                "produce", topic, "-K", ":", stdin="".join(f"{n}:x\n" for n in range(2_000))
            )
        site.cli.run("remote", "flush")
        store.rule = lambda _: time.sleep(0.03)
        checked = {}
        elapsed = seconds(lambda: checked.update(site.check()))
        assert (checked["objects"], checked["problems"]) == (1_000, [])
        report(f"remote check: {elapsed:.1f} s")
