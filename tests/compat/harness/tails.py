"""One read-committed group member for each client, as a process that prints offsets.

It starts at the group's committed offset. A reset makes it exit, or print an offset again.
"""

import sys
from pathlib import Path

import pytest

from .clusters import Tidelog
from .installed import Installed
from .processes import TIMEOUT_S, Process

SUITE = Path(__file__).parents[1]
CLIENTS = [
    "librdkafka",
    "tidelog",
    pytest.param("kafkajs", marks=pytest.mark.slow),
    pytest.param("kafka-python", marks=pytest.mark.slow),
    pytest.param("sarama", marks=pytest.mark.slow),
    pytest.param("kafka4", marks=pytest.mark.jvm),
    pytest.param("kafka3", marks=pytest.mark.jvm),
]


class Tail(Process):
    def __init__(
        self,
        installed: Installed,
        client: str,
        cluster: Tidelog,
        topic: str,
        group: str,
        rack: str = "",
    ) -> None:
        args = [cluster.bootstrap, topic, group, rack]
        match client:
            case "tidelog":
                command = [
                    *cluster.cli.command,
                    "consume",
                    topic,
                    "-g",
                    group,
                    "-f",
                    "%o\\n",
                    "--rack",
                    rack,
                ]
            case "kafkajs":
                command = [*installed.node(), SUITE / "node/tail.js", *args]
            case "sarama":
                command = [*installed.sarama(), "tail", *args]
            case "kafka3" | "kafka4":
                command = [*installed.java(client, "clients"), "Tail", *args]
            case _:
                command = [sys.executable, SUITE / "programs/tail.py", client, *args]
        super().__init__(command, cluster.folder / f"tail-{client}-{group}")

    def offsets(self) -> list[int]:
        return [int(line) for line in self.lines()]

    def expect(self, offsets: list[int], timeout: float = TIMEOUT_S) -> None:
        """Waits for the last offset, and checks all that were printed."""
        self.wait_for_line(str(offsets[-1]), timeout)
        assert self.offsets() == offsets
