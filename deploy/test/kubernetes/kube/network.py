"""The cluster's network: a bridge with one network namespace per pod, and a host outside."""

import itertools
from dataclasses import dataclass
from ipaddress import IPv4Address
from pathlib import Path

from .tasks import run

BRIDGE = "pods"
GATEWAY = "10.244.0.1"
PODS = "10.244.0.0/16"
SERVICES = "10.96.0.0/16"
NODES = "10.0.0.0/24"
CONTROL_PLANE = "10.0.0.100"
LOAD_BALANCERS = "192.0.2.0/24"
OUTSIDE_GATEWAY = "10.245.0.1"
OUTSIDE = "10.245.0.2"
# kube-proxy serves one node. It ignores `externalTrafficPolicy: Local` for clients in this range,
# as if a load balancer had picked the right node.
PODS_AND_OUTSIDE = "10.244.0.0/15"


@dataclass(frozen=True)
class Host:
    """A network namespace with one address."""

    namespace: Path
    link: str
    address: str

    def command(self, *words: object) -> list[str]:
        return ["nsenter", f"--net={self.namespace}", *map(str, words)]


class Network:
    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._numbers = itertools.count(1)
        folder.mkdir()
        Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
        commands = f"""
            link set lo up
            address add {CONTROL_PLANE}/24 dev lo
            link add {BRIDGE} address 02:00:00:00:00:01 type bridge
            address add {GATEWAY}/16 dev {BRIDGE}
            link set {BRIDGE} up
            route add {SERVICES} dev {BRIDGE}
            route add {LOAD_BALANCERS} dev {BRIDGE}
        """
        run("ip", "-batch", "-", stdin=commands)

    def add_pod(self) -> Host:
        """Never reuses an address, so that a client that keeps an old one fails."""
        number = next(self._numbers)
        host = self._add(f"pod{number}", str(IPv4Address(GATEWAY) + number), GATEWAY, ["default"])
        run("ip", "link", "set", host.link, "master", BRIDGE)
        # A pod can reach itself through a service.
        run("ip", "link", "set", host.link, "type", "bridge_slave", "hairpin", "on")
        return host

    def add_outside(self) -> Host:
        """Adds the host that reaches nodes and load balancers, but no pod or cluster IP."""
        host = self._add("outside", OUTSIDE, OUTSIDE_GATEWAY, [NODES, LOAD_BALANCERS])
        run("ip", "address", "add", f"{OUTSIDE_GATEWAY}/16", "dev", host.link)
        return host

    def remove(self, host: Host) -> None:
        run("ip", "link", "delete", host.link)
        run("umount", "--lazy", host.namespace)

    def _add(self, link: str, address: str, gateway: str, routes: list[str]) -> Host:
        host = Host(self._folder / link, link, address)
        host.namespace.touch()
        run("unshare", f"--net={host.namespace}", "true")
        run(
            "ip", "link", "add", link, "up", "type", "veth", "peer", "eth0", "netns", host.namespace
        )
        commands = ["link set lo up", f"address add {address}/16 dev eth0", "link set eth0 up"]
        commands += [f"route add {route} via {gateway}" for route in routes]
        run(*host.command("ip", "-batch", "-"), stdin="\n".join(commands))
        return host
