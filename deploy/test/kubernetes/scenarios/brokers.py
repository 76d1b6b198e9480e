"""Observes the brokers that a page has installed, and injects faults into them."""

import json
import re
import signal
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from kube.api import Object
from kube.cluster import Cluster
from kube.container import Container
from kube.tasks import Failure, say, spawn, wait_until

# The names that the pages use.
NAMESPACE = "events"
TOPIC = "orders"


def check(condition: object, expectation: str) -> None:
    if not condition:
        raise Failure(f"expected that {expectation}")


def observe(seconds: float) -> Iterator[None]:
    """Yields repeatedly, so that the caller can check that something does not happen."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        yield
        time.sleep(0.2)


class Brokers:
    def __init__(self, cluster: Cluster, checkout: Path) -> None:
        self._cluster = cluster
        self._token = checkout / "certs/clients/admin/token"

    def container(self, broker: int) -> Container:
        return self._cluster.kubelet.pod(NAMESPACE, f"tidelog-{broker}").container("broker")

    def pod(self, broker: int) -> Object:
        return self._cluster.caches.pods.get(NAMESPACE, f"tidelog-{broker}") or {}

    def claim(self, broker: int) -> Object:
        return self._cluster.caches.claims.get(NAMESPACE, f"data-tidelog-{broker}") or {}

    def is_ready(self, broker: int) -> bool:
        return self.container(broker).ready

    def is_terminating(self, broker: int) -> bool:
        return "deletionTimestamp" in self.pod(broker).get("metadata", {})

    def try_admin(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Runs a `tidelog` command as the administrator, in the pod of broker 1."""
        pod = ["kubectl", "-n", NAMESPACE, "exec", "-i", "tidelog-1", "-c", "broker", "--"]
        command = [*pod, "/usr/bin/tidelog", *arguments, "--token-file", "/dev/stdin"]
        token = self._token.read_text()
        return subprocess.run(command, input=token, capture_output=True, text=True, check=False)

    def admin(self, *arguments: str) -> str:
        done = self.try_admin(*arguments)
        if done.returncode:
            raise Failure(f"tidelog {' '.join(arguments)} failed: {done.stdout}{done.stderr}")
        return done.stdout

    def query(self, *arguments: str) -> Object:
        result: Object = json.loads(self.admin(*arguments, "-o", "json"))
        return result

    def list_all(self) -> list[Object]:
        return list(self.query("cluster", "brokers")["items"])

    def wait_healthy(self, count: int) -> None:
        """Waits until the cluster consists of brokers 1 to `count`, with all replicas in sync."""
        ids = list(range(1, count + 1))
        wait_until(f"{count} pods are ready", lambda: all(map(self.is_ready, ids)))
        wait_until("the cluster is healthy", lambda: self.admin("cluster", "health"), interval=3)
        entries = self.list_all()
        listed = sorted(entry["broker"] for entry in entries)
        check(listed == ids, f"the brokers are {ids}, not {listed}")
        check(not any(entry["draining"] for entry in entries), "no broker is draining")

    @contextmanager
    def undisturbed(self, *brokers: int) -> Iterator[None]:
        """Checks that the pods of `brokers` are neither deleted nor restarted in the block."""
        before = {broker: self.process(broker) for broker in brokers}
        yield
        for broker in brokers:
            check(not self.is_terminating(broker), f"pod {broker} is not deleted")
            check(self.process(broker) == before[broker], f"broker {broker} does not restart")

    @contextmanager
    def one_at_a_time(self) -> Iterator[None]:
        """Checks that two of the three brokers run throughout the block."""
        done = threading.Event()
        counts = []

        def count() -> None:
            while not done.wait(0.1):
                counts.append(sum(map(self._is_running, (1, 2, 3))))

        spawn(count)
        yield
        done.set()
        check(min(counts) >= 2, "two brokers run at all times")

    def _is_running(self, broker: int) -> bool:
        try:
            return bool(self.process(broker))
        except Failure:
            return False

    def process(self, broker: int) -> tuple[Container, int]:
        """Identifies the running process of a broker."""
        container = self.container(broker)
        if not container.pid:
            raise Failure(f"broker {broker} is not running")
        return container, container.starts

    def crash(self, *brokers: int) -> None:
        """Kills brokers, and keeps them down until `revive` or until their pods are replaced."""
        say(f"fault: killing brokers {list(brokers)}")
        containers = [self.container(broker) for broker in brokers]
        for container in containers:
            container.held = True
            container.send(signal.SIGKILL)
        wait_until("the brokers have exited", lambda: not any(c.pid for c in containers))

    def revive(self, broker: int) -> None:
        self.container(broker).held = False

    def volume(self, broker: int) -> Path:
        return self._cluster.storage.path(self.claim(broker))

    def lose_volumes(self, *brokers: int) -> None:
        """Fails the disks of brokers, which cannot run until they get new volumes."""
        self.crash(*brokers)
        say(f"fault: erasing the volumes of brokers {list(brokers)}")
        for broker in brokers:
            self._cluster.storage.erase(self.claim(broker))

    def stored_records(self, broker: int) -> set[bytes]:
        """Returns the values from `kafka_client` that occur in the files of a broker's volume."""
        files = [path for path in self.volume(broker).rglob("*") if path.is_file()]
        records: set[bytes] = set()
        for file in files:
            # The broker may delete a file meanwhile.
            with suppress(FileNotFoundError):
                records.update(re.findall(rb"record-\d+-\d{8}", file.read_bytes()))
        return records
