"""Removed access never returns, and the source cannot lock clients out of a promoted topic."""

import pytest
from routes.brokers import ADMIN_TOKEN

pytestmark = pytest.mark.tidelog_only


@pytest.fixture(autouse=True)
def topics(east):
    east.run("topic create shop.orders shop.later -p 1")


@pytest.mark.parametrize("mirror", ["running", "restarted", "recreated", "rejoined"])
def test_access_that_was_removed_here_does_not_return(east, west, mirror):
    names = ("kept", "deleted", "leaked", "revoked")
    tokens = {name: east.new_user("--produce shop.orders", name=name).token for name in names}
    east.run("user set-password kept", stdin="the old password")
    west.follow()
    site = west
    if mirror == "rejoined":
        west.run("mirror pause east")
        site = east
    site.run(
        "user delete deleted",
        f"token delete {tokens['leaked'].split('_')[1]}",
        "acl revoke revoked --produce shop.orders",
    )
    site.run("user set-password kept", stdin="the local password")
    if mirror == "restarted":
        west.restart()
    elif mirror == "recreated":
        west.delete_mirror()
        west.follow()
    elif mirror == "rejoined":
        west.run("mirror failover east --all")
        east.rejoin()
    site.sync()
    site.run(f"mirror promote {site.source.name} shop.orders")
    assert site.names("user") == {"kept", "leaked", "revoked"}
    assert [name for name in names if site.accepts(name, tokens[name])] == ["kept", "revoked"]
    writers = [name for name in names if site.allows(name, "--produce shop.orders")]
    assert writers == ["kept", "leaked"]
    assert site.accepts("kept", "the local password")
    assert "deleted" in site.differences()

    site.source.run("user set-password kept", stdin="the newest password")
    site.sync()
    assert site.accepts("kept", "the newest password")


def test_a_recreated_mirror_follows_the_deletions_that_it_missed(east, west):
    user = east.new_user("--produce shop.orders")
    west.follow()
    assert west.accepts(user.name, user.token)
    west.delete_mirror()
    east.run(f"user delete {user.name}")
    west.follow()
    assert not west.accepts(user.name, user.token)
    assert not west.allows(user.name, "--produce shop.orders")


def test_a_denial_that_was_deleted_here_returns(east, west):
    east.run("acl grant app --produce '*'", "acl deny app --produce shop.orders")
    west.follow()
    west.run("acl revoke app --produce shop.orders --deny")
    west.promote()
    assert not west.allows("app", "--produce shop.orders")
    assert west.allows("app", "--produce shop.later")


def test_the_source_takes_away_access_only_to_unpromoted_topics(east, west):
    scopes = {
        "literal": "--produce shop.orders --produce shop.later",
        "prefixed": "--produce shop. --prefix",
        "wildcard": "--produce '*'",
    }
    job = "--produce shop.orders --transactional-id job --consume shop.orders --group job"
    for name, scope in scopes.items():
        east.run(f"acl grant revoked-{name} {scope}", f"acl grant denied-{name} {scope}")
    east.run(f"acl grant job {job}")
    west.follow()
    assert "no ACL allows writing" not in west.stderr("mirror promote east shop.orders")
    for name, scope in scopes.items():
        east.run(f"acl revoke revoked-{name} {scope}", f"acl deny denied-{name} {scope}")
    east.run("acl revoke job --all")
    users = {f"{change}-{name}" for change in ("revoked", "denied") for name in scopes}
    writers = lambda topic: {user for user in users if west.allows(user, f"--produce {topic}")}
    for copy in (west.sync, west.promote):
        copy()
        assert (writers("shop.orders"), writers("shop.later")) == (users, set())
        assert west.allows("job", job)


def test_a_revocation_before_the_promotion_is_followed_with_a_warning(east, west):
    east.run("acl grant app --produce shop.orders --consume shop.orders")
    west.follow()
    east.run("acl revoke app --produce shop.orders")
    assert "no ACL allows writing" in west.stderr("mirror promote east shop.orders")
    assert not west.allows("app", "--produce shop.orders")


def test_a_bearer_token_logs_in_to_both_listeners_of_the_source(east, west):
    (west.folder / "sources/token").write_text(f"{ADMIN_TOKEN}\n")
    west.set_source(east, 'mechanism = "OAUTHBEARER", token_file = "token"')
    east.run("queue create jobs", "queue send jobs waiting")
    west.follow()
    west.promote()
    assert west.receive("jobs") == ["waiting"]
