"""The page of mirrors, and the records of a topic that has failed over."""

import re

import pytest
from harness.records import numbered
from mirror.sites import GAP, Site
from playwright.sync_api import expect

pytestmark = pytest.mark.slow


@pytest.fixture
def cluster(pytestconfig, tmp_path):
    with Site(tmp_path, pytestconfig.getoption("binary"), ["console"]) as started:
        yield started


def test_the_console_shows_a_lost_source_and_reads_across_the_gap(
    console, cluster, tmp_path_factory
):
    with Site(tmp_path_factory.mktemp("source"), cluster.binary, size=1) as source:
        source.rdkafka.produce(source.rdkafka.create_topic(name="orders"), numbered(3))
        mirror = cluster.mirror(source, "orders")
        mirror.wait_for_end("orders", 3)
    mirror.wait_for_problem("orders", "waiting", "cannot connect")
    console.open("/operations/mirrors")
    expect(console.rows("Mirrors")).to_contain_text(mirror.name)
    expect(console.rows("Mirror topics")).to_contain_text("cannot connect")
    console.inspect("mirrors")
    (cluster.folder / f"{mirror.name}.toml").write_text("'<b>text</b>' = 1")
    expect(console.rows("Mirror topics")).to_contain_text("<b>text</b>")

    mirror.run("failover", "--all")
    cluster.rdkafka.produce("orders", numbered(1))
    console.open("/topics/orders")
    expect(console.rows("Records")).to_have_count(4)
    expect(console.rows("Records").filter(has_text=str(GAP + 3))).to_have_count(1)
    console.open("/topics/orders/delete")
    console.shows(re.compile(r"\b4 records"))
