"""A Kafka Connect cluster in distributed mode, with one worker at a time."""

import json
import urllib.request
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from .processes import TIMEOUT_S, Process, free_port


class Connect:
    """`settings` holds further lines of the worker's properties."""

    def __init__(
        self, kafka_bin: Path, bootstrap: str, group: str, folder: Path, settings: str = ""
    ) -> None:
        self._rest = f"http://127.0.0.1:{free_port()}"
        self._log = folder / "worker"
        config = folder / "worker.properties"
        config.write_text(f"""\
bootstrap.servers={bootstrap}
group.id={group}
listeners={self._rest}
config.storage.topic={group}-configs
offset.storage.topic={group}-offsets
status.storage.topic={group}-status
key.converter=org.apache.kafka.connect.storage.StringConverter
value.converter=org.apache.kafka.connect.storage.StringConverter
offset.flush.interval.ms=500
plugin.discovery=service_load
{settings}""")
        self._command = [kafka_bin / "connect-distributed.sh", config]

    def start_worker(self) -> Process:
        return Process(self._command, self._log)

    def create(self, worker: Process, name: str, connector: Mapping[str, str]) -> None:
        worker.wait_until(lambda: self._call("health"), "the worker to start", 2 * TIMEOUT_S)
        path = f"connectors/{name}/config"
        worker.wait_until(lambda: self._call(path, connector), f"creating {name}")

    def _call(self, path: str, body: object = None) -> Any:
        """Sends a GET, or a PUT if there is a body. Returns None while the worker is not ready."""
        headers = {"Content-Type": "application/json"}
        request = urllib.request.Request(f"{self._rest}/{path}", headers=headers)
        if body is not None:
            request.method, request.data = "PUT", json.dumps(body).encode()
        without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            with without_proxy.open(request, timeout=TIMEOUT_S) as response:
                return json.load(response)
        except OSError:
            return None
