"""The clusters that the tests of one file share. Each test has its own mirror and topics."""

import pytest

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
