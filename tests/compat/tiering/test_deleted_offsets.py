"""A restored topic has the committed offsets that it had when it was deleted."""

import pytest
from harness.processes import wait_until

from .sites import GAP
from .test_losses import LAZY

pytestmark = pytest.mark.tidelog_only


@pytest.mark.parametrize("name", ["orders", "renamed"])
def test_groups_resume_in_a_restored_topic(new_site, directory, name):
    with new_site(directory, size=1) as site:
        site.fill(site.topic(LAZY, name="orders"), 100)
        site.cli.run("remote", "flush", "orders")
        site.fill("orders", 10, 100)
        site.rdkafka.commit("behind", "orders", 10)
        site.rdkafka.commit("beyond", "orders", 105)
        site.cli.run("topic", "delete", "orders", "-y")
        site.restart(1)
        site.cli.run("topic", "restore", "orders", "--as", name)
        offsets = [site.rdkafka.committed(group, name) for group in ("behind", "beyond")]
        assert offsets == [{0: 10}, {0: GAP + 100}]


def test_the_offsets_are_hidden_and_expire_with_the_objects(new_site, directory):
    with new_site(directory, size=1, settings='remote.keep_deleted = "3s"') as site:
        site.fill(site.topic(name="orders"), 10)
        site.rdkafka.commit("billing", "orders", 5)
        site.cli.run("topic", "delete", "orders", "-y")
        site.topic(name="orders")
        assert site.rdkafka.committed("billing", "orders") == {}
        wait_until(lambda: not site.cli.query("group", "list"), "the end of the empty group")
