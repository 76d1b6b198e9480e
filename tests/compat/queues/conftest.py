"""A cluster with every protocol, whose retention and compaction run often."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from harness.amqp import Channel, Pika
from harness.clusters import Tidelog
from harness.rdkafka import unique
from sqs.clients import connect

from .operations import Operator


class Eager(Tidelog):
    def __init__(self, folder: Path, binary: Path) -> None:
        super().__init__(folder, binary, ["amqp", "sqs"])

    def _settings(self, broker: int) -> str:
        return super()._settings(broker) + 'storage.clean_every = "200ms"\n'


@pytest.fixture(scope="package")
def cluster(
    pytestconfig: pytest.Config, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Tidelog]:
    with Eager(tmp_path_factory.mktemp("queues"), pytestconfig.getoption("binary")) as started:
        yield started


@pytest.fixture
def own_cluster(pytestconfig: pytest.Config, tmp_path: Path) -> Iterator[Tidelog]:
    with Eager(tmp_path, pytestconfig.getoption("binary")) as started:
        yield started


@pytest.fixture
def clients(cluster: Tidelog) -> Iterator[Pika]:
    with closing(Pika(cluster)) as opened:
        yield opened


@pytest.fixture
def channel(clients: Pika) -> Channel:
    opened = clients.channel()
    opened.confirm_delivery()
    return opened


@pytest.fixture(scope="package")
def sqs(cluster: Tidelog) -> Any:
    return connect(cluster.listeners["sqs"][2])


@pytest.fixture
def operator(cluster: Tidelog) -> Operator:
    return Operator(cluster.cli)


@pytest.fixture
def name() -> str:
    return unique("jobs")
