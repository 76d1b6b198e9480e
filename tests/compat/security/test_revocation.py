"""Deleting a user, a token or an ACL stops the clients that are already connected."""

import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from statistics import median

import pytest
from confluent_kafka import KafkaError
from confluent_kafka.admin import NewTopic
from grpc import StatusCode
from harness.logins import Login
from harness.marks import slow_except
from harness.open_clients import OpenClient, OpenConsumer, OpenProducer, OpenStream
from harness.processes import TIMEOUT_S, Command, Process, wait_until
from harness.rdkafka import Rdkafka, result, unique
from harness.secured import SecuredTidelog, acl

pytestmark = pytest.mark.tidelog_only

MEASURED_ROUNDS = 3

# The clients on each broker, by their kind.
Clients = dict[str, list[OpenClient]]


@pytest.fixture(params=slow_except(["user", "token", "acl"], "token"))
def deleted(request: pytest.FixtureRequest) -> str:
    return request.param


@pytest.fixture
def spread_topic(cluster: SecuredTidelog, rdkafka: Rdkafka) -> str:
    """A topic whose partition N is led by broker N + 1."""
    topic = unique("topic")
    replicas = [[1, 2, 3], [2, 3, 1], [3, 1, 2]]
    result(rdkafka.admin.create_topics([NewTopic(topic, 3, replica_assignment=replicas)]))
    rdkafka.wait_for_topic(topic, 3)
    wait_until(
        lambda: all(rdkafka.leader(topic, broker - 1) == broker for broker in cluster.ids),
        "the preferred leaders",
    )
    return topic


def new_login(cluster: SecuredTidelog, deleted: str, topic: str, group: str) -> Login:
    """Returns a login that may use the topic, and the groups that start with `group`."""
    login = cluster.new_login("SCRAM-SHA-256" if deleted == "user" else "PLAIN token")
    acls = [acl(login.principal, operation, "topic", topic) for operation in ["read", "write"]]
    acls.append(acl(login.principal, "read", "group", group, pattern="prefixed"))
    cluster.security("CreateAcls", acls=acls)
    return login


def delete(cluster: SecuredTidelog, deleted: str, login: Login) -> None:
    if deleted == "user":
        cluster.security("DeleteUser", name=login.user)
    elif deleted == "token":
        cluster.security("DeleteToken", id=login.secret.split("_")[1])
    else:
        topics = {"principal": login.principal, "resource_type": "ACL_RESOURCE_TYPE_TOPIC"}
        assert len(cluster.security("DeleteAcls", filters=[topics]).acls) == 2


@contextmanager
def open_clients(
    cluster: SecuredTidelog, login: Login, topic: str, group: str
) -> Iterator[Clients]:
    """Opens every kind of client on every broker, and waits until records flow."""
    clients: Clients = {"producer": [], "consumer": [], "Fetch": [], "Subscribe": []}
    with ExitStack() as stack:
        for broker, address in cluster.addresses.items():
            kafka = stack.enter_context(closing(Rdkafka(address, login.rdkafka())))
            producer = stack.enter_context(closing(OpenProducer(kafka, topic, broker - 1)))
            clients["producer"].append(producer)
            clients["consumer"].append(OpenConsumer(kafka, topic, broker - 1, group))
            channel = stack.enter_context(cluster.grpc(login, broker))
            fetch = channel.fetch(topic, broker - 1)
            clients["Fetch"].append(OpenStream(fetch, lambda it: it.batches))
            subscribe = channel.subscribe(topic, unique(group))
            clients["Subscribe"].append(OpenStream(subscribe, lambda it: it.records.records))
        step_until(clients, lambda client: client.successes or client.error, "records")
        assert not any(client.error for kind in clients.values() for client in kind)
        yield clients


def step_until(clients: Clients, condition: Callable[[OpenClient], object], what: str) -> None:
    """Steps at a fixed pace, so that the time at which a client stops is accurate."""
    deadline = time.monotonic() + TIMEOUT_S
    while waiting := [name for name, kind in clients.items() if not all(map(condition, kind))]:
        assert time.monotonic() < deadline, f"waited for {what} at {waiting}"
        for kind in clients.values():
            for client in kind:
                client.step()
        time.sleep(0.01)


def test_a_deletion_stops_open_clients_on_every_broker(
    cluster: SecuredTidelog, deleted: str, spread_topic: str, group: str
) -> None:
    login = new_login(cluster, deleted, spread_topic, group)
    with open_clients(cluster, login, spread_topic, group) as clients:
        delete(cluster, deleted, login)
        step_until(clients, lambda client: client.error, "an error")
        kafka, grpc = KafkaError._AUTHENTICATION, StatusCode.UNAUTHENTICATED
        if deleted == "acl":
            kafka, grpc = KafkaError.TOPIC_AUTHORIZATION_FAILED, StatusCode.PERMISSION_DENIED
        errors = {name: {client.error for client in kind} for name, kind in clients.items()}
        assert errors == {
            "producer": {kafka},
            "consumer": {kafka},
            "Fetch": {grpc},
            "Subscribe": {grpc},
        }

        # Kafka consumers keep retrying. They must not get a record that the administrator gets.
        with cluster.grpc(cluster.admin) as admin:
            for partition, consumer in enumerate(clients["consumer"]):
                admin.produce(spread_topic, b"late", partition)
                admin.read(spread_topic, partition)
                consumer.step()
                assert b"late" not in consumer.values


@pytest.mark.jvm
def test_a_deletion_stops_java_clients(
    cluster: SecuredTidelog,
    java: Callable[..., Command],
    deleted: str,
    topic: str,
    group: str,
    tmp_path: Path,
) -> None:
    login = new_login(cluster, deleted, topic, group)
    with Process(java("runsUntilRevoked", login, topic, group), tmp_path / "java") as process:
        process.wait_for_line("open")
        delete(cluster, deleted, login)
        process.wait_for_success()
        error = "TopicAuthorizationException" if deleted == "acl" else "SaslAuthenticationException"
        assert process.lines() == ["open", error, error]


@pytest.mark.measure
def test_revocation_time(
    cluster: SecuredTidelog,
    deleted: str,
    spread_topic: str,
    group: str,
    report: Callable[[str], None],
) -> None:
    times: dict[str, list[float]] = defaultdict(list)
    for _ in range(MEASURED_ROUNDS):
        login = new_login(cluster, deleted, spread_topic, group)
        with (
            open_clients(cluster, login, spread_topic, group) as clients,
            ThreadPoolExecutor() as pool,
        ):
            start = time.monotonic()
            deletion = pool.submit(delete, cluster, deleted, login)
            step_until(clients, lambda client: client.error, "an error")
            deletion.result()
            for name, kind in clients.items():
                times[name] += [1000 * (client.stopped_at - start) for client in kind]
    figures = (f"{name} {median(ms):.0f}/{max(ms):.0f}" for name, ms in times.items())
    report(f"deleted {deleted} to the client's error, median/max ms: {', '.join(figures)}")
