"""Provisions, expands and deletes persistent volumes. Each is a tmpfs of the requested size."""

import re
import shutil
from pathlib import Path

from .api import Api, Caches, Object, path_of
from .tasks import Failure, run

DRIVER = "tmpfs.test"
ZONE = "topology.kubernetes.io/zone"
# The default class, and the class that the manual's examples name.
CLASSES = ["standard", "local-ssd"]


def parse_size(quantity: str) -> int:
    match = re.fullmatch(r"(\d+)(?:([kKMGT])(i?))?", quantity)
    if not match:
        raise Failure(f"unsupported quantity {quantity}")
    power = " KMGT".index((match[2] or " ").upper())
    return int(int(match[1]) * (1024 if match[3] else 1000) ** power)


class Storage:
    def __init__(self, api: Api, caches: Caches, folder: Path) -> None:
        self._api = api
        self._caches = caches
        self._folder = folder
        folder.mkdir()
        for name in CLASSES:
            self._create_class(name)
        caches.claims.subscribe(self._serve_claims)
        caches.volumes.subscribe(self._delete_released)

    def path(self, claim: Object) -> Path:
        return self._folder / f"pvc-{claim['metadata']['uid']}"

    def erase(self, claim: Object) -> None:
        """Loses everything on a volume."""
        for entry in self.path(claim).iterdir():
            if entry.is_dir():
                shutil.rmtree(entry)
            else:
                entry.unlink()

    def _create_class(self, name: str) -> None:
        default = {"storageclass.kubernetes.io/is-default-class": str(name == CLASSES[0]).lower()}
        storage_class = {
            "metadata": {"name": name, "annotations": default},
            "provisioner": DRIVER,
            "volumeBindingMode": "WaitForFirstConsumer",
            "allowVolumeExpansion": True,
        }
        self._api.call("POST", "/apis/storage.k8s.io/v1/storageclasses", storage_class)

    def _serve_claims(self) -> None:
        for claim in self._caches.claims.all():
            node = (
                claim["metadata"].get("annotations", {}).get("volume.kubernetes.io/selected-node")
            )
            size = claim["spec"]["resources"]["requests"]["storage"]
            if "deletionTimestamp" in claim["metadata"]:
                continue
            if node and not self.path(claim).exists():
                self._provision(claim, node, size)
            elif claim["status"].get("capacity", {}).get("storage", size) != size:
                self._expand(claim, size)

    def _provision(self, claim: Object, node: str, size: str) -> None:
        path = self.path(claim)
        path.mkdir()
        run("mount", "-t", "tmpfs", "-o", f"size={parse_size(size)},mode=755", "volume", path)
        # A new ext4 volume is not empty either.
        (path / "lost+found").mkdir(0o700)
        zone = self._api.call("GET", f"/api/v1/nodes/{node}")["metadata"]["labels"][ZONE]
        in_zone = {"matchExpressions": [{"key": ZONE, "operator": "In", "values": [zone]}]}
        spec = {
            "capacity": {"storage": size},
            "accessModes": claim["spec"]["accessModes"],
            "storageClassName": claim["spec"]["storageClassName"],
            "persistentVolumeReclaimPolicy": "Delete",
            "claimRef": {key: claim["metadata"][key] for key in ("namespace", "name", "uid")},
            "csi": {"driver": DRIVER, "volumeHandle": path.name},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [in_zone]}},
        }
        metadata = {"name": path.name, "annotations": {"pv.kubernetes.io/provisioned-by": DRIVER}}
        self._api.call("POST", "/api/v1/persistentvolumes", {"metadata": metadata, "spec": spec})

    def _expand(self, claim: Object, size: str) -> None:
        path = self.path(claim)
        run("mount", "-o", f"remount,size={parse_size(size)}", path)
        capacity = {"capacity": {"storage": size}}
        self._api.update("PATCH", f"/api/v1/persistentvolumes/{path.name}", {"spec": capacity})
        status = f"{path_of('persistentvolumeclaims', claim)}/status"
        self._api.update("PATCH", status, {"status": capacity})

    def _delete_released(self) -> None:
        for volume in self._caches.volumes.all():
            path = self._folder / volume["metadata"]["name"]
            if volume["status"].get("phase") == "Released" and path.is_mount():
                run("umount", "--lazy", path)
                self._api.update("DELETE", path_of("persistentvolumes", volume))
