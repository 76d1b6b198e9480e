"""A cluster with the SQS listener, and its clients."""

from collections.abc import Iterator
from typing import Any

import boto3
import pytest
from harness.clusters import Tidelog
from harness.installed import Installed

from .clients import Queue, connect


@pytest.fixture(scope="package")
def cluster(
    pytestconfig: pytest.Config, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Tidelog]:
    folder = tmp_path_factory.mktemp("sqs")
    with Tidelog(folder, pytestconfig.getoption("binary"), ["sqs"]) as started:
        yield started


@pytest.fixture(scope="module", params=["json", "query"])
def protocol(request: pytest.FixtureRequest, installed: Installed) -> Iterator[str]:
    """Makes new clients speak this protocol."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(boto3, "DEFAULT_SESSION", None)
        if request.param == "query":
            patch.setenv("AWS_DATA_PATH", str(installed.query_model()))
        assert connect("127.0.0.1:1").meta.service_model.protocol == request.param
        yield request.param


@pytest.fixture(scope="module")
def sqs(cluster: Tidelog, protocol: str) -> Any:
    return connect(cluster.listeners["sqs"][1])


@pytest.fixture
def queue(sqs: Any) -> Queue:
    return Queue(sqs)


@pytest.fixture
def fifo(sqs: Any) -> Queue:
    return Queue(sqs, FifoQueue="true", ContentBasedDeduplication="true")
