"""Gives each broker a model of a cloud volume: ext4 on a loop device on `volume.c`."""

import os
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from .peers.base import BROKERS, Missing
from .processes import POLL_S, Failed, Process, run_tool

SOURCE = Path(__file__).resolve().parents[1] / "cloud" / "volume.c"
# The baseline of an AWS gp3 volume.
LATENCY_US, IOPS, BYTES_PER_S = 1_000, 3_000, 125_000_000
GIB = 4
# A common setting, with which the kernel's read-ahead alone can fill such a volume.
READ_AHEAD_SECTORS = 8_192
TOOL_WITHIN_S = 120


@contextmanager
def volumes(data: Path, cache: Path) -> Iterator[None]:
    """Mounts a volume at each broker's directory in `data`."""
    if os.geteuid() != 0 or not Path("/dev/fuse").exists():
        raise Missing("the model of a cloud volume needs root and /dev/fuse")
    program = cache / "bin" / "volume"
    run_tool(["cc", "-std=gnu23", "-O2", "-o", program, SOURCE], TOOL_WITHIN_S)
    with ExitStack() as undo:
        for broker in range(1, BROKERS + 1):
            _mount(program, data / f"volume{broker}", data / f"broker{broker}", undo)
        yield


def _mount(program: Path, served: Path, target: Path, undo: ExitStack) -> None:
    def run(*words: object) -> str:
        printed: str = run_tool(words, TOOL_WITHIN_S)
        return printed.strip()

    served.mkdir()
    target.mkdir()
    command = [program, served, GIB, LATENCY_US, IOPS, BYTES_PER_S]
    server = Process(command, served.with_suffix(".log"))
    undo.callback(server.kill)
    deadline = time.monotonic() + TOOL_WITHIN_S
    while not (served / "disk").exists():
        if not server.running() or time.monotonic() > deadline:
            raise Failed(f"the model of a cloud volume has not started: {server.tail()}")
        time.sleep(POLL_S)
    undo.callback(run, "umount", "--lazy", served)
    device = run("losetup", "--find", "--show", "--direct-io=on", served / "disk")
    undo.callback(run, "losetup", "--detach", device)
    # The model starts with zeros. Initializing it in the background would count as the load's writes.
    run("mkfs.ext4", "-q", "-E", "nodiscard,assume_storage_prezeroed=1", device)
    run("mount", device, target)
    undo.callback(run, "umount", target)
    (target / "lost+found").rmdir()
    run("blockdev", "--setra", READ_AHEAD_SECTORS, device)
