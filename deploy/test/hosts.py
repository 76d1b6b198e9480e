"""Hosts that are network namespaces on one bridge, for the tests `compose` and `securing`."""

import argparse
import itertools
import os
import shlex
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import NoReturn

PROJECT = Path(__file__).resolve().parents[2]
# The exit code if this machine lacks what a test needs.
SKIPPED = 3
TIMEOUT_SECONDS = 120
# Where tests/compat/install unpacks kcat.
KCAT = PROJECT / "target/compat/kcat/usr"

Word = str | Path
Variables = Mapping[str, str]


class Failure(Exception):
    """A check that failed."""


def check(condition: object, message: str) -> None:
    if not condition:
        raise Failure(message)


def step(text: str) -> None:
    print(f"{time.strftime('%T')} {text}", flush=True)


def run(*command: Word, env: Variables | None = None, stdin: str = "", code: int = 0) -> str:
    """Runs a command, checks its exit code, and returns its stdout."""
    done = subprocess.run(
        command,
        env={**os.environ, **(env or {})},
        input=stdin,
        capture_output=True,
        text=True,
        timeout=TIMEOUT_SECONDS,
        check=False,
    )
    line = shlex.join(map(str, command))
    output = done.stdout + done.stderr
    check(done.returncode == code, f"{line}: exit code {done.returncode}, not {code}\n{output}")
    return done.stdout


def eventually(attempt: Callable[[], object], seconds: float = 60) -> None:
    """Repeats `attempt` until it raises no `Failure`."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            attempt()
            return
        except Failure:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.5)


class Bridge:
    """A bridge whose hosts resolve each other's names. The test's own namespace is its gateway."""

    def __init__(self, work: Path) -> None:
        self.hosts_file = work / "hosts"
        self.addresses: dict[str, str] = {}
        self._numbers = itertools.count(2)
        run("ip", "link", "add", "bridge0", "type", "bridge")
        run("ip", "address", "add", "10.77.0.1/24", "dev", "bridge0")
        run("ip", "link", "set", "bridge0", "up")

    def add(self, name: str) -> None:
        """Adds a host, with an address that no host has had before."""
        number = next(self._numbers)
        link = f"veth{number}"
        self.addresses[name] = f"10.77.0.{number}"
        run("ip", "netns", "add", name)
        run("ip", "link", "add", link, "type", "veth", "peer", "eth0", "netns", name)
        run("ip", "link", "set", link, "master", "bridge0", "up")
        run("ip", "-n", name, "address", "add", f"{self.addresses[name]}/24", "dev", "eth0")
        for device in ("lo", "eth0"):
            run("ip", "-n", name, "link", "set", device, "up")
        self._write_hosts_file()

    def remove(self, name: str) -> None:
        del self.addresses[name]
        run("ip", "netns", "delete", name)
        self._write_hosts_file()

    def on(self, name: str) -> list[Word]:
        """The prefix that runs a command on a host."""
        script = 'mount --bind "$0" /etc/hosts && exec "$@"'
        return ["ip", "netns", "exec", name, "sh", "-c", script, self.hosts_file]

    def _write_hosts_file(self) -> None:
        lines = [f"{address} {name}\n" for name, address in self.addresses.items()]
        self.hosts_file.write_text("127.0.0.1 localhost\n" + "".join(lines))


def isolate(
    parser: argparse.ArgumentParser,
    tools: Sequence[str],
    test: Callable[[argparse.Namespace], None],
) -> NoReturn:
    """Runs `test` in new network, mount and PID namespaces, so that nothing outlives it."""
    parser.epilog = f"Needs root, kcat, {', '.join(tools)}. Exits with {SKIPPED} without them."
    parser.add_argument("--binary", type=Path, default=PROJECT / "target/debug/tidelog")
    parser.add_argument("--work", type=Path, help=argparse.SUPPRESS)
    args = parser.parse_args()
    if args.work:
        sys.exit(_run_inside(args, test))

    path = f"{os.environ['PATH']}:{KCAT}/bin"
    missing = [tool for tool in ("unshare", "kcat", *tools) if not shutil.which(tool, path=path)]
    if missing or subprocess.run(["unshare", "--net", "true"], check=False).returncode:
        print(f"skipped: this needs {', '.join(missing) or 'root'}", file=sys.stderr)
        sys.exit(SKIPPED)
    work = tempfile.mkdtemp(prefix="tidelog-deploy-")
    # Leave out the caller's contexts, proxies and TIDELOG_ variables.
    env = {"PATH": path, "HOME": work, "LD_LIBRARY_PATH": ":".join(map(str, KCAT.glob("lib/*")))}
    unshare = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child"]
    command = [*unshare, sys.executable, "-B", *sys.argv, "--work", work]
    code = subprocess.run(command, env=env, check=False).returncode
    if code:
        print(f"the logs and the data are in {work}", file=sys.stderr)
    else:
        shutil.rmtree(work)
    sys.exit(code)


def _run_inside(args: argparse.Namespace, test: Callable[[argparse.Namespace], None]) -> int:
    # `ip netns` keeps its names below /run.
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    run("ip", "link", "set", "lo", "up")
    args.binary = args.binary.resolve()
    try:
        test(args)
    except (Failure, subprocess.TimeoutExpired) as failure:
        print(f"error: {failure}", file=sys.stderr)
        return 1
    step("passed")
    return 0
