"""A cluster with the registry listener, and its clients."""

from collections.abc import Iterator
from contextlib import ExitStack

import pytest
from confluent_kafka.schema_registry import SchemaRegistryClient
from harness.clusters import Tidelog
from harness.rdkafka import unique

from .clients import connect


@pytest.fixture(scope="package")
def cluster(
    pytestconfig: pytest.Config, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Tidelog]:
    folder = tmp_path_factory.mktemp("registry")
    with Tidelog(folder, pytestconfig.getoption("binary"), ["registry"]) as started:
        yield started


@pytest.fixture(scope="package")
def clients(cluster: Tidelog) -> Iterator[dict[int, SchemaRegistryClient]]:
    """One client per broker. The tests share them, because each loads all public CAs, slowly."""
    with ExitStack() as stack:
        yield {broker: stack.enter_context(connect(cluster, broker)) for broker in cluster.ids}


@pytest.fixture
def registry(clients: dict[int, SchemaRegistryClient]) -> SchemaRegistryClient:
    clients[1].clear_caches()
    return clients[1]


@pytest.fixture
def reader(clients: dict[int, SchemaRegistryClient]) -> SchemaRegistryClient:
    """A client of another broker. Unlike `registry`, it has not cached what the test registered."""
    clients[2].clear_caches()
    return clients[2]


@pytest.fixture
def subject() -> str:
    return unique("subject")
