"""Mirrors, restores and restarts keep the users of routes, and the keys of waiting messages."""

import pytest
from harness.processes import wait_until

from .brokers import dead_letters_to, owner_of
from .topology import Topology

pytestmark = [pytest.mark.tidelog_only, pytest.mark.slow]

SHOP = Topology("shop")
# The routes of a deleted user.
FORMER = Topology("former")


def populate(broker):
    """Declares both topologies, and leaves a real and a forged key in a retry queue."""
    app = broker.new_user(owner_of("shop"))
    SHOP.declare(app)
    FORMER.declare(broker.new_user(owner_of("former"), name="former"))
    # The deletion hands over only the routes that work.
    broker.admin.run("acl revoke former --all -y")
    broker.admin.run("user delete former -y")

    channel = broker.admin.amqp
    channel.queue_declare("work", durable=True)
    channel.queue_declare("retry", durable=True, arguments=dead_letters_to("amq.direct"))
    channel.queue_bind("work", "amq.direct", "job")
    channel.queue_bind("retry", "amq.fanout")
    assert broker.admin.publish("amq.fanout", "job", "real")
    broker.admin.run("produce retry -H amqp.routing_key=job", "forged\n")
    return app


def check(broker, app):
    SHOP.check_belongs_to(broker, app)
    assert FORMER.listed(broker, "user") == ["former"] * 4
    assert not FORMER.send(broker, "secret")
    broker.reject("retry", 2)
    assert (broker.count_set_aside("retry"), broker.values("work")) == (1, ["real"])


def test_routes_survive_a_restart(new_broker):
    broker = new_broker()
    app = populate(broker)
    broker.restart()
    check(broker, app)


def test_a_mirror_follows_the_users_until_a_failover(new_broker):
    primary = new_broker()
    standby = new_broker()
    app = populate(primary)
    standby.mirror(primary, "--topics '(shop|former).*|work|retry' --users --acls")

    def has_caught_up():
        return sorted(map(str, standby.routes())) == sorted(map(str, primary.routes()))

    wait_until(has_caught_up, "the routes")
    successor = primary.new_user(owner_of("shop"))
    primary.admin.run(f"route adopt --of {app.name} --as {successor.name} -y")
    wait_until(has_caught_up, "the new user of the routes")
    standby.expect("retry", "real", "forged")
    primary.brokers[1].kill()
    standby.admin.run("mirror failover primary --all -y")
    check(standby, successor)


def test_a_restore_keeps_the_users(new_broker, tmp_path):
    store = tmp_path / "store"
    store.mkdir()
    settings = f'remote.url = "file://{store}"'
    lost = new_broker(settings=settings)
    app = populate(lost)
    lost.admin.run("topic config retry --set remote.storage.enable=true -y")
    lost.admin.run("remote flush retry")
    # A backup that has this topic has all earlier changes too.
    lost.admin.run("topic create last-change -p 1 -c remote.storage.enable=true")

    restored = new_broker(settings=settings)
    restore = f"cluster restore --from file://{store}"
    wait_until(
        lambda: "last-change" in restored.admin.run(f"{restore} --dry-run", check=False).stdout,
        "the backup",
    )
    lost.brokers[1].kill()
    restored.admin.run(f"{restore} --take-over -y")
    check(restored, app)
