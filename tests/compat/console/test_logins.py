"""Logins, and what a user with few permissions can see and do."""

import pytest
from harness.cli import Cli
from harness.console import Console, Http
from harness.processes import wait_until
from harness.rdkafka import Rdkafka
from harness.secured import SecuredTidelog
from playwright.sync_api import expect

pytestmark = pytest.mark.parametrize("security", ["on"])


def test_a_user_has_only_its_own_permissions(
    visitor: Console, cluster: SecuredTidelog, cli: Cli, rdkafka: Rdkafka, topic: str
) -> None:
    hidden, user = rdkafka.create_topic(), cluster.new_login("PLAIN password")
    cli.run("acl", "grant", user.user, "--operation", "read", "--topic", topic)
    visitor.open("/topics")
    visitor.log_in(user.user, "wrong")
    visitor.shows("authentication failed")
    visitor.inspect("login")
    visitor.log_in(user.user, user.secret)
    expect(visitor.rows("Topics")).to_contain_text([topic])
    expect(visitor.rows("Topics")).to_have_count(1)
    [cookie] = visitor.page.context.cookies()
    assert (cookie["httpOnly"], cookie["secure"], cookie["sameSite"]) == (True, True, "Lax")

    visitor.open("/")
    visitor.shows("Health and charts are not shown")
    expect(visitor.rows("Brokers").first.locator("td.n").first).to_have_text("\u2013")
    visitor.open(f"/topics/{hidden}")
    visitor.shows(f"{user.principal} needs Describe")
    visitor.open(f"/topics/{topic}/delete")
    visitor.fill({"Type the topic's name": topic}, "Delete topic")
    visitor.shows(f"{user.principal} needs Delete")

    visitor.page.get_by_role("button", name="Log out").click()
    visitor.log_in("", cluster.admin.secret)
    visitor.follow("Operations")
    visitor.follow("Users")
    visitor.inspect("users")
    visitor.follow(f"ACLs of {user.user}")
    expect(visitor.rows("ACLs")).to_contain_text([topic])
    visitor.inspect("acls")
    visitor.follow("Audit log")
    denial = visitor.rows("Audit log").filter(has_text=user.principal).filter(has_text="denied")
    deletion = denial.filter(has_text="Delete")
    wait_until(lambda: visitor.page.reload() and deletion.count(), "the audit event")
    expect(denial.first).to_contain_text("console")
    visitor.inspect("audit")


@pytest.mark.slow
@pytest.mark.parametrize("how", ["logout", "deletion"])
def test_a_cookie_stops_working(cluster: SecuredTidelog, cli: Cli, http: Http, how: str) -> None:
    user = cluster.new_login("PLAIN token")
    login = http.request("/login", f"password={user.secret}&next=//example.com".encode(), {})
    assert (login.status, login.headers["location"]) == (303, "/")
    cookie = {"cookie": login.headers["set-cookie"].split(";")[0]}
    assert http.request("/api/v1/topics", headers=cookie).status == 200
    if how == "logout":
        http.request("/logout", b"", cookie)
    else:
        cli.run("user", "delete", user.user, "--yes")
    assert http.request("/api/v1/topics", headers=cookie).status == 401
    assert http.request("/topics", headers=cookie).headers["location"] == "/login?next=%2Ftopics"


@pytest.mark.slow
def test_a_tail_ends_when_its_permission_is_revoked(
    visitor: Console, cluster: SecuredTidelog, cli: Cli, http: Http, topic: str
) -> None:
    user = cluster.new_login("PLAIN token")
    right = (user.user, "--operation", "read", "--topic", topic)
    cli.run("acl", "grant", *right)
    visitor.open(f"/topics/{topic}?mode=tail")
    visitor.log_in("", user.secret)
    visitor.shows("No new records yet.")
    cli.run("acl", "revoke", *right, "--yes")
    http.produce(topic, {"value": "secret"})
    visitor.shows("Stopped: not authorized")
    expect(visitor.rows("Records")).to_have_count(0)
