"""Routes and messages from the previous release.

`TIDELOG_E2E_RELEASED` names the binary of that release.
"""

import os
from pathlib import Path

import pytest
from harness.processes import wait_until

from .brokers import dead_letters_to, owner_of
from .topology import Topology

RELEASED = os.environ.get("TIDELOG_E2E_RELEASED", "")

pytestmark = [
    pytest.mark.tidelog_only,
    pytest.mark.slow,
    pytest.mark.skipif(not RELEASED, reason="needs an earlier release in TIDELOG_E2E_RELEASED"),
]

SHOP = Topology("shop")


@pytest.fixture
def old(new_broker):
    return new_broker(Path(RELEASED).resolve())


def declare_retry(user):
    """A message to `shop.later` waits in `shop.retry`, and only its keys lead to `shop.work`."""
    user.amqp.exchange_declare("shop.now", durable=True)
    user.amqp.exchange_declare("shop.later", "fanout", durable=True)
    user.amqp.queue_declare("shop.work", durable=True)
    user.amqp.queue_declare("shop.retry", durable=True, arguments=dead_letters_to("shop.now"))
    user.amqp.queue_bind("shop.work", "shop.now", "job")
    user.amqp.queue_bind("shop.retry", "shop.later")


def test_stored_routes_keep_delivering_and_keep_their_user(old, pytestconfig):
    SHOP.declare(old.new_user(owner_of("shop"), name="app"))
    old.restart(pytestconfig.getoption("binary"))
    assert SHOP.send(old, "upgraded")
    old.admin.run("cluster finalize-upgrade -y")
    assert SHOP.send(old, "finalized")
    SHOP.check_belongs_to(old, old.log_in("app"))


def test_waiting_messages_keep_their_keys(old, pytestconfig):
    declare_retry(old.new_user(owner_of("shop")))
    assert old.admin.publish("shop.later", "job", "first")
    assert old.admin.publish("shop.later", "job", "second")
    assert old.admin.publish("shop.later", "other", "copied", headers={"CC": ["job"]})
    old.restart(pytestconfig.getoption("binary"))
    old.reject("shop.retry")
    old.expect("shop.work", "first")
    assert old.admin.publish("shop.later", "job", "upgraded")

    old.admin.run("cluster finalize-upgrade -y")
    assert old.admin.publish("shop.later", "job", "finalized")
    old.admin.run("produce shop.retry -H amqp.routing_key=job", "forged\n")
    old.restart()
    old.reject("shop.retry", 5)
    set_aside = old.count_set_aside("shop.retry")
    assert old.values("shop.work") == ["first", "second", "copied", "upgraded", "finalized"]
    assert set_aside == 1


def test_the_release_reads_routes_that_were_made_before_the_finalization(old, pytestconfig):
    released = old.binary
    old.restart(pytestconfig.getoption("binary"))
    SHOP.declare(old.new_user(owner_of("shop")))
    old.restart(released)
    assert SHOP.send(old, "rolled back")


def test_a_backup_of_the_release_keeps_its_keys(old, new_broker, tmp_path):
    declare_retry(old.new_user(owner_of("shop"), name="app"))
    assert old.admin.publish("shop.later", "job", "waiting")
    old.admin.run(f"topic export shop.work shop.retry --to {tmp_path}/")
    new = new_broker()
    new.new_user(owner_of("shop"), name="app")
    for backup in sorted(tmp_path.glob("*.backup.jsonl")):
        new.admin.run(f"topic import {backup}")
    new.reject("shop.retry")
    new.expect("shop.work", "waiting")
    assert new.routes("--of admin") == []


@pytest.mark.parametrize("released", ["standby", "primary"])
def test_a_mirror_copies_queues_between_the_versions(old, new_broker, released):
    primary, standby = (old, new_broker()) if released == "primary" else (new_broker(), old)
    app = primary.new_user(owner_of("shop"))
    SHOP.declare(app)
    declare_retry(app)
    assert app.publish("shop.later", "job", "waiting")
    standby.mirror(primary, "--topics 'shop.*' --users --acls")
    wait_until(lambda: len(standby.admin.query("queue list")) == 4, "the queues")
    standby.admin.run("mirror promote primary --all -y")
    assert SHOP.send(standby, "promoted")
    standby.reject("shop.retry")
    assert (standby.count_set_aside("shop.retry"), standby.values("shop.work")) == (0, ["waiting"])
