"""The life of one pod on its node, from setting up its volumes to confirming its deletion."""

import threading
import time
from collections.abc import Callable

from .api import Object, path_of, timestamp
from .container import Container
from .sandbox import Machine, Sandbox
from .tasks import Failure, spawn
from .variables import Missing
from .volumes import Volumes

TICK_SECONDS = 0.25
VOLUME_SYNC_SECONDS = 3
UNSUPPORTED = ("hostNetwork", "hostPID", "hostAliases", "dnsConfig", "shareProcessNamespace")


class Pod:
    def __init__(self, machine: Machine, pod: Object, node_address: str) -> None:
        spec = pod["spec"]
        if unsupported := [field for field in UNSUPPORTED if spec.get(field)]:
            raise Failure(f"unsupported pod fields {unsupported}")
        self._machine = machine
        self._path = path_of("pods", pod)
        self.name: str = pod["metadata"]["name"]
        self.uid: str = pod["metadata"]["uid"]
        host = machine.network.add_pod()
        self._fixed = {"podIP": host.address, "hostIP": node_address, "startTime": timestamp()}
        pod = pod | {"status": self._fixed}
        folder = machine.folder / self.uid
        volumes = Volumes(machine.api, machine.caches, machine.storage, pod, folder / "volumes")
        self.sandbox = Sandbox(machine, pod, host, volumes, folder)
        policy = spec["restartPolicy"]
        once = "Never" if policy == "Never" else "OnFailure"
        inits = spec.get("initContainers", [])
        self._inits = [Container(self.sandbox, c, c.get("restartPolicy", once)) for c in inits]
        self._sidecars = [c for c, own in zip(self._inits, inits) if "restartPolicy" in own]
        self.containers = [Container(self.sandbox, c, policy) for c in spec["containers"]]
        self._supervisors: list[threading.Thread] = []
        self._phase = "Pending"
        self._initialized = False
        self._conditions: dict[str, Object] = {}
        self._reported: Object = {}
        self._next_sync = 0.0
        self._mounted = False
        self._deleted = threading.Event()
        spawn(self._live)

    def container(self, name: str) -> Container:
        return next(c for c in self._inits + self.containers if c.name == name)

    def delete(self, grace_seconds: float) -> None:
        self.sandbox.stop_within(grace_seconds)
        self._deleted.set()

    def _live(self) -> None:
        self.sandbox.write_network_files()
        if self._wait(lambda: self._mounted) and self._initialize():
            self._initialized = True
            self._supervisors += [spawn(container.supervise) for container in self.containers]
            self._wait(lambda: all(c.exit_code is not None for c in self.containers))
        self.sandbox.stop_within(self.sandbox.pod["spec"]["terminationGracePeriodSeconds"])
        stopper = spawn(self._stop)
        while stopper.is_alive():
            self._tick()
        self._phase = "Succeeded" if all(c.exit_code == 0 for c in self.containers) else "Failed"
        self._machine.network.remove(self.sandbox.host)
        self._report()
        self._deleted.wait()
        options = {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}}
        self._machine.api.update("DELETE", self._path, options)

    def _initialize(self) -> bool:
        return all(self._run_init(container) for container in self._inits)

    def _run_init(self, container: Container) -> bool:
        self._supervisors.append(spawn(container.supervise))
        if container in self._sidecars:
            return self._wait(lambda: container.started)
        return self._wait(lambda: container.exit_code is not None) and container.exit_code == 0

    def _stop(self) -> None:
        """Stops the sidecars last, in reverse order."""

        def stop(container: Container) -> threading.Thread:
            return spawn(lambda: container.stop(lambda: self.sandbox.deadline))

        for thread in [stop(c) for c in self._inits + self.containers if c not in self._sidecars]:
            thread.join()
        for sidecar in reversed(self._sidecars):
            stop(sidecar).join()
        for supervisor in self._supervisors:
            supervisor.join()

    def _wait(self, condition: Callable[[], bool]) -> bool:
        """Returns False if the pod is deleted before the condition holds."""
        while not self.sandbox.stopping.is_set():
            if condition():
                return True
            self._tick()
        return False

    def _tick(self) -> None:
        if time.monotonic() >= self._next_sync and not self.sandbox.stopping.is_set():
            self._next_sync = time.monotonic() + VOLUME_SYNC_SECONDS
            try:
                self.sandbox.volumes.sync()
                self._mounted = True
            except Missing as missing:
                self.sandbox.record("FailedMount", str(missing))
        if self._phase == "Pending" and all(container.starts for container in self.containers):
            self._phase = "Running"
        self._report()
        time.sleep(TICK_SECONDS)

    def _report(self) -> None:
        ready = all(container.ready for container in self.containers + self._sidecars)
        conditions = {"Initialized": self._initialized, "ContainersReady": ready, "Ready": ready}
        for kind, holds in conditions.items():
            if self._conditions.get(kind, {}).get("status") != str(holds):
                changed = {"status": str(holds), "lastTransitionTime": timestamp()}
                self._conditions[kind] = {"type": kind, **changed}
        status = {
            **self._fixed,
            "phase": self._phase,
            "conditions": list(self._conditions.values()),
            "initContainerStatuses": [container.status() for container in self._inits],
            "containerStatuses": [container.status() for container in self.containers],
        }
        if status != self._reported:
            patch = {"metadata": {"uid": self.uid}, "status": status}
            self._machine.api.update("PATCH", f"{self._path}/status", patch)
            self._reported = status
