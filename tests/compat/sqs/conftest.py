"""A cluster with the SQS listener, and its clients."""

from collections.abc import Iterator
from typing import Any

import pytest
from harness.clusters import Tidelog

from .clients import Queue, connect


@pytest.fixture(scope="package")
def cluster(
    pytestconfig: pytest.Config, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Tidelog]:
    folder = tmp_path_factory.mktemp("sqs")
    with Tidelog(folder, pytestconfig.getoption("binary"), ["sqs"]) as started:
        yield started


@pytest.fixture(scope="package")
def sqs(cluster: Tidelog) -> Any:
    return connect(cluster.listeners["sqs"][1])


@pytest.fixture
def queue(sqs: Any) -> Queue:
    return Queue(sqs)


@pytest.fixture
def fifo(sqs: Any) -> Queue:
    return Queue(sqs, FifoQueue="true", ContentBasedDeduplication="true")
