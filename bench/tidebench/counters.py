"""What the kernel counts about the machine, its disks and the brokers."""

import os
import re
from dataclasses import dataclass
from pathlib import Path

from .peers.base import BROKERS
from .workloads import Workload

SECTOR_BYTES = 512


@dataclass(frozen=True)
class Counters:
    """The totals at one moment."""

    ticks: int
    # The ticks in which a core had nothing to run, including those in which it waited for a disk.
    idle_ticks: int
    # The bytes written to the brokers' disks, or None if their file system has no block device.
    written: int | None
    # The bytes that the brokers have read from files, cached or not.
    read: int

    @staticmethod
    def now(pids: list[int], data: Path) -> Counters:
        """Reads the totals of the brokers `pids`, whose directories are in `data`."""
        # The fields after the first eight repeat parts of them.
        ticks = [int(word) for word in Path("/proc/stat").read_text().split()[1:9]]
        io = "".join(Path(f"/proc/{pid}/io").read_text() for pid in pids)
        read = sum(map(int, re.findall(r"^rchar: (\d+)", io, re.MULTILINE)))
        return Counters(sum(ticks), ticks[3] + ticks[4], _written_bytes(data), read)

    def since(self, before: Counters, workload: Workload, records: int) -> dict[str, float]:
        """The measures of a load that has handled `records` since `before`."""
        idle = (self.idle_ticks - before.idle_ticks) / max(1, self.ticks - before.ticks)
        found = {"idle_percent": 100 * idle}
        values = max(1, records * workload.record_bytes)
        if workload.mode == "replay":
            found["read_per_byte"] = (self.read - before.read) / values
        elif not workload.compression and self.written is not None and before.written is not None:
            found["written_per_byte"] = (self.written - before.written) / (BROKERS * values)
        return found


def _written_bytes(data: Path) -> int | None:
    devices = {place.stat().st_dev for place in [*data.glob("broker*")] or [data]}
    files = [Path(f"/sys/dev/block/{os.major(it)}:{os.minor(it)}/stat") for it in devices]
    if not all(file.exists() for file in files):
        return None
    return SECTOR_BYTES * sum(int(file.read_text().split()[6]) for file in files)
