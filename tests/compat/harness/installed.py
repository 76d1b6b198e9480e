"""Finds the clients that `install` has set up."""

import shutil
from pathlib import Path

import pytest

from .processes import Command

# Most of these JVMs live for seconds, so a quick start matters more than peak speed.
JVM_FLAGS = ("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx768m")


class Installed:
    """Builds command lines. Asking for a missing client skips the test."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    def java(
        self,
        jars: str,
        classes: str | None = None,
        log_level: str = "warn",
        flags: Command = JVM_FLAGS,
    ) -> Command:
        """Returns `java` with a profile of pom.xml, and our own classes, on its class path."""
        path = [self.jars(jars) / "*"]
        if classes:
            path.append(self._find(f"classes/{classes}", "a JDK and Maven"))
        logging = f"-Dorg.slf4j.simpleLogger.defaultLogLevel={log_level}"
        times = "-Dorg.slf4j.simpleLogger.showDateTime=true"
        return ["java", *flags, logging, times, "-cp", ":".join(map(str, path))]

    def jars(self, profile: str) -> Path:
        return self._find(f"jars/{profile}", "a JDK and Maven")

    def sarama(self) -> Command:
        return [self._find("sarama/service", "Go")]

    def kafka3_programs(self) -> Command:
        return [self._find("kafka3-programs/service", "Go")]

    def query_model(self) -> Path:
        """Returns a folder with botocore's last model of SQS for the query protocol."""
        return self._find("query-model", "pip")

    def tofu(self) -> Path:
        """Returns the environment with OpenTofu and its AWS provider."""
        return self._find("tofu/env", "micromamba")

    def node(self) -> Command:
        return ["env", f"NODE_PATH={self._find('node/node_modules', 'Node.js and npm')}", "node"]

    def axe(self) -> Path:
        return self._find("node/node_modules/axe-core/axe.min.js", "Node.js and npm")

    def store(self, program: str) -> Path:
        return self._find(f"stores/env/bin/{program}", "micromamba")

    def azurite(self) -> Path:
        return self._find("azurite/node_modules/.bin/azurite-blob", "Node.js and npm")

    def tinyproxy(self) -> Path:
        return self._find("tinyproxy/usr/bin/tinyproxy", "Debian's package of tinyproxy")

    def kcat(self) -> Command:
        if not (self._folder / "kcat").exists() and shutil.which("kcat"):
            return ["kcat"]
        usr = self._find("kcat/usr", "Debian's package of kcat")
        libraries = ":".join(str(folder) for folder in usr.glob("lib/*-linux-*"))
        return ["env", f"LD_LIBRARY_PATH={libraries}", usr / "bin/kcat"]

    def _find(self, name: str, needs: str) -> Path:
        path = self._folder / name
        if not path.exists():
            pytest.skip(f"needs {needs}")
        return path
