"""A mirror takes a topic's offsets, schemas and dead letters along, or a switch needs consent."""

import pytest
from harness.processes import wait_until

pytestmark = pytest.mark.tidelog_only


@pytest.fixture(autouse=True)
def orders(east):
    east.run("topic create orders other -p 1")
    east.produce("orders", "abc")


def assert_needs_consent(west, item):
    for action in ("promote", "failover"):
        assert f"--accept {item}" in west.error(f"mirror {action} east --all")
    west.run(f"mirror promote east --all --accept {item}")


def remove_registry(west):
    file = west.folder / "sources/east.toml"
    file.write_text(file.read_text().partition("[registry]")[0])


@pytest.mark.parametrize("action", ["promote", "failover"])
def test_offsets_and_schemas_are_copied_without_a_flag(east, west, action):
    east.commit("billing", "orders", 1)
    schema_id = east.register("orders-value", "cents")
    west.follow("--topics orders")
    west.run(f"mirror {action} east --all")
    west.register("users-value", "age")
    assert (west.committed("billing", "orders"), west.field(schema_id)) == (1, "cents")


def test_only_an_unselected_group_that_reads_a_copy_needs_consent(east, west):
    for group, topic in [("billing", "orders"), ("audit", "orders"), ("unrelated", "other")]:
        east.commit(group, topic, 0)
    west.follow("--topics orders --groups billing")
    assert_needs_consent(west, "group:audit")


def test_a_group_whose_members_keep_its_offsets_out_needs_consent(east, west):
    east.commit("billing", "orders", 1)
    west.run("topic create local -p 1")
    consumer = west.rdkafka.consumer("billing")
    consumer.subscribe(["local"])
    wait_until(lambda: consumer.poll(0.1) or consumer.assignment(), "the assignment")
    west.follow("--topics orders")
    assert "--accept group:billing" in west.error("mirror promote east --all")
    consumer.close()
    west.promote()
    assert west.committed("billing", "orders") == 1


@pytest.mark.parametrize(
    ("subject", "flags"),
    [("orders-key", "--schemas=false"), ("orders-value", ""), ("com.shop.Order", "")],
)
def test_uncopied_schemas_need_consent(east, west, subject, flags):
    east.register(subject, "cents")
    if not flags:
        remove_registry(west)
    west.follow(f"--topics orders {flags}")
    assert_needs_consent(west, "schemas:all")


def test_the_schemas_of_other_topics_need_no_consent(east, west):
    east.register("other-value", "cents")
    remove_registry(west)
    west.follow("--topics orders")
    west.promote()
    assert west.consume("orders") == ["a", "b", "c"]


def test_uncopied_dead_letters_need_consent(east, west):
    east.run("queue create jobs", "queue send jobs poison")
    east.reject("jobs")
    west.follow("--topics jobs")
    assert_needs_consent(west, "dead-letters:jobs.dlq")


def test_a_failover_repeats_a_job_whose_output_has_not_arrived(east, west):
    east.run("queue create jobs --no-dead-letter-queue", "queue send jobs job")
    west.follow()
    # The mirror cannot read past an open transaction.
    east.transact("other", "open")
    east.produce("other", ["output"])
    assert east.receive("jobs") == ["job"]
    west.sync()
    west.fail_over()
    assert (west.consume("other"), west.receive("jobs")) == ([], ["job"])
