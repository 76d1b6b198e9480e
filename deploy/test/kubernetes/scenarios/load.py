"""Runs `kafka_client` on a host of the cluster's network, and judges its counters."""

import json
import subprocess
from pathlib import Path

from kube.api import Object
from kube.network import Host
from kube.tasks import Failure, say, wait_until

# Enough records to reach every partition.
PROGRESS_RECORDS = 200


class Load:
    def __init__(
        self, python: Path, host: Host, log: Path, topic: str, group: str, config: Object
    ) -> None:
        self._log = log
        script = Path(__file__).with_name("kafka_client.py")
        with log.open("w") as errors:
            self._process = subprocess.Popen(
                host.command(python, "-I", script, topic, group, json.dumps(config)),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=errors,
                text=True,
            )
        self.expect_progress()

    def counters(self, command: str = "") -> Object:
        """Also passes on a command, which is "pause" or "resume"."""
        assert self._process.stdin and self._process.stdout
        if self._process.poll() is None:
            print(command, file=self._process.stdin, flush=True)
        return self._parse(self._process.stdout.readline())

    def expect_progress(self) -> None:
        """Waits until more records are acked and consumed. Any error so far fails the run."""
        before = self.counters()

        def has_advanced() -> bool:
            now = self.counters()
            gained = min(now[counter] - before[counter] for counter in ("acked", "consumed"))
            return bool(now["errors"] or gained >= PROGRESS_RECORDS)

        wait_until("the client produces and consumes", has_advanced)
        if errors := self.counters()["errors"]:
            raise Failure(f"the client saw {len(errors)} errors, such as {errors[:3]}")

    def finish(self) -> None:
        """Stops producing, and reads every acked record back."""
        self.expect_progress()
        result = self._parse(self._process.communicate()[0])
        errors = result["errors"]
        say(
            f"{self._log.stem}: {result['acked']} acked, {result['lost']} lost, "
            f"{result['duplicates']} duplicates, {len(errors)} errors"
        )
        if result["lost"] or result["duplicates"] or errors:
            raise Failure(f"the audit failed; the first errors are {errors[:3]}")

    def _parse(self, line: str) -> Object:
        if not line:
            raise Failure(f"the client exited:\n{self._log.read_text()[-2000:]}")
        counters: Object = json.loads(line)
        return counters
