"""Exchanges and bindings route in the same way at both sites."""

import pytest

pytestmark = pytest.mark.tidelog_only


def test_an_exchange_is_copied_if_it_matches_or_leads_to_a_copied_queue(east, west):
    exchanges = {"shop.news", "inner", "outer", "unrelated"}
    east.run(*(f"exchange create {name} --type fanout" for name in exchanges))
    east.run("queue create shop.bills", "exchange bind inner --queue shop.bills")
    east.run("exchange bind outer --to-exchange inner", "exchange create front --alternate outer")
    west.follow("--topics 'shop.*'")
    west.promote()
    assert exchanges - west.names("exchange") == {"unrelated"}
    assert west.admin.publish("front", "", "routed")


@pytest.mark.parametrize("mirror", ["running", "recreated", "rejoined"])
def test_deleted_and_recreated_exchanges_and_bindings_are_followed(east, west, mirror):
    east.run("queue create bills")
    for name in ("kept", "deleted", "unbound", "retyped"):
        east.run(f"exchange create {name} --type fanout", f"exchange bind {name} --queue bills")
    east.run("exchange create outer --type fanout", "exchange bind outer --to-exchange kept")
    west.follow()
    active, standby = east, west
    if mirror == "recreated":
        west.delete_mirror()
    elif mirror == "rejoined":
        west.promote()
        active, standby = west, east
    standby.run("exchange create local")
    active.run(
        "exchange delete deleted",
        "exchange unbind unbound --queue bills",
        "exchange unbind outer --to-exchange kept",
        "exchange delete retyped",
        "exchange create retyped --type direct",
        "exchange bind retyped --queue bills -k bill",
    )
    if mirror == "recreated":
        west.follow()
    elif mirror == "rejoined":
        east.rejoin()
    standby.promote()
    names = standby.names("exchange")
    assert names == {"kept", "unbound", "retyped", "outer", "local"}
    routing = lambda key: {name for name in names if standby.admin.publish(name, key, "probe")}
    assert (routing("other"), routing("bill")) == ({"kept"}, {"kept", "retyped"})
