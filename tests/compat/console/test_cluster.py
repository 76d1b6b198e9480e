"""The overview and the operations pages, also while a broker is down."""

import re

import pytest
from harness.cli import Cli
from harness.clusters import Tidelog
from harness.console import Console, Http
from harness.rdkafka import Rdkafka
from playwright.sync_api import expect

EMPTY_PAGES = {
    "/topics?q=orders": "No topic matches",
    "/groups": "No consumer groups yet",
    "/queues": "No queues yet",
    "/exchanges": "No exchanges yet",
    "/operations/connections?q=nothing": "No connection matches",
    "/operations": "No partition is moving",
    "/operations/transactions": "No open transactions",
    "/operations/balancer": "No replica is being copied",
    "/operations/mirrors": "No mirrors",
    "/operations/remote": "No tiered topics",
    "/operations/users": "No users",
    "/operations/acls": "No ACLs",
    "/nowhere": "there is nothing at this URL",
}


@pytest.mark.slow
@pytest.mark.own_cluster
def test_the_pages_of_a_new_cluster_say_what_to_do(console: Console, security: str) -> None:
    is_off = security == "off"
    plain = {"/topics": "No topics yet", "/operations/audit": "No audit events"} if is_off else {}
    for path, text in {"/": "The cluster is healthy", **EMPTY_PAGES, **plain}.items():
        console.open(path)
        console.shows(text)
        console.inspect("empty" + re.sub(r"\W+", "-", path))


@pytest.mark.slow
@pytest.mark.own_cluster
def test_the_console_keeps_working_while_a_broker_is_killed(
    console: Console, cluster: Tidelog, cli: Cli, http: Http, rdkafka: Rdkafka
) -> None:
    cli.run("topic", "create", "orders", "--partitions", 6)
    cli.run("topic", "create", "small", "--replication-factor", 2)
    cli.run("partition", "move", "small/0:1,2", "--wait", "30s", "--yes")
    cli.run("queue", "create", "emails", "--partitions", 3)
    rdkafka.commit("billing", "orders", 0)
    tail = Console(console.page.context.new_page(), console.url, console.axe)
    tail.open("/topics/orders?mode=tail")
    tail.shows("No new records yet.")
    console.open("/")
    console.shows("The cluster is healthy: 3 of 3 brokers are alive")

    cluster.brokers[3].kill()
    console.shows("The cluster is degraded: 2 of 3 brokers are alive")
    for partition in range(6):
        http.produce("orders", {"value": "after"}, partition=partition)
    expect(tail.rows("Records")).to_have_count(6)
    expect(console.rows("Brokers").nth(2)).to_contain_text("down")
    expect(console.page.get_by_role("img", name="Ack latency").locator(".line2")).to_have_attribute(
        "d", re.compile("^M")
    )
    console.inspect("overview-degraded")
    for path, text in {
        "/topics": "under-replicated",
        "/topics/orders": "after",
        "/topics/orders?text=after": "Done. 6 found",
        "/topics/orders/partitions": "3 down",
        "/group?name=billing": "orders/0",
        "/queue?name=emails": "No dead letters",
    }.items():
        console.open(path)
        console.shows(text)

    cluster.start(3)
    cluster.wait_until_healthy()
    console.open("/")
    cluster.brokers[1].kill()
    console.shows("This page is out of date: the broker does not respond.")
    tail.shows("Stopped: the broker")


@pytest.mark.slow
@pytest.mark.own_cluster
def test_a_move_is_listed_until_it_ends(
    console: Console, cluster: Tidelog, cli: Cli, http: Http
) -> None:
    cli.run("topic", "create", "orders", "--replication-factor", 1)
    cli.run("partition", "move", "orders/0:1", "--wait", "30s", "--yes")
    http.produce("orders", {"value": "x" * 100_000})
    # A stopped broker copies nothing, so the move stays in progress.
    cluster.brokers[2].kill()
    cli.run("partition", "move", "orders/0:2", "--yes")
    console.open("/operations")
    expect(console.rows("Moves")).to_contain_text([re.compile(r"orders/0\s+1\s+2\s+0 B of 98")])
    console.inspect("moves")
    cluster.start(2)
    console.shows("No partition is moving")


@pytest.mark.slow
def test_an_open_transaction_is_listed(console: Console, rdkafka: Rdkafka, topic: str) -> None:
    producer = rdkafka.producer(transactional_id=topic)
    producer.init_transactions(30)
    producer.begin_transaction()
    producer.produce(topic, b"pending")
    producer.flush(30)
    console.open(f"/topics/{topic}/delete")
    console.shows("with 1 record.")
    console.follow("Records")
    console.shows("holds back 1 record.")
    console.follow("open transaction")
    expect(console.rows("Open transactions")).to_contain_text(
        [f"tidelog transaction abort {topic}"]
    )
    console.inspect("transactions")
    producer.commit_transaction(30)
    console.shows("No open transactions")
