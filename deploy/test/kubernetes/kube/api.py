"""A client of the Kubernetes API, and caches that follow it with watches."""

import http.client
import json
import ssl
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from .tasks import Failure, spawn

Object = dict[str, Any]
PORT = 6443


class ApiError(Failure):
    """The API server refused a request."""

    def __init__(self, request: str, status: int, body: bytes) -> None:
        super().__init__(f"{request} returned {status}: {body.decode()}")
        self.status = status


def path_of(resource: str, item: Object) -> str:
    """Returns the path of an object in the core API group."""
    metadata = item["metadata"]
    scope = f"/namespaces/{metadata['namespace']}" if "namespace" in metadata else ""
    return f"/api/v1{scope}/{resource}/{metadata['name']}"


class Api:
    def __init__(self, ca: Path, token: str) -> None:
        self._tls = ssl.create_default_context(cafile=ca)
        self._token = token

    def open(self, method: str, path: str, body: Object | None = None) -> http.client.HTTPResponse:
        kind = "strategic-merge-patch+json" if method == "PATCH" else "json"
        headers = {
            "Authorization": f"Bearer {self._token}",
            "Content-Type": f"application/{kind}",
            "Connection": "close",
        }
        connection = http.client.HTTPSConnection("127.0.0.1", PORT, context=self._tls)
        try:
            connection.request(method, path, json.dumps(body) if body else None, headers)
            response = connection.getresponse()
        except OSError as error:
            raise Failure(f"{method} {path}: {error}") from error
        if response.status >= 300:
            raise ApiError(f"{method} {path}", response.status, response.read())
        return response

    def call(self, method: str, path: str, body: Object | None = None) -> Object:
        with self.open(method, path, body) as response:
            result: Object = json.load(response)
        return result

    def update(self, method: str, path: str, body: Object | None = None) -> None:
        """Changes an object, unless it was deleted or replaced by another of the same name."""
        try:
            self.call(method, path, body)
        except ApiError as error:
            if error.status not in (404, 409) and "metadata.uid" not in str(error):
                raise


class Cache:
    """The current objects of one resource, in all namespaces."""

    def __init__(self, api: Api, path: str) -> None:
        self._api = api
        self._path = path
        self._items: dict[tuple[str, str], Object] = {}
        self._listeners: list[Callable[[], None]] = []
        self._lock = threading.Lock()
        version = self._list()
        spawn(lambda: self._follow(version))

    def get(self, namespace: str, name: str) -> Object | None:
        return self._items.get((namespace, name))

    def all(self) -> list[Object]:
        return list(self._items.values())

    def subscribe(self, listener: Callable[[], None]) -> None:
        """Calls `listener` now and after every change, never concurrently."""
        with self._lock:
            self._listeners.append(listener)
            listener()

    def _list(self) -> str:
        listing = self._api.call("GET", self._path)
        self._items = {_key(item): item for item in listing["items"]}
        self._notify()
        return str(listing["metadata"]["resourceVersion"])

    def _follow(self, version: str) -> None:
        while True:
            with self._api.open("GET", f"{self._path}?watch=1&resourceVersion={version}") as events:
                for line in events:
                    event = json.loads(line)
                    if event["type"] == "ERROR":
                        break
                    if event["type"] == "DELETED":
                        self._items.pop(_key(event["object"]), None)
                    else:
                        self._items[_key(event["object"])] = event["object"]
                    self._notify()
            time.sleep(1)
            version = self._list()

    def _notify(self) -> None:
        with self._lock:
            for listener in self._listeners:
                listener()


class Caches:
    """The resources that the stand-ins watch."""

    def __init__(self, api: Api) -> None:
        self.pods = Cache(api, "/api/v1/pods")
        self.secrets = Cache(api, "/api/v1/secrets")
        self.config_maps = Cache(api, "/api/v1/configmaps")
        self.services = Cache(api, "/api/v1/services")
        self.claims = Cache(api, "/api/v1/persistentvolumeclaims")
        self.volumes = Cache(api, "/api/v1/persistentvolumes")
        self.endpoint_slices = Cache(api, "/apis/discovery.k8s.io/v1/endpointslices")
        self.network_policies = Cache(api, "/apis/networking.k8s.io/v1/networkpolicies")


def _key(item: Object) -> tuple[str, str]:
    return item["metadata"].get("namespace", ""), item["metadata"]["name"]


def timestamp() -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
