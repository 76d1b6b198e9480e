"""What every scenario starts with: an empty cluster, and a user's checkout and terminal."""

import shutil
from dataclasses import dataclass
from pathlib import Path

from kube import images
from kube.api import Object
from kube.cluster import Cluster
from kube.network import Host

from .brokers import NAMESPACE, TOPIC, Brokers
from .load import Load
from .page import Page, Shell

PROJECT = Path(__file__).resolve().parents[4]
# The commit of the release that the upgrade starts from.
RELEASED = "2d03d564"
# The commit of the first release with a chart.
RELEASED_CHART = "a046c4bb"


@dataclass(frozen=True)
class Version:
    """The `deploy` and `docs` folders of a version, and the file system of its image."""

    sources: Path
    image: Path


class Stage:
    def __init__(
        self, folder: Path, python: Path, current: Version, released: Version, old_chart: Version
    ) -> None:
        self.current = current
        self.released = released
        self.old_chart = old_chart
        self.logs = folder / "logs"
        self.checkout = folder / "checkout"
        self._python = python
        for path in (self.logs, self.checkout / "target/dist", folder / "cluster"):
            path.mkdir(parents=True)
        versions = [version for version in (current, released) if version.image.exists()]
        loaded = [images.load(version.sources, version.image) for version in versions]
        self.cluster = Cluster(folder / "cluster", self.logs, loaded)
        self.brokers = Brokers(self.cluster, self.checkout)
        self.shell = Shell(self.checkout, self.logs / "shell.log")

    def check_out(self, version: Version) -> None:
        """Switches the checkout to a version, and keeps the files that the user has created."""
        shutil.rmtree(self.checkout / "deploy", ignore_errors=True)
        shutil.copytree(version.sources / "deploy", self.checkout / "deploy")
        binary = self.checkout / "target/dist/tidelog"
        binary.unlink(missing_ok=True)
        binary.symlink_to(version.image / "usr/bin/tidelog")

    def page(self, version: Version, name: str) -> Page:
        return Page(version.sources / "docs/deploy" / name, self.shell)

    def start_load(
        self, name: str, credentials: Object, host: Host | None = None, bootstrap: str = ""
    ) -> Load:
        """Starts a client of the user `billing`, by default on the pods' network."""
        config = {
            "bootstrap.servers": bootstrap or f"tidelog.{NAMESPACE}.svc:9092",
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": str(self.checkout / "certs/clients/admin/ca.pem"),
            "sasl.username": "billing",
            **credentials,
        }
        host = host or self.cluster.network.add_pod()
        return Load(self._python, host, self.logs / f"{name}.log", TOPIC, "billing", config)
