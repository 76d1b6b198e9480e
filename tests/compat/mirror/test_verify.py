"""`mirror verify` names each difference between two sites."""

import pytest
from harness.processes import wait_until

pytestmark = pytest.mark.tidelog_only

# A command at the source, and the name that `verify` must then print.
CHANGES = {
    "topics": [
        ("topic create returns -p 1", "returns"),
        ("topic config orders --set max.message.bytes=50000", "orders"),
        ("topic add-partitions orders --total 2", "orders"),
    ],
    "offsets": [
        ("group seek billing --to 2", "billing"),
        ("group seek billing --to 0", "billing"),
        ("group delete billing", "billing"),
    ],
    "queues": [
        ("queue create packing --topic orders --no-dead-letter-queue", "packing"),
        ("queue config packing --set length_max=9", "packing"),
        ("queue receive packing", "packing"),
        ("queue delete packing", "packing"),
    ],
    "exchanges": [
        ("exchange create news", "news"),
        ("exchange bind news --queue jobs -k key", "news"),
        ("exchange unbind news --queue jobs -k key", "news"),
        ("exchange delete news", "news"),
    ],
    "schemas": [
        ("schema register prices - --type avro", "prices"),
        ("schema config prices --compatibility full", "prices"),
        ("schema delete prices", "prices"),
    ],
    "access": [
        ("user create alice --no-password", "alice"),
        ("user set-password alice", "alice"),
        ("token create alice", "alice"),
        ("quota set alice --max-connections 9", "alice"),
        ("acl grant alice --produce orders", "alice"),
        ("acl revoke alice --all", "alice"),
        ("user delete alice", "alice"),
    ],
}
# Serves as both the schema and the password.
STDIN = '{"type": "string"}'


@pytest.fixture(autouse=True)
def equal_sites(east, west):
    east.run("topic create orders -p 1", "queue create jobs --no-dead-letter-queue")
    east.produce("orders", "abc")
    east.commit("billing", "orders", 1)
    west.follow()


@pytest.mark.parametrize("kind", CHANGES)
def test_a_paused_mirror_reports_a_change_and_a_running_one_copies_it(east, west, kind):
    for command, name in CHANGES[kind]:
        west.run("mirror pause east", "mirror verify east")
        east.run(command, stdin=STDIN)
        # The second comparison shows that the first has copied nothing.
        for _ in range(2):
            done = west.sync()
            assert done.returncode == 1 and name in done.stderr, (command, done.stderr)
        west.run("mirror resume east", "mirror verify east")


def test_a_group_with_its_own_offsets_is_a_difference(west):
    west.consume("orders", "-g billing")
    assert "billing" in west.differences()
    assert west.committed("billing", "orders") == 3


def test_a_copy_that_was_trimmed_by_force_is_a_difference(west):
    west.run("topic trim orders --before 2 --force")
    assert "orders" in west.differences()


def test_a_trim_at_the_source_is_no_difference(east, west):
    east.run("topic trim orders --before 1")
    wait_until(lambda: west.consume("orders") == ["b", "c"], "the trim")
    assert west.query("mirror verify east orders")[0]["equal"] == 2


def test_only_the_sources_records_after_a_promotion_are_a_difference(east, west):
    west.promote()
    west.produce("orders", "d")
    west.run("mirror verify east")
    east.run("topic mode orders --writable")
    east.produce("orders", "x")
    assert "orders" in west.differences()


def test_an_unreachable_source_is_never_reported_as_equal(east, west):
    east.kill()
    west.error("mirror verify east --timeout 3s")


@pytest.mark.parametrize("command", ["pause east", "failover east --all"])
def test_the_lag_counts_records_that_the_mirror_has_never_seen(east, west, command):
    west.run(f"mirror {command}")
    east.produce("orders", "defg")
    (verified,) = west.query("mirror verify east orders")
    assert (verified["equal"], verified["lag_records"]) == (3, 4)


def test_a_partition_that_was_added_after_a_promotion_differs_only_at_the_source(east, west):
    west.promote()
    west.run("topic add-partitions orders --total 2")
    west.produce("orders", "d", "-p 1")
    west.run("mirror verify east")
    east.run("topic mode orders --writable", "topic add-partitions orders --total 3")
    east.produce("orders", "x", "-p 2")
    assert "orders/2" in west.differences()
