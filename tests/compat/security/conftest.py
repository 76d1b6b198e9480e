"""The secured cluster. With it, the `rdkafka` and `topic` fixtures act as the administrator."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from harness.installed import Installed
from harness.logins import Login
from harness.processes import Command
from harness.rdkafka import Rdkafka
from harness.secured import SecuredTidelog


@pytest.fixture(scope="package")
def cluster(
    pytestconfig: pytest.Config, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[SecuredTidelog]:
    secured = SecuredTidelog(tmp_path_factory.mktemp("secured"), pytestconfig.getoption("binary"))
    with secured.provider, secured:
        yield secured


@pytest.fixture
def rdkafka_as(cluster: SecuredTidelog) -> Iterator[Callable[[Login], Rdkafka]]:
    with ExitStack() as stack:
        yield lambda login: stack.enter_context(
            closing(Rdkafka(cluster.bootstrap, login.rdkafka()))
        )


@pytest.fixture
def java(installed: Installed, cluster: SecuredTidelog, tmp_path: Path) -> Callable[..., Command]:
    """Returns the command line for a scenario of java/Secured.java."""

    def command(
        scenario: str, login: Login, topic: str, group: str, *config: str, jars: str = "kafka4"
    ) -> Command:
        program, *flags = installed.java(jars, "clients")
        urls = f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={cluster.provider.url}/token"
        args = [scenario, cluster.bootstrap, topic, group, login.java(tmp_path, *config)]
        return [program, urls, *flags, "Secured", *args]

    return command
