"""The CPU time that JVMs spend in their JIT compilers."""

from collections.abc import Iterable
from pathlib import Path

from .processes import CLOCK_TICKS

# HotSpot's thread names, which Linux truncates to 15 bytes.
COMPILER_THREADS = ("C1 CompilerThre", "C2 CompilerThre")


def compiler_seconds(pids: Iterable[int]) -> dict[int, float]:
    """The CPU time of each compiler thread of these processes, by thread id."""
    seconds = {}
    for pid in pids:
        for thread in Path(f"/proc/{pid}/task").iterdir():
            try:
                head, _, tail = (thread / "stat").read_text().rpartition(")")
            except (FileNotFoundError, ProcessLookupError):
                continue  # The thread has ended.
            if head.endswith(COMPILER_THREADS):
                user, system = tail.split()[11:13]
                seconds[int(thread.name)] = (int(user) + int(system)) / CLOCK_TICKS
    return seconds


def seconds_between(before: dict[int, float], after: dict[int, float]) -> float:
    """The compilers' CPU time between two readings. It omits threads that ended in between."""
    return sum(seconds - before.get(thread, 0) for thread, seconds in after.items())
