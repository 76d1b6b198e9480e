"""Network namespaces: one for the brokers, and one for the clients of each network."""

import os
import shutil
from typing import Self

import pytest

from .processes import Command, run
from .rdkafka import unique


class Namespaces:
    """Links each named namespace to the brokers' own. No route leads from one of them to another."""

    def __init__(self, *networks: str) -> None:
        self._subnets = {name: f"10.77.{number}" for number, name in enumerate(networks)}
        self._names = {name: unique(f"tidelog-{name}") for name in ("brokers", *networks)}

    def __enter__(self) -> Self:
        if os.geteuid() != 0 or not shutil.which("ip"):
            pytest.skip("network namespaces need root and iproute2")
        try:
            for name, namespace in self._names.items():
                if run(["ip", "netns", "add", namespace], check=False).returncode:
                    pytest.skip("this machine cannot create network namespaces")
                self._ip(name, "link set lo up")
            for name, subnet in self._subnets.items():
                peer = f"peer name uplink netns {self._names[name]}"
                self._ip("brokers", f"link add {name} type veth {peer}")
                for side, link, host in [("brokers", name, 1), (name, "uplink", 2)]:
                    self._ip(side, f"address add {subnet}.{host}/24 dev {link}")
                    self._ip(side, f"link set dev {link} up")
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        for namespace in self._names.values():
            run(["ip", "netns", "delete", namespace], check=False)

    def broker_host(self, network: str) -> str:
        """The brokers' address, as the clients of `network` reach it."""
        return f"{self._subnets[network]}.1"

    def enter(self, name: str) -> Command:
        """The prefix that runs a command in a namespace."""
        return ["ip", "netns", "exec", self._names[name]]

    def _ip(self, name: str, arguments: str) -> None:
        run([*self.enter(name), "ip", *arguments.split()])
