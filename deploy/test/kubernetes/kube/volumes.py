"""Prepares a pod's volumes, and keeps the files of its Secrets and ConfigMaps current."""

import os
import shutil
import tempfile
from pathlib import Path

from .api import Api, Caches, Object
from .storage import Storage
from .tasks import Failure
from .variables import Missing, read_field, read_source

# The content and mode of each file, by its path in the volume.
Files = dict[str, tuple[bytes, int]]
PROJECTIONS = ("secret", "configMap", "downwardAPI", "projected")


class Volumes:
    def __init__(
        self, api: Api, caches: Caches, storage: Storage, pod: Object, folder: Path
    ) -> None:
        self._api = api
        self._caches = caches
        self._storage = storage
        self._pod = pod
        self._folder = folder
        self._namespace = pod["metadata"]["namespace"]
        self._group: int | None = pod["spec"].get("securityContext", {}).get("fsGroup")
        self._written: dict[str, Files] = {}
        self._token = b""
        self.paths: dict[str, Path] = {}

    def is_read_only(self, name: str) -> bool:
        return name in self._written

    def sync(self) -> None:
        """Creates or updates every volume. Raises `Missing` if one cannot be set up."""
        for volume in self._pod["spec"].get("volumes", []):
            name = volume["name"]
            [kind] = volume.keys() - {"name"}
            if name not in self.paths:
                self.paths[name] = self._create(name, kind, volume[kind])
            if kind in PROJECTIONS:
                files = self._project(kind, volume[kind], volume[kind]["defaultMode"])
                if files != self._written.get(name):
                    self._write(self.paths[name], files)
                    self._written[name] = files

    def _create(self, name: str, kind: str, source: Object) -> Path:
        if kind == "persistentVolumeClaim":
            claim = self._caches.claims.get(self._namespace, source["claimName"])
            if not claim or claim["status"]["phase"] != "Bound":
                raise Missing(f"claim {source['claimName']} is not bound")
            path = self._storage.path(claim)
        elif kind == "emptyDir" or kind in PROJECTIONS:
            path = self._folder / name
            path.mkdir(parents=True)
            path.chmod(0o777)
        else:
            raise Failure(f"unsupported volume type {kind}")
        if self._group is not None:
            os.chown(path, -1, self._group)
            path.chmod(path.stat().st_mode | 0o2070)
        return path

    def _project(self, kind: str, source: Object, mode: int) -> Files:
        files: Files = {}
        if kind == "projected":
            for entry in source["sources"]:
                [(inner_kind, inner)] = entry.items()
                files |= self._project(inner_kind, inner, mode)
        elif kind == "serviceAccountToken":
            files[source["path"]] = (self._account_token(), mode)
        elif kind == "downwardAPI":
            for item in source["items"]:
                value = read_field(self._pod, item["fieldRef"]["fieldPath"])
                files[item["path"]] = (value.encode(), item.get("mode", mode))
        else:
            keys = read_source(self._caches, self._namespace, kind, source)
            for item in source.get("items") or [{"key": key, "path": key} for key in keys]:
                if item["key"] in keys:
                    files[item["path"]] = (keys[item["key"]], item.get("mode", mode))
                elif not source.get("optional"):
                    raise Missing(f"key {item['key']} not found")
        return files

    def _account_token(self) -> bytes:
        if not self._token:
            account = self._pod["spec"]["serviceAccountName"]
            path = f"/api/v1/namespaces/{self._namespace}/serviceaccounts/{account}/token"
            self._token = self._api.call("POST", path, {"spec": {}})["status"]["token"].encode()
        return self._token

    def _write(self, volume: Path, files: Files) -> None:
        """Swaps in all files at once, with the kubelet's layout: NAME -> ..data/NAME."""
        version = Path(tempfile.mkdtemp(prefix="..", dir=volume))
        version.chmod(0o2755)
        for name, (content, mode) in files.items():
            (version / name).parent.mkdir(parents=True, exist_ok=True)
            (version / name).write_bytes(content)
            (version / name).chmod(mode if self._group is None else mode | 0o440)
        (volume / "..data_tmp").symlink_to(version.name)
        (volume / "..data_tmp").rename(volume / "..data")
        visible = {entry.name for entry in version.iterdir()}
        for name in visible:
            if not (volume / name).is_symlink():
                (volume / name).symlink_to(f"..data/{name}")
        for entry in volume.iterdir():
            if entry.name in (*visible, "..data", version.name):
                continue
            if entry.is_symlink():
                entry.unlink()
            else:
                shutil.rmtree(entry)
