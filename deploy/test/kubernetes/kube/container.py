"""One container of a pod: starts, probes, restarts and stops its process."""

import contextlib
import os
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Iterator

from . import probes
from .api import Object, timestamp
from .sandbox import Sandbox, launch
from .tasks import Failure, spawn
from .variables import Missing

# The kubelet's limit is five minutes, which would only slow the tests down.
MAX_BACKOFF_SECONDS = 10
# The kubelet waits at least this long after SIGTERM, even if the hook used up the grace period.
MIN_GRACE_SECONDS = 2


class Container:
    def __init__(self, sandbox: Sandbox, spec: Object, restart_policy: str) -> None:
        self._sandbox = sandbox
        self._spec = spec
        self._restart_policy = restart_policy
        self._process: Object = {}
        self._state: Object = {"waiting": {"reason": "PodInitializing"}}
        self._last_state: Object = {}
        self._exited = threading.Event()
        self._exited.set()
        self._start_lock = threading.Lock()
        self.name: str = spec["name"]
        self.pid: int | None = None
        self.starts = 0
        self.started = False
        self.ready = False
        # While this is set, the container does not restart.
        self.held = False
        # Set when the container will not run again.
        self.exit_code: int | None = None
        metadata = sandbox.pod["metadata"]
        self.log = (
            sandbox.machine.logs / f"{metadata['name']}.{metadata['uid'][:8]}.{self.name}.log"
        )
        if "postStart" in spec.get("lifecycle", {}):
            raise Failure("unsupported hook postStart")

    def status(self) -> Object:
        return {
            "name": self.name,
            "image": self._spec["image"],
            "imageID": "",
            "state": self._state,
            "lastState": self._last_state,
            "started": self.started,
            "ready": self.ready,
            "restartCount": max(self.starts - 1, 0),
        }

    def supervise(self) -> None:
        """Runs the container as often as its restart policy says."""
        stopping = self._sandbox.stopping
        while not stopping.is_set():
            try:
                code = None if self.held else self._run_once()
            except Missing as missing:
                reason = {"reason": "CreateContainerConfigError", "message": str(missing)}
                self._state = {"waiting": reason}
                code = None
            if code is None:
                stopping.wait(1)
                continue
            policy = "Never" if stopping.is_set() else self._restart_policy
            if policy == "Never" or (policy == "OnFailure" and code == 0):
                self.exit_code = code
                return
            self._last_state = self._state
            self._state = {"waiting": {"reason": "CrashLoopBackOff"}}
            stopping.wait(min(2 ** (self.starts - 1), MAX_BACKOFF_SECONDS))

    def execute(self, command: list[str], stderr: int = subprocess.PIPE) -> subprocess.Popen[bytes]:
        """Starts a command in the running container."""
        pid = self.pid
        if not pid:
            raise Failure(f"container {self.name} is not running")
        spec = self._process | {"command": command}
        return launch(spec, subprocess.PIPE, subprocess.PIPE, stderr, inside=pid)[0]

    def stop(self, deadline: Callable[[], float]) -> None:
        """Runs the preStop hook, sends SIGTERM, and sends SIGKILL at the deadline."""
        with self._start_lock:
            exited = self._exited
        if exited.is_set():
            return
        if hook := self._spec.get("lifecycle", {}).get("preStop"):
            self._sandbox.record("PreStopHook", self.name)
            thread = spawn(lambda: self._act("PreStopHook", hook, deadline() - time.monotonic()))
            while thread.is_alive() and time.monotonic() < deadline():
                thread.join(0.2)
        earliest = time.monotonic() + MIN_GRACE_SECONDS
        if not exited.is_set():
            self.send(signal.SIGTERM)
        while not exited.wait(0.2):
            if time.monotonic() > max(deadline(), earliest):
                self.send(signal.SIGKILL)

    def send(self, number: signal.Signals) -> None:
        if pid := self.pid:
            self._sandbox.record("Killing", f"{self.name} with {number.name}")
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)

    def _run_once(self) -> int | None:
        with self._start_lock:
            if self._sandbox.stopping.is_set():
                return None
            self._process = self._sandbox.describe_process(self._spec, self.starts)
            with self.log.open("ab") as log:
                launcher, self.pid = launch(
                    self._process, subprocess.DEVNULL, log, subprocess.STDOUT
                )
            exited = self._exited = threading.Event()
        self.starts += 1
        since = {"startedAt": timestamp()}
        self._state = {"running": since}
        self._sandbox.record("Started", f"{self.name} at {self._sandbox.host.address}")
        spawn(lambda: self._probe(exited))
        code = launcher.wait()
        self._sandbox.record("Exited", f"{self.name} with {code}")
        self.pid = None
        exited.set()
        self.started = self.ready = False
        result = {"exitCode": code, "reason": "Error" if code else "Completed"}
        self._state = {"terminated": {**since, **result, "finishedAt": timestamp()}}
        return code

    def _probe(self, exited: threading.Event) -> None:
        def verdicts(kind: str) -> Iterator[bool]:
            probe = self._spec[kind]
            return probes.verdicts(
                probe, lambda: self._act(kind, probe, probe["timeoutSeconds"]), exited
            )

        def follow_readiness() -> None:
            for verdict in verdicts("readinessProbe"):
                self.ready = verdict and not exited.is_set()

        if "startupProbe" in self._spec and not next(verdicts("startupProbe"), False):
            self._restart("startupProbe", exited)
            return
        self.started = not exited.is_set()
        if "readinessProbe" in self._spec:
            spawn(follow_readiness)
        else:
            self.ready = self.started
        if "livenessProbe" in self._spec and not all(verdicts("livenessProbe")):
            self._restart("livenessProbe", exited)

    def _restart(self, probe: str, exited: threading.Event) -> None:
        if not exited.is_set() and not self._sandbox.stopping.is_set():
            field = "terminationGracePeriodSeconds"
            grace = self._spec[probe].get(field, self._sandbox.pod["spec"][field])
            deadline = time.monotonic() + grace
            self.stop(lambda: deadline)

    def _act(self, kind: str, action: Object, timeout: float) -> bool:
        """Performs the action of a probe or hook, and returns whether it succeeded."""
        timeout = max(timeout, 0.1)
        if "sleep" in action:
            self._exited.wait(action["sleep"]["seconds"])
            return True
        if "exec" in action:
            problem = self._check(action["exec"]["command"], timeout)
        else:
            problem = probes.request(action, self._spec, self._sandbox.host.address, timeout)
        if problem:
            self._sandbox.record(f"Failed{kind[0].upper()}{kind[1:]}", problem)
        return not problem

    def _check(self, command: list[str], timeout: float) -> str | None:
        try:
            process = self.execute(command, subprocess.STDOUT)
        except Failure as failure:
            return str(failure)
        try:
            output = process.communicate(timeout=timeout)[0].decode()
        except subprocess.TimeoutExpired:
            process.kill()
            output = f"timed out: {process.communicate()[0].decode()}"
        return f"exit code {process.returncode}: {output}" if process.returncode else None
