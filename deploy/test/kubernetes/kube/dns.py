"""Answers DNS queries for services and their pods, like CoreDNS without its cache."""

import socket
import struct

from . import network
from .api import Caches
from .tasks import spawn

DOMAIN = "svc.cluster.local"
TYPE_A = 1
NO_ERROR = 0x8580
NO_SUCH_NAME = 0x8583


def resolver_config(namespace: str) -> str:
    """Returns the /etc/resolv.conf of a pod."""
    search = f"{namespace}.{DOMAIN} {DOMAIN} cluster.local"
    return f"nameserver {network.CONTROL_PLANE}\nsearch {search}\noptions ndots:5\n"


class Dns:
    def __init__(self, caches: Caches) -> None:
        self._caches = caches
        # Names outside the cluster's domain. The outside host can resolve only these.
        self.public: dict[str, str] = {}
        self._socket = socket.socket(type=socket.SOCK_DGRAM)
        self._socket.bind((network.CONTROL_PLANE, 53))
        spawn(self._serve)

    def _serve(self) -> None:
        while True:
            query, client = self._socket.recvfrom(512)
            self._socket.sendto(self._answer(query, client[0]), client)

    def _answer(self, query: bytes, client: str) -> bytes:
        """Builds a response as in RFC 1035, section 4.1."""
        labels = []
        at = 12
        while length := query[at]:
            labels.append(query[at + 1 : at + 1 + length].decode().lower())
            at += 1 + length
        name = ".".join(labels)
        addresses = [self.public[name]] if name in self.public else []
        if name.endswith(f".{DOMAIN}") and client != network.OUTSIDE:
            addresses = self._resolve(labels[:-3])
        flags = NO_ERROR if addresses else NO_SUCH_NAME
        if int.from_bytes(query[at + 1 : at + 3]) != TYPE_A:
            addresses = []
        header = query[:2] + struct.pack("!5H", flags, 1, len(addresses), 0, 0)
        # 0xC00C points at the name in the question.
        record = struct.pack("!3HIH", 0xC00C, TYPE_A, 1, 5, 4)
        answers = b"".join(record + socket.inet_aton(address) for address in addresses)
        return header + query[12 : at + 5] + answers

    def _resolve(self, labels: list[str]) -> list[str]:
        """Resolves SERVICE.NAMESPACE or HOSTNAME.SERVICE.NAMESPACE."""
        if len(labels) not in (2, 3):
            return []
        *hostname, name, namespace = labels
        service = self._caches.services.get(namespace, name)
        if not service:
            return []
        if service["spec"]["clusterIP"] != "None":
            return [] if hostname else [service["spec"]["clusterIP"]]
        # With publishNotReadyAddresses, the controller marks even terminating pods as ready.
        return [
            endpoint["addresses"][0]
            for group in self._caches.endpoint_slices.all()
            if group["metadata"]["namespace"] == namespace
            and group["metadata"]["labels"].get("kubernetes.io/service-name") == name
            for endpoint in group.get("endpoints") or []
            if endpoint["conditions"].get("ready") and hostname in ([], [endpoint.get("hostname")])
        ]
