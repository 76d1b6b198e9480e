"""A route works only while its user may read its source and write its destination."""

import re
from urllib.request import Request, urlopen

import pytest
from harness.amqp import closes
from harness.marks import slow_except
from harness.processes import TIMEOUT_S

from .brokers import dead_letters_to, owner_of

pytestmark = pytest.mark.tidelog_only


@pytest.mark.parametrize("route", slow_except(["source", "front", "middle", "back"], "back"))
def test_a_dead_letter_waits_for_a_suspended_route_on_its_way(broker, admin, app, topology, route):
    source = getattr(topology, route)
    topic = source if route == "source" else f"exchange.{source}"
    rule = f"{app.name} --operation read --topic {topic} -y"
    admin.run(f"acl deny {rule}")
    assert not topology.send(broker, "waits")
    admin.run(f"acl revoke {rule} --deny")
    broker.expect(topology.sink, "waits")
    assert broker.drops(topology.source) == {}


def test_a_revoked_reader_gets_no_records_through_its_dead_letters(broker, admin, name):
    tap = f"{name}.tap"
    admin.run(f"topic create {name} -p 1")
    reader = broker.new_user(owner_of(tap), f"--operation read --topic {name}")
    reader.run(f"queue create {tap} --topic {name} --ttl 100ms")
    admin.run(f"produce {name}", "allowed\n")
    broker.expect(f"{tap}.dlq", "allowed")
    admin.run(f"acl revoke {reader.name} --operation read --topic {name} -y")
    admin.run(f"produce {name}", "secret\n")
    assert broker.count_set_aside(tap) == 1
    assert reader.name in broker.progress(tap).set_aside[0].reason
    assert broker.values(f"{tap}.dlq") == ["allowed"]


def test_a_grant_to_everyone_does_not_cover_a_deleted_user(broker, admin, app, name, topology):
    admin.run(f"acl revoke {app.name} --all -y")
    admin.run(f"user delete {app.name} -y")
    admin.run(f"acl grant '*' {owner_of(name)}")
    assert admin.is_nacked(topology.back, "", "deleted")
    broker.new_user(name=app.name)
    assert admin.publish(topology.front, "", "created again")
    assert broker.values(topology.sink) == ["created again"]


def test_a_suspended_binding_nacks_its_message_despite_an_alternate(broker, admin, name, topology):
    other = broker.new_user(owner_of(name))
    other.amqp.queue_declare(name)
    other.amqp.queue_bind(name, topology.front, "key")
    assert admin.publish(topology.front, "key", "before")
    admin.run(f"acl revoke {other.name} --all -y")
    assert admin.is_nacked(topology.front, "key", "after")
    assert broker.values(name) == ["before"]
    assert broker.values(topology.sink) == []
    assert f'"{name}" has missed 1 message' in admin.run("cluster health", check=False).stdout
    login = {"authorization": f"Bearer {admin.token}"}
    metrics = urlopen(Request(f"http://{broker.address('http')}/metrics", headers=login)).read()
    assert re.search(rf'missed_messages{{.*queue="{name}"}} 1\n', metrics.decode())


@pytest.fixture
def half_suspended(broker, admin, name, topology):
    """Binds the queue `name` next to the topology's sink, and suspends that binding."""
    other = broker.new_user(owner_of(name))
    other.amqp.queue_declare(name)
    other.amqp.queue_bind(name, topology.back)
    admin.run(f"acl revoke {other.name} --all -y")


@pytest.mark.usefixtures("half_suspended")
def test_no_kind_of_publish_succeeds_without_one_of_its_queues(broker, admin, name, topology):
    assert admin.is_nacked(topology.back, "", "confirmed")
    unconfirmed, transactional = admin.connect(), admin.connect()
    with closes(unconfirmed, 403):
        unconfirmed.basic_publish(topology.back, "", "unconfirmed")
        unconfirmed.connection.sleep(TIMEOUT_S)
    transactional.tx_select()
    with closes(transactional, 403):
        transactional.basic_publish(topology.back, "", "transactional")
        transactional.tx_commit()
    assert broker.values(topology.sink) == ["confirmed", "unconfirmed"]
    assert broker.values(name) == []


@pytest.mark.usefixtures("half_suspended")
def test_a_dead_letter_waits_for_each_of_its_queues(broker, admin, name, topology):
    assert admin.publish("", topology.source, "letter")
    broker.reject(topology.source)
    assert broker.count_set_aside(topology.source) == 1
    assert broker.values(topology.sink) == ["letter"]
    admin.run(f"route adopt --suspended --source {topology.back} -y")
    broker.expect(name, "letter")
    assert broker.values(topology.sink) == ["letter"]


def test_a_commit_fails_if_its_binding_was_suspended_since(broker, admin, app, topology):
    channel = admin.connect()
    channel.tx_select()
    channel.basic_publish("", topology.source, "direct")
    channel.basic_publish(topology.back, "", "routed")
    # The reply proves that the broker has routed both messages.
    channel.basic_qos()
    admin.run(f"acl revoke {app.name} --all -y")
    with closes(channel, 403):
        channel.tx_commit()
    assert broker.values(topology.source) == broker.values(topology.sink) == []


def test_a_declaration_takes_over_only_a_suspended_binding(broker, admin, app, name, topology):
    successor = broker.new_user(owner_of(name))
    topology.declare(successor)
    assert topology.listed(broker, "user") == [app.name] * 4
    admin.run(f"acl revoke {app.name} --all -y")
    topology.declare(successor)
    assert topology.listed(broker, "user")[2:] == [successor.name] * 2
    assert admin.publish(topology.middle, "", "once")
    assert broker.values(topology.sink) == ["once"]


def test_another_user_can_remove_a_binding(broker, admin, topology):
    admin.amqp.queue_unbind(topology.sink, topology.back)
    assert broker.routes(f"--source {topology.back}") == []


def test_changing_another_setting_keeps_the_user_of_the_dead_letters(broker, admin, app, name):
    app.amqp.queue_declare(name, arguments=dead_letters_to("", f"{name}.dead"))
    admin.run(f"acl revoke {app.name} --all -y")
    admin.run(f"queue config {name} --set lease=2m")
    (route,) = broker.routes(f"--source {name}")
    assert (route["user"], route["suspended"]) == (app.name, True)
