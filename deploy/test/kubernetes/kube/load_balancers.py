"""Gives each LoadBalancer service an address, which kube-proxy then routes."""

from ipaddress import IPv4Network

from . import network
from .api import Api, Caches, path_of


class LoadBalancers:
    def __init__(self, api: Api, caches: Caches) -> None:
        self._api = api
        self._services = caches.services
        self._free = iter(IPv4Network(network.LOAD_BALANCERS).hosts())
        self._assigned: dict[str, str] = {}
        self._services.subscribe(self._assign)

    def _assign(self) -> None:
        for service in self._services.all():
            if service["spec"]["type"] != "LoadBalancer":
                continue
            uid = service["metadata"]["uid"]
            if uid not in self._assigned:
                self._assigned[uid] = str(next(self._free))
                status = {"loadBalancer": {"ingress": [{"ip": self._assigned[uid]}]}}
                path = f"{path_of('services', service)}/status"
                self._api.update("PATCH", path, {"status": status})
