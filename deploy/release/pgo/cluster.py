"""A `tidelog dev` cluster for the training."""

import re
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

COMMAND_TIMEOUT_S = 300


@dataclass(frozen=True)
class Cluster:
    """Three brokers with every listener."""

    binary: Path
    # What `tidelog dev` has printed.
    greeting: str

    def find(self, pattern: str) -> list[str]:
        """The addresses or settings in the greeting that match the group in `pattern`."""
        return re.findall(pattern, self.greeting, re.MULTILINE)

    def run(self, command: str) -> None:
        """Runs a command of the CLI as an administrator."""
        flags = self.find(r"--until end (.*)")[0].split()
        words = [str(self.binary), *command.split(), *flags]
        subprocess.run(words, stdout=subprocess.DEVNULL, timeout=COMMAND_TIMEOUT_S, check=True)

    def kafka_settings(self) -> dict[str, str]:
        """How librdkafka connects."""
        for_librdkafka = self.greeting.partition("or, for Java")[0]
        return dict(re.findall(r"(\w+\.[\w.]+)=(\S+)", for_librdkafka))


@contextmanager
def running(binary: Path, *flags: str) -> Iterator[Cluster]:
    """Runs a cluster, and stops it gracefully. A killed broker would write no profile."""
    with tempfile.TemporaryDirectory(dir=binary.parent) as data:
        command = [str(binary), "dev", "--free-ports", "--dir", data, *flags]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as dev:
            try:
                yield Cluster(binary, _read_greeting(dev))
            finally:
                dev.terminate()


def _read_greeting(dev: "subprocess.Popen[str]") -> str:
    greeting = ""
    for line in dev.stdout or ():
        greeting += line
        if "--until end" in line:
            return greeting
    raise RuntimeError("the cluster for the training did not start")
