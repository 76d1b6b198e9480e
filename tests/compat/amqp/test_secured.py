"""TLS, logins and ACLs on the AMQP listener."""

from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Any

import amqp
import pika
import pytest
from harness.amqp import Channel, Inbox, Pika, closes, declare, get, ready, send
from harness.logins import Login
from harness.marks import slow_except
from harness.processes import wait_until
from harness.rdkafka import unique
from harness.secured import SecuredTidelog, acl
from pika.exceptions import AMQPConnectionError, AMQPError, ProbableAuthenticationError

pytestmark = pytest.mark.tidelog_only

# Each operation with exactly the rights that it needs. The queue N and the exchanges N and N-2
# exist; N-new does not.
WORK = ["read topic N", "read group queue.N"]
BIND = ["read topic exchange.N", "write topic N"]
LINK = ["read topic exchange.N", "write topic exchange.N-2"]
OPERATIONS: dict[str, tuple[list[str], Callable[[Channel, str], object]]] = {
    "publish": (["write topic N"], lambda c, n: send(c, n, b"")),
    "publish to an exchange": (
        ["write topic exchange.N"],
        lambda c, n: c.basic_publish(n, "", b""),
    ),
    "consume": (WORK, Inbox),
    "get": (WORK, Channel.basic_get),
    "purge": (WORK, Channel.queue_purge),
    "inspect a queue": (["describe topic N"], ready),
    "declare an existing queue": (["describe topic N"], Channel.queue_declare),
    "declare a queue": (
        ["create topic N-new", "describe topic N-new"],
        lambda c, n: c.queue_declare(f"{n}-new"),
    ),
    "declare a dead-letter exchange": (
        ["create topic N-new", "read topic N-new", "write topic exchange.N"],
        lambda c, n: c.queue_declare(f"{n}-new", arguments={"x-dead-letter-exchange": n}),
    ),
    "delete a queue": (["delete topic N"], Channel.queue_delete),
    "bind": (BIND, lambda c, n: c.queue_bind(n, n)),
    "unbind": (BIND, lambda c, n: c.queue_unbind(n, n)),
    "inspect an exchange": (
        ["describe topic exchange.N"],
        lambda c, n: c.exchange_declare(n, passive=True),
    ),
    "declare an exchange": (
        ["create topic exchange.N-new"],
        lambda c, n: c.exchange_declare(f"{n}-new"),
    ),
    "declare an alternate exchange": (
        ["create topic exchange.N-new", "read topic exchange.N-new", "write topic exchange.N"],
        lambda c, n: c.exchange_declare(f"{n}-new", arguments={"alternate-exchange": n}),
    ),
    "delete an exchange": (["delete topic exchange.N"], Channel.exchange_delete),
    "bind exchanges": (LINK, lambda c, n: c.exchange_bind(f"{n}-2", n)),
    "unbind exchanges": (LINK, lambda c, n: c.exchange_unbind(f"{n}-2", n)),
}


@pytest.fixture(scope="module")
def cluster(
    pytestconfig: pytest.Config, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[SecuredTidelog]:
    folder = tmp_path_factory.mktemp("amqp-secured")
    secured = SecuredTidelog(folder, pytestconfig.getoption("binary"), ["amqp"])
    with secured.provider, secured:
        yield secured


@pytest.fixture
def channel(cluster: SecuredTidelog, clients: Pika) -> Channel:
    """The administrator's channel."""
    return log_in(clients, cluster.admin)


def log_in(clients: Pika, login: Login) -> Channel:
    plain = pika.PlainCredentials(login.user, login.secret)
    credentials = plain if login.mechanism else pika.credentials.ExternalCredentials()
    tls = pika.SSLOptions(login.tls.context(), login.tls.host)
    channel = clients.channel(credentials=credentials, ssl_options=tls)
    channel.confirm_delivery()
    return channel


def grant(cluster: SecuredTidelog, login: Login, name: str, rights: list[str]) -> list[Any]:
    acls = [acl(login.principal, *right.replace("N", name).split()) for right in rights]
    if acls:
        cluster.security("CreateAcls", acls=acls)
    return acls


@pytest.mark.parametrize(
    "method",
    slow_except(["PLAIN password", "PLAIN token", "PLAIN jwt", "certificate"], "PLAIN password"),
)
def test_each_kind_of_credential_logs_in(
    cluster: SecuredTidelog, clients: Pika, queue: str, method: str
) -> None:
    login = cluster.new_login(method)
    grant(cluster, login, queue, ["write topic N", *WORK])
    channel = log_in(clients, login)
    send(channel, queue, b"secret")
    assert get(channel, queue).body == b"secret"


def test_wrong_and_missing_credentials_are_refused(cluster: SecuredTidelog, clients: Pika) -> None:
    guest = replace(cluster.admin, user="guest", secret="guest")
    for login in (cluster.admin.mistyped(), guest, cluster.anonymous):
        with pytest.raises(ProbableAuthenticationError, match="403"):
            log_in(clients, login)


def test_amqplain_checks_the_password(cluster: SecuredTidelog) -> None:
    def connect(login: Login) -> amqp.Connection:
        tls = {"ca_certs": str(login.tls.ca.cert), "server_hostname": login.tls.host}
        address = cluster.address("amqp")
        return amqp.Connection(address, login.user, login.secret, "AMQPLAIN", ssl=tls)

    with connect(cluster.admin) as connection:
        connection.channel().exchange_declare("amq.direct", "direct", passive=True)
    with pytest.raises(amqp.AccessRefused):
        connect(cluster.admin.mistyped()).connect()


def test_a_plaintext_client_is_refused(cluster: SecuredTidelog, clients: Pika) -> None:
    with pytest.raises(AMQPConnectionError):
        clients.channel(credentials=pika.PlainCredentials("admin", cluster.admin.secret))


def test_user_id_must_be_the_authenticated_user(channel: Channel, queue: str) -> None:
    send(channel, queue, b"", user_id="admin")
    assert get(channel, queue).properties.user_id == "admin"
    with closes(channel, 406, "user_id"):
        send(channel, queue, b"", user_id="other")


@pytest.mark.parametrize("operation", slow_except(OPERATIONS, "publish", "consume"))
def test_an_operation_needs_each_of_its_rights(
    cluster: SecuredTidelog, clients: Pika, channel: Channel, operation: str
) -> None:
    (rights, call), name = OPERATIONS[operation], unique("name")
    channel.queue_declare(name)
    channel.exchange_declare(name)
    channel.exchange_declare(f"{name}-2")

    def channel_with(granted: list[str]) -> Channel:
        login = cluster.new_login("PLAIN token")
        grant(cluster, login, name, granted)
        return log_in(clients, login)

    for missing in rights:
        denied = channel_with([right for right in rights if right != missing])
        with closes(denied, 403):
            call(denied, name)
    call(channel_with(rights), name)


@pytest.mark.parametrize(("header", "exchange"), [("CC", ""), ("BCC", "amq.direct")])
def test_a_message_reaches_no_queue_if_one_of_its_copies_is_not_allowed(
    cluster: SecuredTidelog, clients: Pika, channel: Channel, header: str, exchange: str
) -> None:
    allowed, forbidden = queues = [declare(channel), declare(channel)]
    login = cluster.new_login("PLAIN token")
    grant(cluster, login, allowed, ["write topic N", "write topic exchange.amq.direct"])
    if exchange:
        for queue in queues:
            channel.queue_bind(queue, exchange, queue)
        denial = acl(login.principal, "write", "topic", forbidden, permission="deny")
        cluster.security("CreateAcls", acls=[denial])
    sender = log_in(clients, login)
    sender.basic_publish(exchange, allowed, b"alone")
    with closes(sender, 403, forbidden):
        properties = pika.BasicProperties(headers={header: [forbidden]})
        sender.basic_publish(exchange, allowed, b"copied", properties)
    assert [ready(channel, queue) for queue in queues] == [1, 0]


@pytest.mark.slow
@pytest.mark.parametrize("prefix", ["amq.gen-", "amq.rabbitmq.reply-to."])
def test_prefixed_acls_cover_the_queues_that_the_broker_names(
    cluster: SecuredTidelog, clients: Pika, prefix: str
) -> None:
    def subscribe(channel: Channel) -> str:
        queue = "amq.rabbitmq.reply-to"
        if prefix == "amq.gen-":
            queue = channel.queue_declare("", exclusive=True).method.queue
        return Inbox(channel, queue, auto_ack=True).tag

    login = cluster.new_login("PLAIN token")
    denied = log_in(clients, login)
    with closes(denied, 403):
        subscribe(denied)
    rights = [right.replace("N", prefix).split() for right in ["create topic N", *WORK]]
    acls = [acl(login.principal, *right, pattern="prefixed") for right in rights]
    cluster.security("CreateAcls", acls=acls)
    allowed = log_in(clients, login)
    assert [subscribe(allowed)] == allowed.consumer_tags


@pytest.mark.slow
@pytest.mark.parametrize(("deleted", "code"), [("ACL", 403), ("user", 320)])
def test_a_revocation_stops_a_running_consumer(
    cluster: SecuredTidelog, clients: Pika, channel: Channel, queue: str, deleted: str, code: int
) -> None:
    login = cluster.new_login("PLAIN token")
    acls = grant(cluster, login, queue, WORK)
    inbox = Inbox(log_in(clients, login), queue)
    send(channel, queue, b"held")
    inbox.wait(1)
    if deleted == "ACL":
        cluster.security("DeleteAcls", filters=acls)
    else:
        cluster.security("DeleteUser", name=login.user)
    assert get(channel, queue).method.redelivered
    with pytest.raises(AMQPError, match=str(code)):
        wait_until(inbox.channel.basic_qos, "the refusal")


def test_a_commit_writes_nothing_if_a_permission_was_revoked(
    cluster: SecuredTidelog, clients: Pika, channel: Channel
) -> None:
    queues, login = [declare(channel), declare(channel)], cluster.new_login("PLAIN token")
    _, revoked = (grant(cluster, login, queue, ["write topic N"]) for queue in queues)
    tx = log_in(clients, login).connection.channel()
    tx.tx_select()
    for queue in queues:
        send(tx, queue, b"held")
    tx.basic_qos()
    cluster.security("DeleteAcls", filters=revoked)
    with closes(tx, 403):
        tx.tx_commit()
    assert [ready(channel, queue) for queue in queues] == [0, 0]


def test_a_commit_needs_the_permission_on_its_exchange(
    cluster: SecuredTidelog, clients: Pika, channel: Channel, queue: str
) -> None:
    channel.queue_bind(queue, "amq.direct", queue)
    login = cluster.new_login("PLAIN token")
    revoked = grant(cluster, login, queue, ["write topic exchange.amq.direct"])
    tx = log_in(clients, login).connection.channel()
    tx.tx_select()
    tx.basic_publish("amq.direct", queue, b"held")
    tx.basic_qos()
    cluster.security("DeleteAcls", filters=revoked)
    with closes(tx, 403, "exchange.amq.direct"):
        tx.tx_commit()
    assert ready(channel, queue) == 0


def test_one_user_cannot_take_all_memory_for_transactions(
    cluster: SecuredTidelog, clients: Pika, channel: Channel, queue: str
) -> None:
    def hold(login: Login, mebibytes: int) -> Channel:
        tx = log_in(clients, login).connection.channel()
        tx.tx_select()
        send(tx, queue, *[bytes(1 << 20)] * mebibytes)
        tx.basic_qos()
        return tx

    greedy, other = logins = [cluster.new_login("PLAIN token") for _ in range(2)]
    for login in logins:
        grant(cluster, login, queue, ["write topic N"])
    _, second = hold(greedy, 31), hold(greedy, 0)
    with closes(second, 506, "the user's uncommitted messages"):
        send(second, queue, bytes(2 << 20))
    hold(other, 3).tx_commit()
    assert ready(channel, queue) == 3


def test_an_updated_token_replaces_the_old_one_for_running_consumers(
    cluster: SecuredTidelog, clients: Pika, channel: Channel, queue: str
) -> None:
    login = cluster.new_login("PLAIN token")
    grant(cluster, login, queue, WORK)
    inbox = Inbox(log_in(clients, login), queue)
    secret = cluster.security("CreateToken", user=login.user).secret
    inbox.channel.connection.update_secret(secret, "rotation")
    cluster.security("DeleteToken", id=login.secret.split("_")[1])
    send(channel, queue, b"after the rotation")
    assert inbox.wait(1)[0].body == b"after the rotation"
    cluster.security("DeleteToken", id=secret.split("_")[1])
    with pytest.raises(AMQPError, match="320"):
        wait_until(inbox.channel.basic_qos, "the revocation")


@pytest.mark.slow
def test_a_connection_lasts_as_long_as_its_latest_jwt(
    cluster: SecuredTidelog, clients: Pika, channel: Channel, queue: str
) -> None:
    login = cluster.new_login("PLAIN jwt")
    grant(cluster, login, queue, WORK)
    shortened = log_in(clients, login)
    brief = cluster.provider.token(login.user, lifetime_s=8)
    extended = Inbox(log_in(clients, replace(login, secret=brief)), queue)
    extended.channel.connection.update_secret(login.secret, "refresh")
    shortened.connection.update_secret(brief, "refresh")
    with pytest.raises(AMQPError, match=r"320.*has expired"):
        wait_until(shortened.connection.process_data_events, "the JWT to expire")
    send(channel, queue, b"after the expiry")
    assert extended.wait(1)[0].body == b"after the expiry"


@pytest.mark.parametrize("reason", slow_except(["another user", "groups", "expired"], "groups"))
def test_a_refused_secret_closes_the_connection(
    cluster: SecuredTidelog, clients: Pika, reason: str
) -> None:
    login = cluster.new_login("PLAIN jwt")
    secret = {
        "another user": cluster.admin.secret,
        "groups": cluster.provider.token(login.user, groups=["new"]),
        "expired": cluster.provider.token(login.user, lifetime_s=-60),
    }[reason]
    channel = log_in(clients, login)
    with closes(channel, 530, reason):
        channel.connection.update_secret(secret, "refresh")
