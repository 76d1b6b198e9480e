"""Stores and clusters. The tests of one file share `site`, whose store is a directory."""

import pytest

from .sites import Tiered
from .stores import Directory


@pytest.fixture(scope="session")
def new_store(installed, tmp_path_factory):
    return lambda kind: kind(tmp_path_factory.mktemp("store"), installed)


@pytest.fixture(scope="session")
def new_site(pytestconfig, tmp_path_factory):
    def new(store, *front_ends, kind=Tiered, **more):
        folder = tmp_path_factory.mktemp("tiered")
        return kind(store, folder, pytestconfig.getoption("binary"), front_ends, **more)

    return new


@pytest.fixture
def directory(new_store):
    with new_store(Directory) as store:
        yield store


@pytest.fixture(scope="module")
def site(new_store, new_site):
    with new_store(Directory) as store, new_site(store, "amqp", "sqs", "console") as started:
        yield started
