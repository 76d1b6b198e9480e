"""Enforces the ingress rules of network policies with iptables."""

import threading
from collections.abc import Iterator
from pathlib import Path

from .api import Caches, Object
from .tasks import Failure, run

# Makes iptables see the traffic between two pods on the bridge.
FILTER_BRIDGE = Path("/proc/sys/net/bridge/bridge-nf-call-iptables")


class Policies:
    def __init__(self, caches: Caches) -> None:
        self._caches = caches
        self._applied: list[str] = []
        self._lock = threading.Lock()
        FILTER_BRIDGE.write_text("1")
        caches.pods.subscribe(self._apply)
        caches.network_policies.subscribe(self._apply)

    def _apply(self) -> None:
        with self._lock:
            allowed, isolated = [], []
            for policy in self._caches.network_policies.all():
                if policy["spec"]["policyTypes"] != ["Ingress"]:
                    raise Failure("unsupported policy type Egress")
                for address in self._select(policy, policy["spec"]["podSelector"]):
                    allowed += [f"-d {address} {match} -j ACCEPT" for match in self._allow(policy)]
                    isolated.append(f"-d {address} -j DROP")
            rules = ["-m conntrack --ctstate ESTABLISHED,RELATED -j ACCEPT", *allowed, *isolated]
            if rules != self._applied:
                # In the filter table, kube-proxy's rules would accept service traffic first.
                lines = ["*mangle", "-F FORWARD", *(f"-A FORWARD {rule}" for rule in rules)]
                run(
                    "iptables-restore", "--wait", "--noflush", stdin="\n".join(lines) + "\nCOMMIT\n"
                )
                self._applied = rules

    def _allow(self, policy: Object) -> Iterator[str]:
        """Yields an iptables match for each source and port that the policy admits."""
        for rule in policy["spec"].get("ingress", []):
            sources = [] if rule.get("from") else ["0.0.0.0/0"]
            for peer in rule.get("from", []):
                if peer.keys() != {"podSelector"}:
                    raise Failure(f"unsupported peer {peer}")
                sources += self._select(policy, peer["podSelector"])
            ports = [f"-p {p['protocol']} --dport {p['port']}" for p in rule.get("ports", [])]
            yield from (f"-s {source} {port}" for source in sources for port in ports or [""])

    def _select(self, policy: Object, selector: Object) -> list[str]:
        """Returns the addresses of the matching pods in the policy's namespace."""
        if "matchExpressions" in selector:
            raise Failure(f"unsupported selector {selector}")
        return [
            pod["status"]["podIP"]
            for pod in self._caches.pods.all()
            if pod["metadata"]["namespace"] == policy["metadata"]["namespace"]
            and selector.get("matchLabels", {}).items() <= pod["metadata"].get("labels", {}).items()
            and "podIP" in pod["status"]
        ]
