"""Starts the control plane and all stand-ins."""

from pathlib import Path

from . import streaming
from .api import Caches
from .control_plane import ControlPlane
from .dns import Dns, resolver_config
from .images import Image
from .kubelet import NODES, Kubelet
from .load_balancers import LoadBalancers
from .network import Network
from .policies import Policies
from .sandbox import Machine
from .storage import Storage
from .tasks import run, wait_until


class Cluster:
    def __init__(self, folder: Path, logs: Path, images: list[Image]) -> None:
        run("mount", "-t", "tmpfs", "cluster", folder)
        self.network = Network(folder / "network")
        # Clients outside of pods use this machine's files, but must ask the cluster's DNS.
        (folder / "resolv.conf").write_text(resolver_config("default"))
        run("mount", "--bind", folder / "resolv.conf", "/etc/resolv.conf")
        control_plane = ControlPlane(folder / "control-plane", logs)
        self.api = api = control_plane.api
        self.caches = caches = Caches(api)
        self.dns = Dns(caches)
        self.storage = Storage(api, caches, folder / "volumes")
        LoadBalancers(api, caches)
        Policies(caches)
        machine = Machine(api, caches, self.network, self.storage, images, folder / "pods", logs)
        self.kubelet = Kubelet(machine)
        streaming.Server(self.kubelet, control_plane.certificate, control_plane.key)
        control_plane.start_proxy(next(iter(NODES)))
        wait_until(
            "the controllers run", lambda: caches.config_maps.get("default", "kube-root-ca.crt")
        )
