"""What clients see when an ACL is missing."""

from collections.abc import Callable
from contextlib import closing

import pytest
from confluent_kafka import KafkaError
from confluent_kafka.admin import AclBinding, NewTopic
from grpc import StatusCode
from harness.grpcio import fails
from harness.logins import Login
from harness.marks import slow_except
from harness.processes import TIMEOUT_S, Command, run
from harness.rdkafka import Member, Rdkafka, poll, poll_until, raises, result, unique
from harness.records import numbered
from harness.secured import SecuredTidelog, acl
from kafka import KafkaAdminClient

pytestmark = pytest.mark.tidelog_only

PROTOCOLS = ["classic", "consumer"]
BINDING = AclBinding("topic", "unused", "literal", "User:unused", "*", "read", "allow")

RdkafkaAs = Callable[[Login], Rdkafka]
Java = Callable[..., Command]


@pytest.fixture
def login(cluster: SecuredTidelog) -> Login:
    return cluster.new_login("PLAIN token")


@pytest.fixture(params=slow_except(["hidden", "visible"], "visible"))
def denied_topic(
    request: pytest.FixtureRequest, cluster: SecuredTidelog, login: Login, topic: str, group: str
) -> str:
    """A topic that `login` may not read or write. Without Describe, Metadata already fails."""
    cluster.allow(login.principal, unique("other"), group)
    if request.param == "visible":
        cluster.security("CreateAcls", acls=[acl(login.principal, "describe", "topic", topic)])
    return topic


@pytest.fixture
def denied_group(cluster: SecuredTidelog, login: Login, topic: str, group: str) -> str:
    cluster.allow(login.principal, topic, unique("other"))
    return group


@pytest.fixture
def prefix(cluster: SecuredTidelog, rdkafka: Rdkafka, login: Login, group: str) -> str:
    """Names three topics with a record each. `login` may read only PREFIX-a-allowed."""
    name = unique("topic")
    for suffix in ["a-allowed", "a-denied", "b-unlisted"]:
        rdkafka.produce(rdkafka.create_topic(name=f"{name}-{suffix}"), numbered(1))
    acls = [
        acl(login.principal, "read", "topic", f"{name}-a", pattern="prefixed"),
        acl(login.principal, "all", "topic", f"{name}-a-denied", permission="deny"),
        acl(login.principal, "read", "group", group),
    ]
    cluster.security("CreateAcls", acls=acls)
    return name


@pytest.mark.slow
def test_librdkafka_is_denied_a_topic(
    rdkafka_as: RdkafkaAs, login: Login, denied_topic: str, group: str
) -> None:
    clients = rdkafka_as(login)
    with raises(KafkaError.TOPIC_AUTHORIZATION_FAILED):
        clients.produce(denied_topic, numbered(1))
    consumer = clients.consumer(group)
    consumer.subscribe([denied_topic])
    with raises(KafkaError.TOPIC_AUTHORIZATION_FAILED):
        poll(consumer, 1)


@pytest.mark.slow
@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_librdkafka_is_denied_a_group(
    rdkafka_as: RdkafkaAs, login: Login, topic: str, denied_group: str, protocol: str
) -> None:
    consumer = rdkafka_as(login).consumer(denied_group, group_protocol=protocol)
    consumer.subscribe([topic])
    with raises(KafkaError.GROUP_AUTHORIZATION_FAILED):
        poll(consumer, 1)


@pytest.mark.slow
def test_librdkafka_lists_no_topic_and_is_denied_admin_calls(
    rdkafka_as: RdkafkaAs, login: Login, topic: str
) -> None:
    clients = rdkafka_as(login)
    assert not clients.topics()
    with raises(KafkaError.TOPIC_AUTHORIZATION_FAILED):
        result(clients.admin.create_topics([NewTopic(unique("topic"), 1)]))
    # The error does not reveal whether a topic exists.
    for name in [topic, unique("missing")]:
        with raises(KafkaError.TOPIC_AUTHORIZATION_FAILED):
            result(clients.admin.delete_topics([name]))
    with raises(KafkaError.CLUSTER_AUTHORIZATION_FAILED):
        result(clients.admin.create_acls([BINDING]))


def test_describe_on_the_cluster_lists_groups_and_reveals_operations(
    cluster: SecuredTidelog, rdkafka: Rdkafka, rdkafka_as: RdkafkaAs, login: Login, topic: str
) -> None:
    group, admin = unique("group"), rdkafka_as(login).admin
    rdkafka.commit(group, topic, 0)

    def grant(operation: str) -> tuple[bool, set[str]]:
        granted = acl(login.principal, operation, "cluster", "kafka-cluster")
        cluster.security("CreateAcls", acls=[granted])
        listed = admin.list_consumer_groups().result(TIMEOUT_S).valid
        found = admin.describe_cluster(include_authorized_operations=True).result(TIMEOUT_S)
        operations = {operation.name for operation in found.authorized_operations or []}
        return group in [listing.group_id for listing in listed], operations

    assert grant("cluster_action") == (False, set())
    assert grant("describe") == (True, {"CLUSTER_ACTION", "DESCRIBE"})


def test_the_configs_of_a_new_topic_need_describe_configs(
    cluster: SecuredTidelog, login: Login
) -> None:
    hidden, shown = unique("topic"), unique("topic")
    rights = [("create", hidden), ("create", shown), ("describe_configs", shown)]
    acls = [acl(login.principal, operation, "topic", name) for operation, name in rights]
    cluster.security("CreateAcls", acls=acls)
    admin = KafkaAdminClient(
        bootstrap_servers=cluster.bootstrap,
        security_protocol="SASL_SSL",
        ssl_cafile=str(login.tls.ca.cert),
        sasl_mechanism="PLAIN",
        sasl_plain_username=login.user,
        sasl_plain_password=login.secret,
    )
    with closing(admin):
        topics = {it["name"]: it for it in admin.create_topics([hidden, shown])["topics"]}
    assert topics[shown]["configs"]
    assert topics[shown]["num_partitions"] == 1
    assert not topics[hidden].get("configs")
    assert topics[hidden]["num_partitions"] == -1
    assert topics[hidden]["topic_config_error_code"] == KafkaError.TOPIC_AUTHORIZATION_FAILED


def test_grpcio_is_denied_a_topic(
    cluster: SecuredTidelog, login: Login, denied_topic: str, group: str
) -> None:
    with cluster.grpc(login) as client:
        with fails(StatusCode.PERMISSION_DENIED, denied_topic):
            client.produce(denied_topic, b"one")
        with fails(StatusCode.PERMISSION_DENIED, denied_topic):
            next(client.fetch(denied_topic))
        with fails(StatusCode.PERMISSION_DENIED, denied_topic):
            client.consume(denied_topic, group, 1)


@pytest.mark.slow
def test_grpcio_is_denied_a_group(
    cluster: SecuredTidelog, login: Login, topic: str, denied_group: str
) -> None:
    with cluster.grpc(login) as client, fails(StatusCode.PERMISSION_DENIED, denied_group):
        client.consume(topic, denied_group, 1)


@pytest.mark.slow
@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_a_librdkafka_pattern_matches_only_permitted_topics(
    rdkafka_as: RdkafkaAs, login: Login, prefix: str, group: str, protocol: str
) -> None:
    member = Member(rdkafka_as(login).consumer(group, group_protocol=protocol), f"^{prefix}-.*")
    poll_until([member], lambda: member.messages, "a record")
    assert member.partitions() == {(f"{prefix}-a-allowed", 0)}


@pytest.mark.jvm
@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_java_is_denied_a_topic(
    java: Java, login: Login, denied_topic: str, group: str, protocol: str
) -> None:
    run(java("isDeniedTheTopic", login, denied_topic, group, f"group.protocol={protocol}"))


@pytest.mark.jvm
@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_java_is_denied_a_group(
    java: Java, login: Login, topic: str, denied_group: str, protocol: str
) -> None:
    run(java("isDeniedTheGroup", login, topic, denied_group, f"group.protocol={protocol}"))


@pytest.mark.jvm
@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_a_java_pattern_matches_only_permitted_topics(
    java: Java, login: Login, prefix: str, group: str, protocol: str
) -> None:
    command = java(
        "printsItsAssignment", login, f"{prefix}-.*", group, f"group.protocol={protocol}"
    )
    assert run(command).stdout == f"{prefix}-a-allowed\n"
