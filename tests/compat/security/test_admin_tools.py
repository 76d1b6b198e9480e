"""`kafka-acls` and `kafka-configs` edit the tables that SecurityService shows."""

import re
import shlex
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from harness.grpcio import security_pb
from harness.logins import Login
from harness.processes import run
from harness.rdkafka import Rdkafka, unique
from harness.secured import SCRAM, SecuredTidelog, acl

pytestmark = [pytest.mark.tidelog_only, pytest.mark.jvm]

Tool = Callable[..., str]


@pytest.fixture
def tool(kafka_bin: Path, cluster: SecuredTidelog, tmp_path: Path) -> Tool:
    """Runs a command line, by default as the administrator, and returns all of its output."""

    def run_tool(line: str, login: Login = cluster.admin) -> str:
        name, *args = shlex.split(line)
        connect = [
            "--bootstrap-server",
            cluster.bootstrap,
            "--command-config",
            login.java(tmp_path),
        ]
        done = run([kafka_bin / f"{name}.sh", *connect, *args], check=login is cluster.admin)
        return done.stdout + done.stderr

    return run_tool


@pytest.fixture
def user() -> str:
    return unique("user")


def assert_acls(cluster: SecuredTidelog, principal: str, expected: list[dict[str, str]]) -> None:
    listed = cluster.security("ListAcls", filter={"principal": principal}).acls
    assert sorted(map(str, listed)) == sorted(str(security_pb.Acl(**it)) for it in expected)


def find_user(cluster: SecuredTidelog, name: str) -> Any:
    return next((user for user in cluster.security("ListUsers").users if user.name == name), None)


def quotas(cluster: SecuredTidelog, user: str) -> dict[str, int]:
    return {it.key: it.value for it in cluster.security("ListQuotas").quotas if it.user == user}


def test_kafka_acls_adds_and_removes_the_usual_sets(
    cluster: SecuredTidelog, tool: Tool, user: str
) -> None:
    principal = f"User:{user}"
    producer = f"--allow-principal {principal} --producer --topic orders"
    tool(f"kafka-acls --add {producer}")
    tool(f"kafka-acls --add --allow-principal {principal} --consumer --topic bills --group billing")
    writes = [acl(principal, it, "topic", "orders") for it in ["write", "describe", "create"]]
    reads = [acl(principal, it, "topic", "bills") for it in ["read", "describe"]]
    reads.append(acl(principal, "read", "group", "billing"))
    assert_acls(cluster, principal, writes + reads)

    tool(f"kafka-acls --remove --force {producer}")
    assert_acls(cluster, principal, reads)


def test_kafka_acls_handles_prefixes_denials_and_hosts(
    cluster: SecuredTidelog, tool: Tool, user: str
) -> None:
    principal, prefix = f"User:{user}", unique("topic")
    read = f"kafka-acls --add --operation Read --topic {prefix}"
    tool(f"{read} --resource-pattern-type prefixed --allow-principal {principal}")
    tool(f"{read}-secret --deny-principal {principal} --deny-host 127.0.0.1")
    allow = acl(principal, "read", "topic", prefix, pattern="prefixed")
    deny = acl(principal, "read", "topic", f"{prefix}-secret", permission="deny", host="127.0.0.1")
    assert_acls(cluster, principal, [allow, deny])

    matching = f"--topic {prefix}-secret --resource-pattern-type match"
    listed = tool(f"kafka-acls --list {matching}")
    assert f"name={prefix}, patternType=PREFIXED" in listed
    assert f"principal={principal}, host=127.0.0.1, operation=READ, permissionType=DENY" in listed
    tool(f"kafka-acls --remove --force {matching}")
    assert_acls(cluster, principal, [])


def test_kafka_acls_lists_an_acl_from_grpc(cluster: SecuredTidelog, tool: Tool, user: str) -> None:
    cluster.security("CreateAcls", acls=[acl(f"User:{user}", "alter", "cluster", "kafka-cluster")])
    listed = tool(f"kafka-acls --list --principal User:{user}")
    assert "resourceType=CLUSTER, name=kafka-cluster, patternType=LITERAL" in listed
    assert re.findall(r"operation=(\w+), permissionType=(\w+)", listed) == [("ALTER", "ALLOW")]


def test_kafka_configs_manages_scram_users(
    cluster: SecuredTidelog, tool: Tool, rdkafka_as: Callable[[Login], Rdkafka], user: str
) -> None:
    configs = f"kafka-configs --entity-type users --entity-name {user}"
    iterations = dict(zip(SCRAM, [4096, 8192], strict=True))
    # Kafka allows only one change per user in a request.
    for mechanism, count in iterations.items():
        tool(f"{configs} --alter --add-config {mechanism}=[iterations={count},password=swordfish]")
    stored = find_user(cluster, user).credentials
    assert {it.mechanism: it.iterations for it in stored} == iterations
    described = tool(f"{configs} --describe")
    assert all(f"{name}=iterations={count}" in described for name, count in iterations.items())

    def login(mechanism: str) -> Login:
        return Login(f"User:{user}", cluster.client, mechanism, user, "swordfish")

    for mechanism in [*SCRAM, "PLAIN"]:
        assert rdkafka_as(login(mechanism)).topics() == {}

    tool(f"{configs} --alter --delete-config SCRAM-SHA-256")
    assert [it.mechanism for it in find_user(cluster, user).credentials] == ["SCRAM-SHA-512"]
    rdkafka_as(login("SCRAM-SHA-256")).login_error()
    with cluster.grpc(login("PLAIN")) as client:
        assert client.security("WhoAmI").principal == f"User:{user}"

    tool(f"{configs} --alter --delete-config SCRAM-SHA-512")
    assert "SCRAM" not in tool(f"{configs} --describe")
    rdkafka_as(login("SCRAM-SHA-512")).login_error()


@pytest.mark.parametrize("entity", ["named", "default"])
def test_kafka_configs_manages_quotas(
    cluster: SecuredTidelog, tool: Tool, user: str, entity: str
) -> None:
    user, flag = (user, f"--entity-name {user}") if entity == "named" else ("", "--entity-default")
    configs = f"kafka-configs --entity-type users {flag}"
    # The default applies to the users of other tests too, so it is too high to throttle them.
    tool(f"{configs} --alter --add-config producer_byte_rate=9000000")
    assert quotas(cluster, user) == {"producer_byte_rate": 9_000_000}
    cluster.security(
        "SetQuotas", quotas=[{"user": user, "key": "consumer_byte_rate", "value": 8_000_000}]
    )
    described = tool(f"{configs} --describe")
    assert "producer_byte_rate=9000000.0" in described
    assert "consumer_byte_rate=8000000.0" in described

    tool(f"{configs} --alter --delete-config producer_byte_rate,consumer_byte_rate")
    assert quotas(cluster, user) == {}


def test_the_tools_need_a_right_on_the_cluster(cluster: SecuredTidelog, tool: Tool) -> None:
    login = cluster.new_login("SCRAM-SHA-512")
    alter = f"kafka-configs --entity-type users --entity-name {login.user} --alter --add-config"
    for line in [
        f"kafka-acls --add --allow-principal {login.principal} --operation All --cluster",
        f"{alter} SCRAM-SHA-256=[password=swordfish]",
        f"{alter} producer_byte_rate=1000",
    ]:
        assert "ClusterAuthorizationException" in tool(line, login), line
    assert_acls(cluster, login.principal, [])
    assert quotas(cluster, login.user) == {}


def test_the_java_properties_of_the_manual_log_in(kafka_bin, cluster, tool, tmp_path):
    page = (Path(__file__).parents[3] / "docs/security.md").read_text()
    properties = re.search(r"```properties\n(.*?)```", page, re.DOTALL)[1]
    cluster.security("CreateUser", name="alice", password="PASSWORD")
    file = tmp_path / "alice.properties"
    file.write_text(properties.replace("ca.pem", str(cluster.client.ca.cert)))
    topic = unique("orders")
    tool(f"kafka-topics --create --topic {topic}")
    cluster.allow("User:alice", topic, "billing")
    connect = ["--bootstrap-server", cluster.bootstrap, "--command-config", file]
    assert run([kafka_bin / "kafka-topics.sh", *connect, "--list"]).stdout.split() == [topic]
