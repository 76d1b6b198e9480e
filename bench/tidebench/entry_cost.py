"""Counts what one Raft entry costs its leader and a follower, with the brokers under callgrind.

These counts vary less than times do. The rate is so low that nearly every record is an
entry of its own. An idle period is subtracted, to leave out probes and timers.
"""

import argparse
import tempfile
import time
from collections import Counter
from collections.abc import Iterable
from pathlib import Path

from .options import CACHE
from .peers.kafka_load import build_load
from .peers.tidelog import TidelogKafkaCluster
from .processes import run_tool
from .workloads import Workload

LOAD = Workload(partitions=1, rate=40, producers=1, linger_ms=0)
LOAD_S = 10

# The column that each of callgrind's events, or each call of a function, counts toward.
EVENTS = {"Ir": "Instructions", "sysCount": "System calls"}
CALLS = {
    "tokio::runtime::task::raw::poll": "Task polls",
    "tokio::runtime::task::waker::wake_by_val": "Wake-ups",
    "tokio::runtime::task::waker::wake_by_ref": "Wake-ups",
    "malloc": "Allocations",
    "calloc": "Allocations",
    "realloc": "Allocations",
    "posix_memalign": "Allocations",
}
COLUMNS = list(dict.fromkeys([*EVENTS.values(), *CALLS.values()]))


class ProfiledCluster(TidelogKafkaCluster):
    """Three brokers under callgrind."""

    def server_command(self, name: str) -> list[str | Path]:
        callgrind = ["valgrind", "--tool=callgrind", "--collect-systime=yes", "--separate-recs=1"]
        output = ["--compress-strings=no", f"--callgrind-out-file={self.data / name}.out"]
        return [*callgrind, *output, *super().server_command(name)]

    def zero(self) -> None:
        """Starts a period."""
        # callgrind's own `zero` command does not reset the count of system calls.
        self.write_profiles()
        self.zeroed = time.monotonic()

    def dump(self) -> tuple[float, list[Counter[str]]]:
        """Returns the length of the period in seconds, and each broker's counts."""
        seconds = time.monotonic() - self.zeroed
        self.write_profiles()
        profiles = [max(self.data.glob(f"{name}.out.*")) for name in self.servers]
        return seconds, [count(profile.read_text().splitlines()) for profile in profiles]

    def write_profiles(self) -> None:
        """Makes each broker write its counts to a new file, and reset them."""
        for pid in self.pids():
            run_tool(["vgdb", f"--pid={pid}", "dump"], 60)


def count(profile: Iterable[str]) -> Counter[str]:
    """Adds up the lines of a callgrind profile, by column."""
    counts: Counter[str] = Counter()
    events: list[str] = []
    callee = ""
    for line in profile:
        if line.startswith("events:"):
            events = line.split()[1:]
        elif line.startswith("totals:"):
            totals = dict(zip(events, line.split()[1:], strict=False))
            counts.update({column: int(totals[event]) for event, column in EVENTS.items()})
        elif line.startswith("cfn="):
            callee = line.removeprefix("cfn=")
        elif line.startswith("calls="):
            calls = int(line.removeprefix("calls=").split()[0])
            if callee in CALLS:
                counts[CALLS[callee]] += calls
            elif callee.startswith("clock_gettime"):
                # Reading the clock is a system call only under Valgrind.
                counts[EVENTS["sysCount"]] -= calls
    return counts


def measure(program: Path, data: Path) -> list[list[float]]:
    """Returns each broker's counts per entry. The leader, which does the most, is first."""
    cluster = ProfiledCluster(program, data, CACHE)
    try:
        cluster.start_all()
        entries = cluster.run_workload(LOAD, LOAD_S, cluster.zero)["records"]
        busy_s, busy = cluster.dump()
        # Delete the topic, because a partition sends heartbeats only while it has no entries.
        cluster.clean()
        cluster.zero()
        time.sleep(LOAD_S)
        idle_s, idle = cluster.dump()
    finally:
        cluster.stop()
    rows = [
        [(total[column] - background[column] * busy_s / idle_s) / entries for column in COLUMNS]
        for total, background in zip(busy, idle, strict=True)
    ]
    return sorted(rows, reverse=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", nargs="+", type=Path, metavar="TIDELOG")
    programs = parser.parse_args().programs
    build_load(CACHE)
    print("Build", "Replica", *COLUMNS, sep="\t")
    for program in programs:
        with tempfile.TemporaryDirectory(dir=CACHE) as data:
            rows = measure(program.resolve(), Path(data))
        for role, row in zip(("leader", "follower", "follower"), rows, strict=True):
            print(program, role, *(f"{value:.1f}" for value in row), sep="\t")


if __name__ == "__main__":
    main()
