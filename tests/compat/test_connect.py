"""Kafka Connect in distributed mode, which keeps its state in compacted topics and a group."""

import json
import urllib.request
from pathlib import Path
from typing import Any

import pytest
from harness.processes import TIMEOUT_S, Process, free_port
from harness.rdkafka import Rdkafka

pytestmark = pytest.mark.jvm

CONNECTORS = "org.apache.kafka.connect.file"


def call(url: str, body: object = None) -> Any:
    """Sends a GET, or a PUT if there is a body. Returns None while the worker is not ready."""
    request = urllib.request.Request(url, headers={"Content-Type": "application/json"})
    if body is not None:
        request.method, request.data = "PUT", json.dumps(body).encode()
    without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with without_proxy.open(request, timeout=TIMEOUT_S) as response:
            return json.load(response)
    except OSError:
        return None


def test_a_file_is_copied_once_across_a_worker_restart(
    kafka_bin: Path, rdkafka: Rdkafka, topic: str, group: str, tmp_path: Path
) -> None:
    rest = f"http://127.0.0.1:{free_port()}"
    config = tmp_path / "worker.properties"
    config.write_text(f"""\
bootstrap.servers={rdkafka.bootstrap}
group.id={group}
listeners={rest}
config.storage.topic={group}-configs
offset.storage.topic={group}-offsets
status.storage.topic={group}-status
key.converter=org.apache.kafka.connect.storage.StringConverter
value.converter=org.apache.kafka.connect.storage.StringConverter
offset.flush.interval.ms=500
plugin.discovery=service_load
""")
    command = [kafka_bin / "connect-distributed.sh", config]
    source, sink = tmp_path / "source.txt", tmp_path / "sink.txt"
    sink.touch()
    connectors = {
        f"{group}-source": {
            "connector.class": f"{CONNECTORS}.FileStreamSourceConnector",
            "file": str(source),
            "topic": topic,
        },
        f"{group}-sink": {
            "connector.class": f"{CONNECTORS}.FileStreamSinkConnector",
            "file": str(sink),
            "topics": topic,
        },
    }

    def append(numbers: range) -> None:
        with source.open("a") as file:
            file.writelines(f"line {number}\n" for number in numbers)

    def expect_copy(worker: Process) -> None:
        last = source.read_text().splitlines(keepends=True)[-1]
        worker.wait_until(lambda: sink.read_text().endswith(last), "the last line", 2 * TIMEOUT_S)
        worker.stop()
        assert sink.read_text() == source.read_text()

    append(range(1000))
    with Process(command, tmp_path / "worker") as worker:
        worker.wait_until(lambda: call(f"{rest}/health"), "the worker to start", 2 * TIMEOUT_S)
        for name, connector in connectors.items():
            url = f"{rest}/connectors/{name}/config"
            worker.wait_until(lambda url=url, body=connector: call(url, body), f"creating {name}")
        expect_copy(worker)

    # The new worker finds the connectors and both positions in the cluster.
    append(range(1000, 2000))
    with Process(command, tmp_path / "worker") as worker:
        expect_copy(worker)
    assert rdkafka.committed(f"connect-{group}-sink", topic) == {0: 2000}
