"""Options and fixtures. README.md describes the suite."""

import os
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest
from harness.cli import Cli
from harness.clusters import Cluster, Kafka, Tidelog
from harness.installed import Installed
from harness.rdkafka import Rdkafka, unique
from harness.tools import write_scripts

# Keeps boto3 away from the developer's AWS profile and from the instance metadata service.
os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
os.environ["AWS_CONFIG_FILE"] = os.environ["AWS_SHARED_CREDENTIALS_FILE"] = os.devnull
os.environ.pop("AWS_PROFILE", None)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--against", choices=["tidelog", "kafka", "rabbitmq"], default="tidelog")
    parser.addoption("--binary", type=Path, help="the tidelog binary")
    parser.addoption("--installed", type=Path, help="the folder that `install` has filled")


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    against = config.getoption("against")
    if against == "tidelog":
        return
    for item in items:
        control = "rabbitmq" if item.path.parent.name == "amqp" else "kafka"
        if item.get_closest_marker("tidelog_only") or item.path.parent.name == "console":
            item.add_marker(pytest.mark.skip(reason="applies only to Tidelog"))
        elif control != against:
            item.add_marker(pytest.mark.skip(reason=f"its control is {control}"))


def new_cluster(config: pytest.Config, installed: Installed, folder: Path) -> Cluster:
    if config.getoption("against") == "kafka":
        return Kafka(folder, installed.java("kafka4"))
    return Tidelog(folder, config.getoption("binary"))


@pytest.fixture(scope="session")
def installed(pytestconfig: pytest.Config) -> Installed:
    return Installed(pytestconfig.getoption("installed"))


@pytest.fixture(scope="session")
def kafka_bin(installed: Installed, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder like `bin` in Kafka's distribution."""
    return write_scripts(installed, tmp_path_factory.mktemp("bin"))


@pytest.fixture(scope="session")
def cluster(
    pytestconfig: pytest.Config, installed: Installed, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Cluster]:
    """The cluster that most tests share. They must leave its brokers running."""
    with new_cluster(pytestconfig, installed, tmp_path_factory.mktemp("cluster")) as started:
        yield started


@pytest.fixture
def own_cluster(
    pytestconfig: pytest.Config, installed: Installed, tmp_path: Path
) -> Iterator[Cluster]:
    """A cluster for one test, which may stop its brokers."""
    with new_cluster(pytestconfig, installed, tmp_path) as started:
        yield started


@pytest.fixture
def cli(cluster: Cluster) -> Cli:
    assert isinstance(cluster, Tidelog), "mark this test tidelog_only"
    return cluster.cli


@pytest.fixture
def rdkafka(cluster: Cluster) -> Iterator[Rdkafka]:
    with closing(Rdkafka(cluster.bootstrap, cluster.client_config)) as clients:
        yield clients


@pytest.fixture
def topic(rdkafka: Rdkafka) -> str:
    """A new topic with one partition."""
    return rdkafka.create_topic()


@pytest.fixture
def group() -> str:
    return unique("group")


@pytest.fixture
def report(capsys: pytest.CaptureFixture[str]) -> Callable[[str], None]:
    """Prints a measured figure, even though pytest captures the output."""

    def write(line: str) -> None:
        with capsys.disabled():
            print(f"\n{line}")

    return write
