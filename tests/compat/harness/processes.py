"""Child processes, and polling for their effects."""

import fcntl
import os
import random
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Self

Command = Sequence[str | int | Path]

# Deadlines only turn a hang into a failure, so they are generous.
TIMEOUT_S = 60.0
# Below the ephemeral range, so that no client takes the port of a broker that is restarting.
PORTS = range(20_000, 30_000)
_ports = iter(random.sample(PORTS, len(PORTS)))
# Test runs on one machine reserve a port by locking the byte at that position.
_reservations = os.open(
    f"{tempfile.gettempdir()}/tidelog-ports-{os.getuid()}", os.O_RDWR | os.O_CREAT, 0o600
)


def free_port() -> int:
    """Returns an unused loopback port, and never the same one twice."""
    for port in _ports:
        with socket.socket() as probe:
            try:
                fcntl.lockf(_reservations, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, port)
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
        return port
    raise RuntimeError("no free port is left")


def wait_until[T](condition: Callable[[], T | None], what: str, timeout: float = TIMEOUT_S) -> T:
    """Polls `condition` until it returns a true value, and returns that value."""
    deadline = time.monotonic() + timeout
    pause = 0.005
    while not (result := condition()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited {timeout:.0f} s for {what}")
        time.sleep(pause)
        pause = min(pause * 1.5, 0.2)
    return result


def run(
    command: Command,
    stdin: str = "",
    *,
    check: bool = True,
    timeout: float = 2 * TIMEOUT_S,
    env: Mapping[str, str] | None = None,
) -> subprocess.CompletedProcess[str]:
    """Runs a command to its end. With `check`, an exit code other than 0 fails the test."""
    args = [str(arg) for arg in command]
    done = subprocess.run(
        args,
        input=stdin,
        capture_output=True,
        text=True,
        check=False,
        timeout=timeout,
        env={**os.environ, **(env or {})},
    )
    if check and done.returncode != 0:
        output = done.stdout[-2000:] + done.stderr[-6000:]
        raise AssertionError(f"{' '.join(args)} exited with {done.returncode}:\n{output}")
    return done


def assert_no_panic(logs: Iterable[Path]) -> None:
    """Fails if a log has a Rust panic. A broker survives many, so a test could miss them."""
    for log in logs:
        _, found, rest = log.read_text(errors="replace").partition("panicked at")
        assert not found, f"{log}: {found}{rest[:1000]}"


class Process:
    """A background process that appends its output to `LOG.out` and `LOG.err`."""

    def __init__(self, command: Command, log: Path, env: Mapping[str, str] | None = None) -> None:
        self._stdout = log.with_suffix(".out")
        self._stderr = log.with_suffix(".err")
        with self._stdout.open("ab") as stdout, self._stderr.open("ab") as stderr:
            self._child = subprocess.Popen(
                [str(arg) for arg in command],
                # Stays open, because `tidelog server --exit-with-parent` exits when it closes.
                stdin=subprocess.PIPE,
                stdout=stdout,
                stderr=stderr,
                cwd=log.parent,
                env={**os.environ, **(env or {})},
            )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()
        assert_no_panic([self._stderr])

    def has_exited(self) -> bool:
        return self._child.poll() is not None

    def lines(self) -> list[str]:
        """Returns the complete lines printed to stdout so far."""
        return self._stdout.read_text().split("\n")[:-1]

    def stderr(self) -> str:
        """Returns the text printed to stderr so far."""
        return self._stderr.read_text(errors="replace")

    def send(self, line: str) -> None:
        assert self._child.stdin
        self._child.stdin.write(f"{line}\n".encode())
        self._child.stdin.flush()

    def wait_until[T](
        self, condition: Callable[[], T | None], what: str, timeout: float = TIMEOUT_S
    ) -> T:
        """Like `wait_until`, but fails at once if the process exits first."""

        def check() -> T | None:
            exited = self.has_exited()
            result = condition()
            assert result or not exited, f"{what}: {self._describe_exit()}"
            return result

        return wait_until(check, f"{what} (see {self._stderr})", timeout)

    def wait_for_line(self, line: str, timeout: float = TIMEOUT_S) -> None:
        self.wait_until(lambda: line in self.lines(), f"the line {line!r}", timeout)

    def wait_for_success(self, timeout: float = TIMEOUT_S) -> None:
        assert self._child.wait(timeout) == 0, self._describe_exit()

    def stop(self) -> None:
        """Sends SIGTERM and waits for the exit."""
        self._child.terminate()
        self._child.wait(TIMEOUT_S)

    def kill(self) -> None:
        """Sends SIGKILL and waits for the exit."""
        self._child.kill()
        self._child.wait()
        assert self._child.stdin
        self._child.stdin.close()

    def signal(self, number: int) -> None:
        self._child.send_signal(number)

    def cpu_seconds(self) -> float:
        """Returns the user and system time used so far. Linux only."""
        fields = Path(f"/proc/{self._child.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def memory(self, field: str = "VmRSS") -> int:
        """Returns the resident bytes, or their peak for "VmHWM". Linux only."""
        status = Path(f"/proc/{self._child.pid}/status").read_text()
        return int(status.partition(f"{field}:")[2].split()[0]) << 10

    def bytes_read(self) -> int:
        """Returns the bytes read from files so far. Linux only."""
        return int(Path(f"/proc/{self._child.pid}/io").read_text().split()[1])

    def open_files(self) -> int:
        return len(list(Path(f"/proc/{self._child.pid}/fd").iterdir()))

    def _describe_exit(self) -> str:
        tail = self.stderr()[-4000:]
        return f"the process exited with {self._child.returncode}; {self._stderr} ends:\n{tail}"
