"""What the machine is that figures come from."""

import os
import platform
import shutil
import time
from pathlib import Path

from .processes import Failed, run_tool

# In memory, where an fsync costs nothing.
NO_DISK = {"tmpfs", "ramfs", "devtmpfs"}
# A machine is calm when for CALM_S no small write has taken STALL_S to be synced.
CALM_S = 3
STALL_S = 0.04
CALM_WITHIN_S = 60
PROBE_PAUSE_S = 0.005


def describe(data):
    """Facts about the machine and the disk that `data` is on."""
    return {
        "cores": os.cpu_count(),
        "cpu": first_value("/proc/cpuinfo", "model name"),
        "memory_gib": round(int(first_value("/proc/meminfo", "MemTotal").split()[0]) / 2**20, 1),
        "kernel": platform.release(),
        "filesystem": filesystem(data),
        "vm_dirty_ratio": int(Path("/proc/sys/vm/dirty_ratio").read_text()),
        "vm_dirty_background_ratio": int(
            Path("/proc/sys/vm/dirty_background_ratio").read_text()),
        "python": platform.python_version(),
    }


def load():
    """The load average of the last minute: what else went on."""
    return round(os.getloadavg()[0], 2)


def first_value(file, key):
    """The first `key : value` of a file in /proc."""
    for line in Path(file).read_text().splitlines():
        name, _, value = line.partition(":")
        if name.strip() == key:
            return value.strip()
    return "unknown 0"


def filesystem(path):
    """The type of the file system that a path is on: of the deepest mount above it."""
    path, found = path.resolve(), ("", "unknown")
    for line in Path("/proc/mounts").read_text().splitlines():
        _, place, kind = line.split()[:3]
        if path.is_relative_to(place) and len(place) >= len(found[0]):
            found = (place, kind)
    return found[1]


def check_disk(data, seconds, bytes_per_s):
    """Refuses a place in memory, and one with too little room."""
    if filesystem(data) in NO_DISK:
        raise Failed(f"{data} is in memory, where an fsync costs nothing: choose --data on a disk")
    # The constant covers the warm-up.
    needed = int(seconds * bytes_per_s + 6e9)
    free = shutil.disk_usage(data).free
    if free < needed:
        raise Failed(f"{data} has {free / 1e9:.0f} GB free, a run may need {needed / 1e9:.0f}")


def flush_caches():
    """Writes back what was written so far: who comes next is not to pay for it."""
    run_tool(["sync"], 300)


def await_calm(place):
    """Waits until the disk answers promptly again; whether it has come to that.

    After gigabytes were written or freed a machine stands still now and then, for up to a minute:
    the disk is trimmed, and a virtual machine gives its memory back. That is nobody's latency.
    """
    probe = place / "calm"
    begun = stalled = time.monotonic()
    with open(probe, "wb", buffering=0) as file:
        while (asked := time.monotonic()) < min(stalled + CALM_S, begun + CALM_WITHIN_S):
            os.pwrite(file.fileno(), b"?", 0)
            os.fdatasync(file.fileno())
            time.sleep(PROBE_PAUSE_S)
            if time.monotonic() - asked > STALL_S:
                stalled = time.monotonic()
    probe.unlink()
    return asked >= stalled + CALM_S
