"""Registers the nodes, and runs the pods that the scheduler binds to any of them."""

from .pod import Pod
from .sandbox import Machine
from .storage import ZONE
from .tasks import Failure

PORT = 10250
# The address and zone of each node.
NODES = {f"node-{n}": (f"10.0.0.{n}", f"zone-{'abc'[(n - 1) % 3]}") for n in range(1, 7)}
# What the scheduler sees. Nothing enforces it.
CAPACITY = {"cpu": "16", "memory": "64Gi", "ephemeral-storage": "100Gi", "pods": "110"}


class Kubelet:
    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        # Every pod that was ever bound, by its uid.
        self._pods: dict[str, Pod] = {}
        for name in NODES:
            self._register(name)
        machine.caches.pods.subscribe(self._sync)

    def pod(self, namespace: str, name: str) -> Pod:
        current = self._machine.caches.pods.get(namespace, name)
        if not current or current["metadata"]["uid"] not in self._pods:
            raise Failure(f"pod {name} is not on a node")
        return self._pods[current["metadata"]["uid"]]

    def _register(self, name: str) -> None:
        address, zone = NODES[name]
        labels = {"kubernetes.io/hostname": name, "kubernetes.io/os": "linux", ZONE: zone}
        status = {
            "capacity": CAPACITY,
            "allocatable": CAPACITY,
            "addresses": [{"type": "InternalIP", "address": address}],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": PORT}},
            "conditions": [{"type": "Ready", "status": "True"}],
        }
        node = {"metadata": {"name": name, "labels": labels}, "status": status}
        self._machine.api.call("POST", "/api/v1/nodes", node)

    def _sync(self) -> None:
        bound = {
            pod["metadata"]["uid"]: pod
            for pod in self._machine.caches.pods.all()
            if "nodeName" in pod["spec"]
        }
        for uid, pod in bound.items():
            if uid not in self._pods:
                self._pods[uid] = Pod(self._machine, pod, NODES[pod["spec"]["nodeName"]][0])
            if "deletionTimestamp" in pod["metadata"]:
                self._pods[uid].delete(pod["metadata"]["deletionGracePeriodSeconds"])
        for uid in self._pods.keys() - bound.keys():
            self._pods[uid].delete(0)
