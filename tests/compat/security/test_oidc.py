"""JWTs from an OIDC provider: algorithms, claims, key rotation and reauthentication."""

import time
from collections.abc import Callable, Iterator
from dataclasses import replace

import grpc
import pytest
from confluent_kafka import KafkaError
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from grpc import StatusCode
from harness.grpcio import fails
from harness.logins import Login
from harness.marks import slow_except
from harness.oidc import ALGORITHMS, AUDIENCE, Provider, SigningKey
from harness.processes import TIMEOUT_S, Command, run, wait_until
from harness.rdkafka import Member, Rdkafka, poll_until, unique
from harness.secured import SecuredTidelog

pytestmark = pytest.mark.tidelog_only

REFRESH_INTERVAL_S = 60
SHORT_LIFETIME_S = 10

RdkafkaAs = Callable[[Login], Rdkafka]
Java = Callable[..., Command]


@pytest.fixture
def provider(cluster: SecuredTidelog) -> Iterator[Provider]:
    yield cluster.provider
    cluster.provider.outage = None


@pytest.fixture
def short_lived(cluster: SecuredTidelog, provider: Provider, topic: str, group: str) -> Login:
    login = cluster.new_login("OAUTHBEARER jwt")
    provider.lifetimes_s[login.user] = SHORT_LIFETIME_S
    cluster.allow(login.principal, topic, group)
    return login


def is_accepted(cluster: SecuredTidelog, key: SigningKey, broker: int) -> bool:
    login = cluster.jwt_login("alice", cluster.provider.token("alice", key))
    with cluster.grpc(login, broker) as client:
        try:
            return client.security("WhoAmI").principal == login.principal
        except grpc.RpcError as error:
            assert error.code() == StatusCode.UNAUTHENTICATED, error
            return False


@pytest.mark.parametrize("algorithm", ALGORITHMS)
def test_a_signed_token_is_accepted(
    cluster: SecuredTidelog, provider: Provider, rdkafka_as: RdkafkaAs, algorithm: str
) -> None:
    expiry = int(time.time()) + 3600
    token = provider.token("alice", provider.keys[algorithm], exp=expiry, aud=["other", AUDIENCE])
    login = cluster.jwt_login("alice", token)
    with cluster.grpc(login) as client:
        me = client.security("WhoAmI")
    assert (me.principal, me.method, me.expires_time_ms) == (login.principal, "oidc", expiry * 1000)
    assert rdkafka_as(login).topics() == {}


@pytest.mark.slow
def test_a_group_acl_applies_to_the_members_on_every_broker(
    cluster: SecuredTidelog, provider: Provider, rdkafka_as: RdkafkaAs, topic: str, group: str
) -> None:
    team = unique("team")
    cluster.allow(f"Group:oidc:{team}", topic, group)
    member = cluster.jwt_login("bob", provider.token("bob", groups=["staff", team]))
    outsider = cluster.jwt_login("bob", provider.token("bob", groups=["staff"]))
    for broker in cluster.ids:
        with cluster.grpc(member, broker) as client:
            assert f"Group:oidc:{team}" in client.security("WhoAmI").groups
            client.produce(topic, b"one")
        with cluster.grpc(outsider, broker) as client, fails(StatusCode.PERMISSION_DENIED):
            client.produce(topic, b"two")
    consumer = Member(rdkafka_as(member).consumer(group), topic)
    poll_until([consumer], lambda: len(consumer.messages) == 3, "the records")


@pytest.mark.parametrize(
    "cause",
    slow_except(
        ["expired", "audience", "issuer", "signed with", "signature"], "expired", "signed with"
    ),
)
def test_a_rejection_names_the_cause(
    cluster: SecuredTidelog, provider: Provider, rdkafka_as: RdkafkaAs, cause: str
) -> None:
    key = provider.keys["ES256"]
    public = key.private_key.public_key().public_bytes(Encoding.X962, PublicFormat.CompressedPoint)
    changes = {
        "expired": {"lifetime_s": -1},
        "audience": {"aud": "other"},
        "issuer": {"iss": f"{provider.url}/other"},
        "signed with": {"key": SigningKey(key.id, "HS256", public)},
        "signature": {"key": replace(SigningKey.generate(), id=key.id)},
    }[cause]
    login = cluster.jwt_login("alice", provider.token("alice", **changes))
    with cluster.grpc(login) as client, fails(StatusCode.UNAUTHENTICATED, cause):
        client.security("WhoAmI")
    assert cause in rdkafka_as(login).login_error()


@pytest.mark.slow
def test_a_stream_ends_when_its_token_expires(
    cluster: SecuredTidelog, provider: Provider, short_lived: Login, topic: str, group: str
) -> None:
    token = provider.token(short_lived.user, lifetime_s=SHORT_LIFETIME_S)
    with cluster.grpc(replace(short_lived, secret=token)) as client:
        responses = client.subscribe(topic, group)
        assert next(responses).HasField("opened")
        with fails(StatusCode.UNAUTHENTICATED, "expired"):
            list(responses)


@pytest.mark.slow
def test_librdkafka_reauthenticates_and_loses_no_record(
    rdkafka_as: RdkafkaAs, short_lived: Login, topic: str, group: str
) -> None:
    clients = rdkafka_as(short_lived)
    errors: list[KafkaError] = []
    producer = clients.producer(enable_idempotence=True, error_cb=errors.append)
    member = Member(clients.consumer(group, error_cb=errors.append), topic)
    sent: list[bytes] = []
    end = time.monotonic() + 2.5 * SHORT_LIFETIME_S
    while time.monotonic() < end:
        sent.append(b"%d" % len(sent))
        producer.produce(topic, sent[-1])
        producer.poll(0)
        member.poll()
    assert producer.flush(TIMEOUT_S) == 0
    poll_until([member], lambda: len(member.messages) >= len(sent), "all records")
    assert [message.value() for message in member.messages] == sent
    assert not member.revoked
    assert not [error for error in errors if error.code() == KafkaError._AUTHENTICATION]


@pytest.mark.jvm
def test_java_reauthenticates_and_loses_no_record(
    java: Java, short_lived: Login, topic: str, group: str
) -> None:
    # By default, the client waits at least a minute before it gets a new token.
    refresh = ["min.period.seconds=0", "buffer.seconds=0", "window.factor=0.5"]
    config = [f"sasl.login.refresh.{setting}" for setting in refresh]
    run(java("reauthenticates", short_lived, topic, group, *config))


@pytest.mark.slow
def test_an_unknown_key_id_refreshes_the_keys_at_most_once_a_minute(
    cluster: SecuredTidelog, provider: Provider
) -> None:
    old, new = provider.old_key, SigningKey.generate()
    assert is_accepted(cluster, old, 1)
    provider.published = [*provider.keys.values(), new]
    start, requests = time.monotonic(), provider.key_requests
    # The broker may have fetched the keys less than a minute ago.
    wait_until(lambda: is_accepted(cluster, new, 1), "the new key", REFRESH_INTERVAL_S + TIMEOUT_S)
    assert not is_accepted(cluster, old, 1)
    for _ in range(15):
        assert not is_accepted(cluster, SigningKey.generate(), 1)
    minutes = (time.monotonic() - start) // REFRESH_INTERVAL_S
    # Each broker's periodic download may fall into this time too.
    assert provider.key_requests - requests <= 1 + minutes + len(cluster.ids)


@pytest.mark.slow
@pytest.mark.parametrize(("outage", "broker"), [("error", 2), ("silence", 3)])
def test_known_keys_outlive_an_outage(
    cluster: SecuredTidelog, provider: Provider, outage: str, broker: int
) -> None:
    known = provider.keys["RS256"]
    assert is_accepted(cluster, known, broker)
    provider.outage, requests = outage, provider.key_requests

    def has_failed_to_refresh() -> bool:
        assert not is_accepted(cluster, SigningKey.generate(), broker)
        return provider.key_requests > requests

    wait_until(has_failed_to_refresh, "a request for the keys", REFRESH_INTERVAL_S + TIMEOUT_S)
    assert is_accepted(cluster, known, broker)
