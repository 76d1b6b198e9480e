"""A cluster with the AMQP and SQS listeners, and single brokers that start empty."""

from contextlib import ExitStack, closing
from hashlib import sha256

import pytest
from harness.amqp import Pika
from harness.clusters import Tidelog


class InWarnMode(Tidelog):
    """Stores users and ACLs, and still admits clients without credentials."""

    def __enter__(self):
        token = self.folder / "token"
        self.cli.run("security", "admin-token", token)
        self.token_hash = sha256(token.read_bytes()).hexdigest()
        self.cli.command += ["--token-file", token]
        return super().__enter__()

    def _settings(self, broker):
        security = f'authorization = "warn", admin_token_sha256 = ["{self.token_hash}"]'
        return f"{super()._settings(broker)}\nsecurity = {{ {security} }}\n"


@pytest.fixture(scope="package")
def cluster(pytestconfig, tmp_path_factory):
    folder = tmp_path_factory.mktemp("administration")
    with Tidelog(folder, pytestconfig.getoption("binary"), ["amqp", "sqs"]) as started:
        yield started


@pytest.fixture
def amqp(cluster):
    with closing(Pika(cluster)) as connections:
        yield connections


@pytest.fixture
def new_broker(pytestconfig, tmp_path_factory):
    binary = pytestconfig.getoption("binary")
    with ExitStack() as stack:
        yield lambda: stack.enter_context(
            InWarnMode(tmp_path_factory.mktemp("empty"), binary, ["amqp", "sqs"], size=1)
        )
