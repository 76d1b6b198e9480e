"""How an operator finds suspended routes, and adopts them."""

import pytest
from harness.processes import wait_until

from .brokers import DENIED, dead_letters_to, owner_of
from .topology import Topology

pytestmark = pytest.mark.tidelog_only


def test_the_list_describes_and_filters_routes(broker, admin, app, topology):
    assert topology.listed(broker, "kind") == ["dead-letters", "alternate", "binding", "binding"]
    assert not any(topology.listed(broker, "problem"))
    assert len(broker.routes(f"--of {app.name}")) == 4
    assert broker.routes("--no-user") == []

    admin.run(f"acl deny {app.name} --produce {topology.sink} -y")
    (route,) = broker.routes(f"--suspended --of {app.name}")
    assert broker.routes(f"--source {topology.back}") == [route]
    assert (route["user"], route["namespace"], route["suspended"]) == (app.name, "", True)
    assert topology.sink in route["description"]
    assert topology.sink in route["problem"]


def test_the_list_has_only_routes_that_the_caller_may_describe(broker, app, topology):
    command = f"route list --source {topology.back}"
    assert len(app.query(command)) == 1
    assert broker.new_user().query(command) == []


@pytest.mark.parametrize(
    "command", ["acl revoke {} --all", "acl deny {} --operation read --topic '*'"]
)
def test_a_command_names_the_routes_that_it_suspends(admin, app, topology, command):
    harmless = admin.run(f"acl deny {app.name} --produce unrelated -y")
    assert "suspend" not in harmless.stderr
    warning = admin.run(f"{command.format(app.name)} -y").stderr
    assert all(source in warning for source in topology.route_sources), warning


def test_health_names_suspended_routes_until_they_are_adopted(new_broker):
    broker = new_broker()
    topology = Topology("shop")
    topology.declare(broker.new_user(owner_of("shop"), name="app"))
    broker.admin.run("acl deny app --produce shop.out -y")

    def health():
        done = broker.admin.run("cluster health", check=False)
        return done.stdout + done.stderr

    wait_until(lambda: "tidelog route adopt" in health(), "the warning")
    assert topology.back in health()
    broker.admin.run("route adopt --suspended -y")
    assert topology.listed(broker, "user") == ["app", "app", "app", "admin"]
    wait_until(lambda: "route adopt" not in health(), "the end of the warning")


def test_deleting_a_user_hands_over_its_routes(broker, admin, app, topology):
    warning = admin.run(f"user delete {app.name} -y").stderr
    assert warning.count("this hands") == 4 and "suspends" not in warning, warning
    assert topology.listed(broker, "user") == ["admin"] * 4
    assert topology.send(broker, "handed over")


def test_a_handover_opens_no_way_that_was_closed(broker, admin, app, name, topology):
    # Its senders could reach any queue that the administrator may write.
    admin.run(f"acl grant {app.name} --produce exchange.amq.default")
    app.amqp.queue_declare(name, durable=True, arguments=dead_letters_to(""))
    admin.run(f"acl deny {app.name} --produce {topology.sink} -y")
    admin.call("Security", "DeleteUser", name=app.name)
    left = broker.routes(f"--suspended --of {app.name}")
    assert {route["source"] for route in left} == {name, topology.back}
    assert admin.is_nacked(topology.back, "", "closed")


def test_a_caller_without_the_rights_inherits_no_route(broker, admin, app, topology):
    broker.new_user("--operation alter --cluster").call("Security", "DeleteUser", name=app.name)
    assert topology.listed(broker, "user") == [app.name] * 4
    assert admin.is_nacked(topology.front, "", "refused")


def test_adopted_routes_deliver_what_was_set_aside(broker, admin, app, name, topology):
    successor = broker.new_user(owner_of(name))
    admin.run(f"acl revoke {app.name} --all -y")
    admin.run(f"user delete {app.name} -y")
    assert not topology.send(broker, "waits")
    admin.run(f"route adopt --of {app.name} --as {successor.name} -y")
    broker.expect(topology.sink, "waits")
    topology.check_belongs_to(broker, successor)


def test_adopting_needs_a_confirmation_and_alter_on_the_cluster(broker, admin, app, name, topology):
    operator = broker.new_user(owner_of(name))
    adopt = f"route adopt --of {app.name}"
    assert admin.exit_code(adopt) != 0
    assert operator.exit_code(f"{adopt} -y") == DENIED
    assert app.exit_code(f"{adopt} --as admin -y") == DENIED
    assert topology.listed(broker, "user") == [app.name] * 4

    admin.run(f"acl grant {operator.name} --operation alter --cluster")
    operator.run(f"{adopt} -y")
    assert topology.listed(broker, "user") == [operator.name] * 4


def test_a_new_user_without_rights_is_a_destructive_change(broker, admin, app, topology):
    text = f'queue = [{{name = "{topology.source}", dead_letter_user = "typo", settings = {{dead_letter_exchange = "{topology.front}"}}}}]'
    done = admin.run("apply -f - -y --non-destructive", text, check=False)
    assert done.returncode != 0 and "this suspends" in done.stderr
    adopt = f"route adopt --of {app.name} --as {broker.new_user().name}"
    assert admin.run(adopt, check=False).stderr.count("this suspends") == 4


def test_a_reader_cannot_create_a_queue_that_refuses_all_sends(broker, admin, name):
    admin.run(f"topic create {name}")
    worker = broker.new_user(f"--consume {name} --group queue.{name}")
    settings = 'length_max = 0, overflow = "reject", dead_letter_queue = ""'
    text = f'queue = [{{name = "{name}", settings = {{{settings}}}}}]'
    assert "AlterConfigs" in worker.run("apply -f - -y", text, check=False).stderr


def test_a_first_queue_and_a_writable_mode_warn_of_what_they_delete(admin, name):
    admin.run(f"topic create {name} -p 1 -c queue.protection=true")
    admin.run(f"produce {name}", "1\n2\n3\n")
    text = f'queue = [{{name = "{name}", settings = {{length_max = 1, dead_letter_queue = ""}}}}]'
    done = admin.run("apply -f - -y --non-destructive", text, check=False)
    assert done.returncode != 0 and "3 records" in done.stderr
    admin.run(f"topic mode {name} --read-only -y")
    assert "applies again" in admin.run(f"topic mode {name} --writable").stderr
