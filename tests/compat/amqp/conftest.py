"""The fixtures of the AMQP tests.

This folder has no `__init__.py`, because it would hide the package `amqp` that Celery imports.
"""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from harness.amqp import Channel, Pika, declare
from harness.clusters import Cluster, Tidelog
from harness.rabbitmq import RabbitMq


def new_cluster(config: pytest.Config, folder: Path) -> Cluster:
    if config.getoption("against") == "rabbitmq":
        return RabbitMq(folder)
    return Tidelog(folder, config.getoption("binary"), ["amqp"])


@pytest.fixture(scope="session")
def cluster(
    pytestconfig: pytest.Config, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Cluster]:
    with new_cluster(pytestconfig, tmp_path_factory.mktemp("amqp")) as started:
        yield started


@pytest.fixture
def own_cluster(pytestconfig: pytest.Config, tmp_path: Path) -> Iterator[Cluster]:
    with new_cluster(pytestconfig, tmp_path) as started:
        yield started


@pytest.fixture
def clients(cluster: Cluster) -> Iterator[Pika]:
    with closing(Pika(cluster)) as opened:
        yield opened


@pytest.fixture
def channel(clients: Pika) -> Channel:
    """A channel to broker 1 with confirms, so that a publish returns once the queues have it."""
    opened = clients.channel()
    opened.confirm_delivery()
    return opened


@pytest.fixture
def queue(channel: Channel) -> str:
    return declare(channel)
