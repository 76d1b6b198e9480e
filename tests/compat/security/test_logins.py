"""Every client logs in with every mechanism that it supports, and reports wrong credentials."""

import hashlib
from collections.abc import Callable
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest
from grpc import StatusCode
from harness.grpcio import fails
from harness.installed import Installed
from harness.logins import Login
from harness.marks import slow_except
from harness.processes import TIMEOUT_S, Command, Process, run, wait_until
from harness.rdkafka import Rdkafka, poll, to_record, unique
from harness.records import numbered
from harness.secured import HTTP_METHODS, METHODS, SCRAM, SecuredTidelog
from harness.single import SingleBroker
from kafka import KafkaConsumer, KafkaProducer

pytestmark = pytest.mark.tidelog_only

# kcat has no way to supply an OAUTHBEARER token.
KCAT_METHODS = [*SCRAM, "PLAIN password", "PLAIN token", "certificate"]
SECRET_METHODS = [method for method in METHODS if method != "certificate"]

RdkafkaAs = Callable[[Login], Rdkafka]
Java = Callable[..., Command]


@pytest.fixture
def login(cluster: SecuredTidelog, method: str, topic: str, group: str) -> Login:
    """A principal that may produce to `topic` and consume it in `group`."""
    created = cluster.new_login(method)
    cluster.allow(created.principal, topic, group)
    return created


@pytest.fixture
def wrong(cluster: SecuredTidelog, method: str) -> Login:
    return cluster.new_login(method).mistyped()


def kcat(installed: Installed, cluster: SecuredTidelog, login: Login) -> Command:
    config = {**login.rdkafka(), "fetch.wait.max.ms": 50, "auto.offset.reset": "earliest"}
    return [*installed.kcat(), "-b", cluster.bootstrap, *(f"-X{k}={v}" for k, v in config.items())]


@pytest.mark.parametrize("method", slow_except(METHODS, "SCRAM-SHA-512", "OAUTHBEARER jwt"))
def test_librdkafka_produces_and_consumes(
    rdkafka_as: RdkafkaAs, login: Login, topic: str, group: str
) -> None:
    clients, records = rdkafka_as(login), numbered(3)
    clients.produce(topic, records)
    consumer = clients.consumer(group)
    consumer.subscribe([topic])
    assert [to_record(message) for message in poll(consumer, 3)] == records
    consumer.commit(asynchronous=False)


@pytest.mark.parametrize(
    "method", slow_except(SECRET_METHODS, "SCRAM-SHA-256", "OAUTHBEARER token")
)
def test_librdkafka_reports_a_wrong_secret(rdkafka_as: RdkafkaAs, wrong: Login) -> None:
    assert wrong.secret not in rdkafka_as(wrong).login_error()


@pytest.mark.parametrize("method", slow_except(KCAT_METHODS, "SCRAM-SHA-256"))
def test_kcat_produces_and_consumes(
    installed: Installed, cluster: SecuredTidelog, login: Login, topic: str
) -> None:
    """Before 2.6.1, librdkafka repeats its own nonce in SCRAM's final message."""
    command = kcat(installed, cluster, login)
    run([*command, "-P", "-t", topic], "one\n")
    assert run([*command, "-C", "-t", topic, "-c", 1]).stdout == "one\n"


@pytest.mark.slow
@pytest.mark.parametrize("method", ["SCRAM-SHA-512"])
def test_kcat_reports_a_wrong_password(
    installed: Installed, cluster: SecuredTidelog, wrong: Login, tmp_path: Path
) -> None:
    command = [*kcat(installed, cluster, wrong), "-L", "-m", int(TIMEOUT_S)]
    with Process(command, tmp_path / "kcat") as process:
        process.wait_until(lambda: "SASL authentication error" in process.stderr(), "the error")
        assert not process.lines()


@pytest.mark.parametrize("method", slow_except(HTTP_METHODS, "OAUTHBEARER token"))
def test_grpcio_produces_and_consumes_through_every_broker(
    cluster: SecuredTidelog, login: Login, topic: str, group: str
) -> None:
    values = []
    for broker in cluster.ids:
        with cluster.grpc(login, broker) as client:
            assert client.security("WhoAmI").principal == login.principal
            values.append(b"through %d" % broker)
            client.produce(topic, values[-1])
            assert client.read(topic) == values
    with cluster.grpc(login) as client:
        assert client.consume(topic, group, len(values)) == values


@pytest.mark.parametrize(
    "method", slow_except([it for it in HTTP_METHODS if it in SECRET_METHODS], "PLAIN password")
)
def test_grpcio_reports_a_wrong_secret(cluster: SecuredTidelog, wrong: Login) -> None:
    with cluster.grpc(wrong) as client, fails(StatusCode.UNAUTHENTICATED):
        client.security("WhoAmI")


@pytest.mark.parametrize("method", ["PLAIN password"])
def test_a_wrong_password_does_not_fall_back_to_the_certificate(
    cluster: SecuredTidelog, rdkafka_as: RdkafkaAs, wrong: Login
) -> None:
    both = replace(wrong, tls=replace(cluster.client, identity=cluster.certificates.client))
    rdkafka_as(both).login_error()
    with cluster.grpc(both) as client, fails(StatusCode.UNAUTHENTICATED):
        client.security("WhoAmI")


def test_grpcio_needs_credentials(cluster: SecuredTidelog) -> None:
    with cluster.grpc(cluster.anonymous) as client:
        with fails(StatusCode.UNAUTHENTICATED):
            client.read(unique("topic"))
        with fails(StatusCode.UNAUTHENTICATED):
            client.consume(unique("topic"), unique("group"), 1)


def kafka_python(cluster: SecuredTidelog, login: Login) -> dict[str, object]:
    return {
        "bootstrap_servers": cluster.bootstrap,
        "security_protocol": "SASL_SSL",
        "ssl_cafile": str(login.tls.ca.cert),
        "sasl_mechanism": login.mechanism,
        "sasl_plain_username": login.user,
        "sasl_plain_password": login.secret,
    }


@pytest.mark.slow
@pytest.mark.parametrize("method", SCRAM)
def test_kafka_python_produces_and_consumes(
    cluster: SecuredTidelog, login: Login, topic: str, group: str
) -> None:
    config = kafka_python(cluster, login)
    with closing(KafkaProducer(**config)) as producer:
        producer.send(topic, b"one").get(TIMEOUT_S)
    consumer = KafkaConsumer(topic, group_id=group, auto_offset_reset="earliest", **config)
    with closing(consumer):
        (records,) = wait_until(lambda: consumer.poll(1000), "a record").values()
        assert [record.value for record in records] == [b"one"]


def kafkajs(
    installed: Installed, cluster: SecuredTidelog, login: Login, topic: str, group: str
) -> str:
    script = Path(__file__).parents[1] / "node/scram.js"
    args = [cluster.bootstrap, topic, group, login.tls.ca.cert, login.mechanism, login.user]
    return run([*installed.node(), script, *args], login.secret).stdout


@pytest.mark.slow
@pytest.mark.parametrize("method", SCRAM)
def test_kafkajs_produces_and_consumes(
    installed: Installed, cluster: SecuredTidelog, login: Login, topic: str, group: str
) -> None:
    assert kafkajs(installed, cluster, login, topic, group) == "one"


@pytest.mark.slow
@pytest.mark.parametrize("method", ["SCRAM-SHA-256"])
def test_kafkajs_reports_a_wrong_password(
    installed: Installed, cluster: SecuredTidelog, wrong: Login
) -> None:
    outcome = kafkajs(installed, cluster, wrong, "unused", "unused")
    assert outcome == "KafkaJSSASLAuthenticationError"


@pytest.mark.jvm
@pytest.mark.parametrize("jars", ["kafka4", "kafka3"])
@pytest.mark.parametrize("method", METHODS)
def test_java_produces_and_consumes(
    java: Java, login: Login, topic: str, group: str, jars: str
) -> None:
    if jars == "kafka3":
        # Its token retriever needs Jackson, which kafka-clients does not bring.
        login = replace(login, token_url=None)
    run(java("producesAndConsumes", login, topic, group, jars=jars))


@pytest.mark.jvm
@pytest.mark.parametrize("method", SECRET_METHODS)
def test_java_reports_a_wrong_secret(java: Java, wrong: Login) -> None:
    run(java("cannotLogIn", wrong, "unused", "unused"))


@pytest.mark.parametrize("method", ["PLAIN token", "PLAIN jwt"])
def test_a_token_may_end_in_a_line_feed(
    cluster: SecuredTidelog, rdkafka_as: RdkafkaAs, method: str
) -> None:
    login = cluster.new_login(method)
    login = replace(login, secret=f"{login.secret}\n")
    with cluster.grpc(login) as client:
        assert client.security("WhoAmI").principal == login.principal
    assert rdkafka_as(login).topics() == {}


def test_the_admin_tokens_hash_may_include_the_line_feed_of_its_file(
    pytestconfig: pytest.Config, tmp_path: Path
) -> None:
    token, file = f"tl_{'1' * 16}_{'2' * 64}", tmp_path / "token"
    file.write_text(f"{token}\n")
    digest = hashlib.sha256(file.read_bytes()).hexdigest()
    settings = f'[security]\nauthorization = "enforce"\nadmin_token_sha256 = ["{digest}"]'
    broker = SingleBroker(tmp_path, pytestconfig.getoption("binary"), settings)
    with broker.start() as process:
        process.wait_until(lambda: "User:admin" in broker.whoami(token=token).stdout, "the login")
