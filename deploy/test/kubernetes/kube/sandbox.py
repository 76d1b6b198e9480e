"""What the containers of one pod share, and how a container's spec becomes a process."""

import json
import math
import os
import subprocess
import sys
import threading
import time
from dataclasses import dataclass, field
from pathlib import Path
from typing import IO

from . import dns, images, variables
from .api import Api, Caches, Object, timestamp
from .network import Host, Network
from .storage import Storage
from .tasks import Failure
from .volumes import Volumes


@dataclass(frozen=True)
class Machine:
    """What all pods share."""

    api: Api
    caches: Caches
    network: Network
    storage: Storage
    images: list[images.Image]
    folder: Path
    logs: Path


@dataclass
class Sandbox:
    machine: Machine
    pod: Object
    host: Host
    volumes: Volumes
    folder: Path
    # Set when the pod is deleted or has finished.
    stopping: threading.Event = field(default_factory=threading.Event)
    # When the grace period ends, on the monotonic clock. A second deletion can shorten it.
    deadline: float = math.inf

    def write_network_files(self) -> None:
        self.folder.mkdir(parents=True, exist_ok=True)
        (self.folder / "resolv.conf").write_text(
            dns.resolver_config(self.pod["metadata"]["namespace"])
        )
        names = self.hostname()
        if subdomain := self.pod["spec"].get("subdomain"):
            names = f"{names}.{subdomain}.{self.pod['metadata']['namespace']}.{dns.DOMAIN} {names}"
        (self.folder / "hosts").write_text(f"127.0.0.1 localhost\n{self.host.address} {names}\n")

    def hostname(self) -> str:
        return str(self.pod["spec"].get("hostname", self.pod["metadata"]["name"]))

    def stop_within(self, seconds: float) -> None:
        self.deadline = min(self.deadline, time.monotonic() + seconds)
        self.stopping.set()

    def record(self, reason: str, message: str) -> None:
        """Adds a line to the log of all pods' events."""
        with (self.machine.logs / "kubelet.log").open("a") as log:
            print(timestamp(), self.pod["metadata"]["name"], reason, message.strip(), file=log)

    def describe_process(self, container: Object, attempt: int) -> Object:
        """Returns the input of `launch`. Raises `Missing` if the container cannot start yet."""
        image = images.find(self.machine.images, container["image"])
        if not image:
            raise variables.Missing(f"image {container['image']} not found")
        shared = self.pod["spec"].get("securityContext", {})
        security = shared | container.get("securityContext", {})
        user = security.get("runAsUser", image.user)
        if security.get("runAsNonRoot") and user == 0:
            raise Failure(f"container {container['name']} has runAsNonRoot, but would run as root")
        values = variables.resolve(self.machine.caches, self.pod, container)
        command = [variables.expand(word, values) for word in container.get("command", [])]
        arguments = [variables.expand(word, values) for word in container.get("args", [])]
        fs_group = [shared["fsGroup"]] if "fsGroup" in shared else []
        return {
            "command": command + arguments
            if command
            else image.entrypoint + (arguments or image.arguments),
            "variables": {**image.variables, "HOSTNAME": self.hostname(), **values},
            "directory": container.get("workingDir", "/"),
            "user": user,
            "group": security.get("runAsGroup", image.group),
            "groups": shared.get("supplementalGroups", []) + fs_group,
            "read_only": security.get("readOnlyRootFilesystem", False),
            "image": str(image.root),
            "folder": str(self.folder / f"{container['name']}.{attempt}"),
            "network": str(self.host.namespace),
            "hostname": self.hostname(),
            "mounts": [
                *(self._mount(mount, values) for mount in container.get("volumeMounts", [])),
                *((str(self.folder / n), f"/etc/{n}", False) for n in ("resolv.conf", "hosts")),
            ],
        }

    def _mount(self, mount: Object, values: dict[str, str]) -> tuple[str, str, bool]:
        volume = self.volumes.paths[mount["name"]]
        inner = mount.get("subPath") or variables.expand(mount.get("subPathExpr", ""), values)
        # Resolving the links pins a subPath to the current version of a Secret, as in Kubernetes.
        source = (volume / inner).resolve()
        if not source.exists():
            source.mkdir(parents=True)
            source.chmod(volume.stat().st_mode)
        read_only = mount.get("readOnly", False) or self.volumes.is_read_only(mount["name"])
        return str(source), mount["mountPath"], read_only


def launch(
    spec: Object, stdin: int, stdout: IO[bytes] | int, stderr: int, inside: int | None = None
) -> tuple[subprocess.Popen[bytes], int]:
    """Starts a container, or a command `inside` one. Returns the launcher and the command's id."""
    reader, writer = os.pipe()
    script = Path(__file__).with_name("launch.py")
    command = [sys.executable, "-I", "-S", str(script), json.dumps(spec), str(writer)]
    launcher = subprocess.Popen(
        command + ([str(inside)] if inside else []),
        stdin=stdin,
        stdout=stdout,
        stderr=stderr,
        pass_fds=[writer],
        bufsize=0,
    )
    os.close(writer)
    with open(reader) as report:
        return launcher, int(report.read() or launcher.pid)
