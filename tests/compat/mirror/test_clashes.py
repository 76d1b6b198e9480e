"""What a promotion does about names and ids that mean something else at the source."""

import pytest

pytestmark = pytest.mark.tidelog_only


def missing_consent(report):
    return {item["consent"] for item in report["left_out"]} - {None}


@pytest.fixture
def clashing_ids(east, west):
    east.run("topic create orders -p 1")
    for name in ("one", "two"):
        assert east.register(name, name) == west.register(f"local-{name}", f"local_{name}")
    west.follow()


@pytest.mark.usefixtures("clashing_ids")
def test_a_failover_needs_consent_to_each_clash_even_after_a_restart(east, west):
    east.kill()
    west.restart()
    assert "subject:two" in west.error("mirror failover east --all").splitlines()[-1]
    assert missing_consent(west.status()) == {"subject:one", "subject:two"}
    last = west.error("mirror failover east --all --accept subject:one").splitlines()[-1]
    assert "subject:two" in last and "subject:one" not in last
    report = west.fail_over("--accept subject:one --accept subject:two")
    assert [item["kind"] for item in report["left_out"]] == ["schemas", "schemas"]
    assert west.field(1) == "local_one"


@pytest.mark.usefixtures("clashing_ids")
def test_a_promotion_without_consent_leaves_the_source_writable(east, west):
    assert "subject:one" in west.differences()
    assert "subject:one" in west.error("mirror promote east --all")
    east.produce("orders", "a")
    west.run("mirror accept east subject:one subject:two")
    assert missing_consent(west.status()) == set()
    warnings = west.stderr("mirror promote east --all")
    assert "id 2" in warnings and "not carried over" in warnings
    assert west.consume("orders") == ["a"]


@pytest.mark.parametrize("is_recreated", [False, True])
def test_a_topic_that_the_source_deleted_is_kept_and_reported(east, west, is_recreated):
    east.run("topic create orders other -p 1")
    east.produce("orders", "a")
    west.follow()
    east.run("topic delete orders")
    if is_recreated:
        east.run("topic create orders -p 1")
        east.produce("orders", "xy")
        assert "orders" in west.differences()
        assert "orders" in west.error("mirror promote east --all --wait 10s")
        assert "topic:orders" in west.error("mirror failover east --all")
    else:
        assert "orders was deleted at the source" in west.stderr("mirror verify east")
    consent = "--accept topic:orders" * is_recreated
    assert {item["topic"] for item in west.fail_over(consent)["left_out"]} == {"orders"}
    assert west.consume("orders") == ["a"]


def test_a_local_topic_of_the_same_name_is_kept_and_reported(east, west):
    east.run("topic create orders other -p 1")
    west.run("topic create orders -p 1")
    west.produce("orders", "a")
    west.follow()
    assert "orders" in west.differences()
    assert "orders" in west.stderr("mirror promote east --all")
    assert west.consume("orders") == ["a"]
