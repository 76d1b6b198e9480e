"""The CPU time that JVMs spend in their JIT compilers."""

from collections.abc import Iterable
from pathlib import Path

from .processes import cpu_seconds

# HotSpot's thread names, which Linux truncates to 15 bytes.
COMPILER_THREADS = ("C1 CompilerThre", "C2 CompilerThre")


def compiler_seconds(pids: Iterable[int]) -> dict[int, float]:
    """The CPU time of each compiler thread of these processes, by thread id."""
    seconds = {}
    for pid in pids:
        for thread in Path(f"/proc/{pid}/task").iterdir():
            try:
                if (thread / "comm").read_text().rstrip("\n").endswith(COMPILER_THREADS):
                    seconds[int(thread.name)] = cpu_seconds(f"{pid}/task/{thread.name}")
            except FileNotFoundError, ProcessLookupError:
                continue  # The thread has ended.
    return seconds


def seconds_between(before: dict[int, float], after: dict[int, float]) -> float:
    """The compilers' CPU time between two readings. It omits threads that ended in between."""
    return sum(seconds - before.get(thread, 0) for thread, seconds in after.items())
