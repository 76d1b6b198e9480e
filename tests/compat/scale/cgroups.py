"""Limits processes with a control group below the test's own."""

import os
from contextlib import contextmanager
from pathlib import Path

import pytest


def own_group(controller):
    """Returns the folder of this process's control group, and whether it has version 2."""
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, path = line.split(":", 2)
        if controller in controllers.split(",") or not controllers:
            return Path(f"/sys/fs/cgroup/{controllers}{path}"), not controllers
    pytest.skip(f"needs a control group for {controller}")


@contextmanager
def limited(controller, version_1, version_2):
    """Yields a context manager: the processes that are started within it share the limit."""
    parent, is_version_2 = own_group(controller)
    group = parent / f"tidelog-{os.getpid()}"
    file, value = version_2 if is_version_2 else version_1

    @contextmanager
    def inside():
        (group / "cgroup.procs").write_text(str(os.getpid()))
        try:
            yield
        finally:
            (parent / "cgroup.procs").write_text(str(os.getpid()))

    try:
        try:
            group.mkdir()
            (group / file).write_text(str(value))
        except OSError as error:
            pytest.skip(f"cannot limit {controller}: {error}")
        yield inside
    finally:
        if group.exists():
            group.rmdir()


def memory_cap(size):
    return limited("memory", ("memory.limit_in_bytes", size), ("memory.max", size))


def cpu_cap(cores):
    quota = int(cores * 100_000)
    return limited("cpu", ("cpu.cfs_quota_us", quota), ("cpu.max", quota))
