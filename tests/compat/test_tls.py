"""Mutual TLS with clients and certificates that share no code with the broker."""

import random
import re
import ssl
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass, replace
from pathlib import Path

import grpc
import pytest
from confluent_kafka import Consumer, KafkaError
from harness.installed import Installed
from harness.processes import TIMEOUT_S, Command, Process, run, wait_until
from harness.rdkafka import Rdkafka, poll, to_record
from harness.records import numbered, varied
from harness.tls import ClientTls, Rejections, TlsTidelog, connect, http_get

pytestmark = pytest.mark.tidelog_only

VERSIONS = ["TLSv1.2", "TLSv1.3"]
HEALTH_CHECK = "/grpc.health.v1.Health/Check"
NEEDS_TLS = "this listener requires TLS, but the client connected in plaintext"
PLAINTEXT_LOG = "the client uses plaintext, but tls.mode is require"


@pytest.fixture(scope="module")
def cluster(
    pytestconfig: pytest.Config, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[TlsTidelog]:
    """Replaces the plaintext cluster, also for the `rdkafka` and `topic` fixtures."""
    with TlsTidelog(tmp_path_factory.mktemp("tls"), pytestconfig.getoption("binary")) as started:
        yield started


@pytest.fixture
def rejections(cluster: TlsTidelog) -> Rejections:
    return Rejections(cluster)


@dataclass(frozen=True)
class Mistake:
    """A misconfigured client, and regular expressions for the cause in each message."""

    client: ClientTls
    openssl: str
    java: str
    log: str

    def kafka_address(self, cluster: TlsTidelog) -> str:
        return cluster.address("kafka").replace("127.0.0.1", self.client.host)


@pytest.fixture(
    params=["untrusted broker", "wrong host", "no certificate", "expired", "untrusted client"]
)
def mistake(request: pytest.FixtureRequest, cluster: TlsTidelog) -> Mistake:
    client, certificates = cluster.client, cluster.certificates
    return {
        "untrusted broker": Mistake(
            replace(client, ca=certificates.other_root),
            openssl="certificate.verify.failed",
            java="unable to find valid certification path",
            log="does not trust the CA|rejected our certificate",
        ),
        "wrong host": Mistake(
            replace(client, host="localhost"),
            openssl="certificate.verify.failed|Hostname Verification",
            java="No name matching localhost",
            # Only the client knows the cause, and some clients don't send an alert.
            log="",
        ),
        "no certificate": Mistake(
            replace(client, identity=None),
            openssl="certificate.required",
            java="certificate_required",
            log="the client sent no certificate",
        ),
        "expired": Mistake(
            replace(client, identity=certificates.expired_client),
            openssl="certificate.expired",
            java="certificate_expired",
            log="the client's certificate expired at",
        ),
        # Some clients withhold a certificate whose CA the broker does not list.
        "untrusted client": Mistake(
            replace(client, identity=certificates.other_client),
            openssl="unknown.ca|certificate.required",
            java="certificate_required",
            log="was not signed by a trusted CA|sent no certificate",
        ),
    }[request.param]


def kcat(installed: Installed, address: str, config: dict[str, str]) -> Command:
    return [*installed.kcat(), "-b", address, *(f"-X{key}={it}" for key, it in config.items())]


def field(number: int, content: bytes) -> bytes:
    """Encodes a short Protobuf string or message, which saves generating stubs."""
    assert len(content) < 128
    return bytes([number << 3 | 2, len(content)]) + content


def test_librdkafka_produces_and_consumes_in_a_group(rdkafka: Rdkafka, group: str) -> None:
    topic = rdkafka.create_topic()
    assert len(rdkafka.topics()[topic].partitions[0].replicas) == 3
    records = varied()
    # Each of these spans about 60 TLS records.
    large = numbered(3, start=len(records))
    records += [replace(record, value=random.randbytes(990_000)) for record in large]
    rdkafka.produce(topic, records)

    consumer = rdkafka.consumer(group)
    consumer.subscribe([topic])
    assert [to_record(message) for message in poll(consumer, len(records))] == records
    consumer.commit(asynchronous=False)
    assert rdkafka.committed(group, topic) == {0: len(records)}


def test_kcat_produces_and_consumes(installed: Installed, cluster: TlsTidelog, topic: str) -> None:
    command = kcat(installed, cluster.bootstrap, cluster.client_config)
    run([*command, "-P", "-t", topic], "one\ntwo\n")
    assert run([*command, "-C", "-t", topic, "-c", 2]).stdout == "one\ntwo\n"


def test_grpcio_produces_through_every_broker(
    cluster: TlsTidelog, rdkafka: Rdkafka, topic: str
) -> None:
    # Two of the brokers have to forward the request to the leader.
    addresses = list(cluster.listeners["client"].values())
    for address in addresses:
        with cluster.client.channel(address) as channel:
            produce = channel.unary_unary("/tidelog.v1.LogService/ProduceRecords")
            record = field(2, address.encode())
            produce(field(1, topic.encode()) + field(3, record), timeout=TIMEOUT_S)
    assert [record.value.decode() for record in rdkafka.consume(topic, 3)] == addresses


@pytest.mark.parametrize("version", VERSIONS)
@pytest.mark.parametrize("listener", ["client", "http", "kafka"])
def test_a_listener_negotiates_the_version(
    cluster: TlsTidelog, listener: str, version: str
) -> None:
    context = cluster.client.context()
    context.maximum_version = ssl.TLSVersion[version.replace(".", "_")]
    context.set_alpn_protocols(["h2", "http/1.1"])
    with cluster.client.connect(cluster.address(listener), context) as connection:
        assert connection.version() == version
        assert (connection.selected_alpn_protocol() == "h2") == (listener == "client")
        if listener == "http":
            assert http_get(connection, "/metrics")[0] == 200


def test_metrics_report_the_certificates(cluster: TlsTidelog) -> None:
    with cluster.client.connect(cluster.address("http")) as connection:
        _, metrics = http_get(connection, "/metrics")

    def values(name: str) -> dict[str, float]:
        found = re.findall(rf'^tidelog_tls_{name}{{listener="(\w+)"}} (\S+)', metrics, re.MULTILINE)
        return {listener: float(value) for listener, value in found}

    ca = cluster.certificates.intermediate.certificate
    start, expiry = ca.not_valid_before_utc.timestamp(), ca.not_valid_after_utc.timestamp()
    for listener in ("kafka", "internal"):
        assert values("certificate_expiry_timestamp_seconds")[listener] == expiry
        due = values("certificate_renewal_timestamp_seconds")[listener]
        assert due == expiry - (expiry - start) / 5
    assert values("reload_failed") == dict.fromkeys(cluster.listeners, 0)


def test_librdkafka_reports_a_mistake(
    cluster: TlsTidelog, mistake: Mistake, rejections: Rejections
) -> None:
    errors: list[KafkaError] = []
    config = {"bootstrap.servers": mistake.kafka_address(cluster), **mistake.client.rdkafka()}
    with closing(Consumer({**config, "group.id": "unused", "error_cb": errors.append})) as consumer:

        def names_the_cause() -> bool:
            consumer.poll(0.01)
            return any(re.search(mistake.openssl, error.str()) for error in errors)

        wait_until(names_the_cause, f"the error {mistake.openssl}")
    rejections.wait_for("kafka", mistake.log)


def test_kcat_reports_a_mistake(
    installed: Installed, cluster: TlsTidelog, mistake: Mistake, tmp_path: Path
) -> None:
    command = kcat(installed, mistake.kafka_address(cluster), mistake.client.rdkafka())
    with Process([*command, "-L", "-m", int(TIMEOUT_S)], tmp_path / "kcat") as process:
        process.wait_until(lambda: re.search(mistake.openssl, process.stderr()), mistake.openssl)
        assert not process.lines()


def test_grpcio_or_the_log_reports_a_mistake(
    cluster: TlsTidelog, mistake: Mistake, rejections: Rejections
) -> None:
    channel = mistake.client.channel(cluster.address("client"))
    with channel, pytest.raises(grpc.RpcError) as caught:
        channel.unary_unary(HEALTH_CHECK)(b"", timeout=TIMEOUT_S)
    if mistake.client.identity is cluster.client.identity:
        assert re.search(mistake.openssl, caught.value.details(), re.IGNORECASE)
    else:
        # When the broker rejects the certificate, grpcio only raises "Unwrap failed".
        rejections.wait_for("client", mistake.log)


@pytest.mark.parametrize("version", VERSIONS)
def test_an_https_client_reports_a_mistake(
    cluster: TlsTidelog, mistake: Mistake, rejections: Rejections, version: str
) -> None:
    context = mistake.client.context()
    context.maximum_version = ssl.TLSVersion[version.replace(".", "_")]
    with (
        pytest.raises(ssl.SSLError, match=mistake.openssl),
        mistake.client.connect(cluster.address("http"), context) as connection,
    ):
        # In TLS 1.3, the broker's alert arrives after the client's handshake has ended.
        connection.recv(1)
    rejections.wait_for("http", mistake.log)


def test_the_log_names_a_plaintext_kafka_client(
    cluster: TlsTidelog, rejections: Rejections
) -> None:
    with closing(Consumer({"bootstrap.servers": cluster.address("kafka"), "group.id": "unused"})):
        rejections.wait_for("kafka", PLAINTEXT_LOG)


@pytest.mark.parametrize("listener", ["client", "internal"])
def test_a_plaintext_grpc_client_is_told_to_use_tls(
    cluster: TlsTidelog, rejections: Rejections, listener: str
) -> None:
    channel = grpc.insecure_channel(cluster.address(listener), [("grpc.enable_http_proxy", 0)])
    with channel, pytest.raises(grpc.RpcError) as caught:
        channel.unary_unary(HEALTH_CHECK)(b"", timeout=TIMEOUT_S)
    assert caught.value.code() == grpc.StatusCode.UNAUTHENTICATED
    assert caught.value.details() == NEEDS_TLS
    rejections.wait_for(listener, PLAINTEXT_LOG)


def test_a_plaintext_http_client_is_told_to_use_tls(
    cluster: TlsTidelog, rejections: Rejections
) -> None:
    with connect(cluster.address("http")) as connection:
        assert http_get(connection, "/metrics") == (400, f"{NEEDS_TLS}\n")
    rejections.wait_for("http", PLAINTEXT_LOG)


def test_the_internal_listener_rejects_a_client_certificate(
    cluster: TlsTidelog, rejections: Rejections
) -> None:
    context = cluster.client.context()
    # A broker's certificate names no host.
    context.check_hostname = False
    with cluster.client.connect(cluster.address("internal"), context):
        rejections.wait_for("internal", "certificate names no broker")


@pytest.mark.jvm
@pytest.mark.parametrize("version", VERSIONS)
def test_java_produces_and_consumes_with_pem_stores(
    kafka_bin: Path, cluster: TlsTidelog, topic: str, tmp_path: Path, version: str
) -> None:
    config = cluster.client.java(tmp_path, f"ssl.enabled.protocols={version}")
    args = ["--bootstrap-server", cluster.bootstrap, "--command-config", config, "--topic", topic]
    lines = f"small\n{'large' * 198_000}\n"
    run([kafka_bin / "kafka-console-producer.sh", *args], lines)
    consume = [kafka_bin / "kafka-console-consumer.sh", *args, "--from-beginning"]
    assert run([*consume, "--max-messages", 2]).stdout == lines


@pytest.mark.jvm
def test_java_reports_a_mistake(
    kafka_bin: Path, cluster: TlsTidelog, mistake: Mistake, tmp_path: Path
) -> None:
    config = mistake.client.java(tmp_path)
    args = ["--bootstrap-server", mistake.kafka_address(cluster), "--command-config", config]
    done = run([kafka_bin / "kafka-topics.sh", *args, "--list"], check=False)
    assert done.returncode != 0
    assert re.search(mistake.java, done.stdout + done.stderr)
