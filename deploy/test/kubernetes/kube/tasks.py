"""Background threads, child processes and waiting for conditions."""

import os
import subprocess
import threading
import time
import traceback
from collections.abc import Callable

STARTED = time.monotonic()


class Failure(Exception):
    """A check or a command failed."""


def say(message: str) -> None:
    print(f"[{time.monotonic() - STARTED:4.0f} s] {message}", flush=True)


def spawn(task: Callable[[], object]) -> threading.Thread:
    """Runs `task` in a thread. An exception ends the run, which would otherwise only time out."""

    def guard() -> None:
        try:
            task()
        except Exception:  # noqa: BLE001
            traceback.print_exc()
            os._exit(1)

    thread = threading.Thread(target=guard, daemon=True)
    thread.start()
    return thread


def run(*command: object, stdin: str = "") -> str:
    """Returns the output of a command that must succeed."""
    words = [str(word) for word in command]
    done = subprocess.run(words, input=stdin, capture_output=True, text=True, check=False)
    if done.returncode:
        raise Failure(
            f"{' '.join(words)} exited with {done.returncode}: {done.stderr}{done.stdout}"
        )
    return done.stdout


def wait_until[T](
    what: str, condition: Callable[[], T | None], seconds: float = 300, interval: float = 0.5
) -> T:
    """Returns the first true value of `condition`, which is retried if it raises `Failure`."""
    deadline = time.monotonic() + seconds
    while True:
        reason = ""
        try:
            if value := condition():
                return value
        except Failure as failure:
            reason = f": {failure}"
        if time.monotonic() > deadline:
            raise Failure(f"timed out after {seconds} s waiting until {what}{reason}")
        time.sleep(interval)
