"""A mirror that the previous release created, through the upgrade of both sites.

`TIDELOG_E2E_RELEASED` names the binary of that release.
"""

import os
from pathlib import Path

import pytest
from harness.processes import wait_until

from .peers import SCHEMA_GAP

RELEASED = os.environ.get("TIDELOG_E2E_RELEASED", "")

pytestmark = [
    pytest.mark.tidelog_only,
    pytest.mark.slow,
    pytest.mark.skipif(not RELEASED, reason="needs an earlier release in TIDELOG_E2E_RELEASED"),
]


@pytest.fixture
def peer_binary():
    return Path(RELEASED).resolve()


@pytest.fixture
def upgrade(pytestconfig, east, west):
    """Takes a step such as "restart east" or "finalize west"."""

    def take(step):
        action, name = step.split()
        site = east if name == "east" else west
        if action == "restart":
            site.restart(pytestconfig.getoption("binary"))
        else:
            site.run("cluster finalize-upgrade")

    return take


class Workload:
    """Each round adds state of every kind, under the round's name."""

    def __init__(self, site):
        site.run("topic create orders -p 1", "queue create jobs", "exchange create news")
        self.rounds = {}

    def add_round(self, site):
        name = f"round{len(self.rounds)}"
        site.produce("orders", [name])
        site.consume("orders", "-g billing")
        site.produce("orders", ["unread"])
        site.receive("jobs")
        site.run(f"queue send jobs {name}", f"exchange bind news --queue jobs -k {name}")
        site.run(f"queue create {name} --topic orders --no-dead-letter-queue")
        for earlier in list(self.rounds)[-1:]:
            site.run(f"acl revoke {earlier} --all")
        user = site.new_user("--produce orders", name=name)
        self.rounds[name] = (site.register("orders-value", name), user.token)

    def observe(self, site):
        bindings = site.admin.run("exchange describe news", check=False).stdout
        return {
            "records": site.consume("orders") + site.consume("jobs"),
            "offset": site.committed("billing", "orders"),
            "queues": site.queues(),
            "bindings": [name for name in self.rounds if name in bindings],
            "schemas": [site.field(schema) for schema, _ in self.rounds.values()],
            "users": [site.accepts(name, token) for name, (_, token) in self.rounds.items()],
            "acls": [site.allows(name, "--produce orders") for name in self.rounds],
        }

    def wait_for_copy(self, standby):
        expected = self.observe(standby.source)
        standby.sync()
        try:
            wait_until(lambda: self.observe(standby) == expected, "the copy")
        except TimeoutError:
            assert self.observe(standby) == expected, standby.status()

    def check_failover_and_failback(self, east, west):
        """Returns the first schema id after the failover."""
        expected = self.observe(east)
        west.fail_over()
        assert self.observe(west) == expected
        assert list(self.rounds)[-1] in west.receive("jobs")
        self.add_round(west)
        east.recover()
        east.rejoin()
        self.wait_for_copy(east)
        east.promote()
        assert east.admin.publish("news", "round0", "routed")
        last = list(self.rounds)[-1]
        assert east.receive("jobs") == [last, "routed"]
        return self.rounds[last][0]


@pytest.fixture
def workload(east, west):
    workload = Workload(east)
    workload.add_round(east)
    west.follow()
    workload.wait_for_copy(west)
    return workload


@pytest.mark.parametrize(("first", "second"), [("east", "west"), ("west", "east")])
def test_a_mirror_keeps_copying_after_each_step(east, west, workload, upgrade, first, second):
    for site in (first, second):
        for action in ("restart", "finalize"):
            upgrade(f"{action} {site}")
            workload.add_round(east)
            workload.wait_for_copy(west)
    west.run("mirror verify east")
    assert workload.check_failover_and_failback(east, west) > SCHEMA_GAP


@pytest.mark.parametrize(
    "steps",
    [
        "restart west",
        "restart west,finalize west",
        "restart east,finalize east",
        "restart east,restart west",
    ],
)
def test_the_sites_fail_over_and_back_during_the_upgrade(east, west, workload, upgrade, steps):
    for step in steps.split(","):
        upgrade(step)
    workload.check_failover_and_failback(east, west)


def test_a_standby_that_is_upgraded_without_its_source_fails_over(east, west, workload, upgrade):
    expected = workload.observe(east)
    east.kill()
    upgrade("restart west")
    upgrade("finalize west")
    west.fail_over()
    assert workload.observe(west) == expected
    assert west.register("orders-value", "next") > SCHEMA_GAP
