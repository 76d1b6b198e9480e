"""Kafka Connect in distributed mode, which keeps its state in compacted topics and a group."""

from pathlib import Path

import pytest
from harness.connect import Connect
from harness.processes import TIMEOUT_S, Process
from harness.rdkafka import Rdkafka

pytestmark = pytest.mark.jvm

CONNECTORS = "org.apache.kafka.connect.file"


def test_a_file_is_copied_once_across_a_worker_restart(
    kafka_bin: Path, rdkafka: Rdkafka, topic: str, group: str, tmp_path: Path
) -> None:
    connect = Connect(kafka_bin, rdkafka.bootstrap, group, tmp_path)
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
    with connect.start_worker() as worker:
        for name, connector in connectors.items():
            connect.create(worker, name, connector)
        expect_copy(worker)

    # The new worker finds the connectors and both positions in the cluster.
    append(range(1000, 2000))
    with connect.start_worker() as worker:
        expect_copy(worker)
    assert rdkafka.committed(f"connect-{group}-sink", topic) == {0: 2000}
