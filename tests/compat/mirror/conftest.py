"""The clusters that the tests of one file share. Each test has its own mirror and topics."""

import pytest

from .peers import Peer
from .sites import Site, Source


@pytest.fixture(scope="module")
def site(pytestconfig, tmp_path_factory):
    """The target."""
    with Site(
        tmp_path_factory.mktemp("site"), pytestconfig.getoption("binary"), ["registry", "amqp"]
    ) as started:
        yield started


@pytest.fixture(scope="module")
def primary(pytestconfig, tmp_path_factory):
    """A Tidelog source."""
    with Site(
        tmp_path_factory.mktemp("primary"), pytestconfig.getoption("binary"), ["registry", "amqp"]
    ) as started:
        yield started


@pytest.fixture(scope="module")
def kafka(installed, tmp_path_factory):
    with Source(tmp_path_factory.mktemp("kafka"), installed.java("kafka4"), size=1) as started:
        yield started


@pytest.fixture
def peer_binary(pytestconfig):
    return pytestconfig.getoption("binary")


@pytest.fixture
def east(peer_binary, tmp_path):
    """A single broker for one test, which starts as the active site."""
    with Peer(tmp_path / "east", peer_binary) as started:
        yield started


@pytest.fixture
def west(peer_binary, tmp_path, east):
    """The standby of `east`. Each has the other's source file."""
    with Peer(tmp_path / "west", peer_binary) as started:
        started.set_source(east)
        east.set_source(started)
        yield started
