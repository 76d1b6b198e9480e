"""The `tidelog` command, which is the gRPC side of the tests."""

import json
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from .processes import Command, run
from .records import Record


class Cli:
    def __init__(self, binary: Path, bootstrap: str) -> None:
        self.bootstrap = bootstrap
        self.command: Command = [binary, "--bootstrap", bootstrap]

    def run(self, *args: str | int, stdin: str = "") -> str:
        return run([*self.command, *args], stdin).stdout

    def succeeds(self, *args: str | int) -> bool:
        return run([*self.command, *args], check=False).returncode == 0

    def error(self, *args: str | int, stdin: str = "") -> str:
        """Returns the output of a command that must fail, on one line."""
        done = run([*self.command, *args], stdin, check=False)
        assert done.returncode != 0, done.stdout
        return " ".join((done.stdout + done.stderr).split())

    def query(self, *args: str | int) -> Any:
        """Returns the item or items of a command's JSON output."""
        output = json.loads(self.run(*args, "-o", "json"))
        return output["item"] if "item" in output else output["items"]

    def produce(self, topic: str, records: Iterable[Record], codec: str = "none") -> None:
        lines = "".join(json.dumps(record.to_json()) + "\n" for record in records)
        self.run("produce", topic, "--json", "--compression", codec, stdin=lines)

    def consume(self, topic: str, *args: str) -> list[Record]:
        output = self.run("consume", topic, "--json", "--until", "end", *args)
        return [Record.from_json(json.loads(line)) for line in output.split("\n") if line]
