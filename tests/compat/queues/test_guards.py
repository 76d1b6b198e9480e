"""What a user with few rights can do to a cluster that enforces ACLs."""

import json
from contextlib import closing

import grpc
import jwt
import pika
import pytest
from harness.amqp import Pika, closes, declare, get, send
from harness.grpcio import fails as grpc_fails
from harness.processes import TIMEOUT_S, run, wait_until
from harness.rdkafka import Rdkafka, unique
from harness.secured import SecuredTidelog, acl
from pika import frame, spec
from sqs.clients import Queue, connect, fails

from .operations import record

pytestmark = pytest.mark.tidelog_only


@pytest.fixture(scope="module")
def cluster(pytestconfig, tmp_path_factory):
    folder = tmp_path_factory.mktemp("guards")
    secured = SecuredTidelog(folder, pytestconfig.getoption("binary"), ["amqp", "sqs"])
    with secured.provider, secured:
        yield secured


@pytest.fixture
def channel(cluster, clients):
    return log_in(clients, cluster.admin)


def log_in(clients: Pika, login):
    tls = pika.SSLOptions(login.tls.context(), login.tls.host)
    credentials = pika.PlainCredentials(login.user, login.secret)
    channel = clients.channel(credentials=credentials, ssl_options=tls)
    channel.confirm_delivery()
    return channel


def user(cluster, *rights):
    login = cluster.new_login("PLAIN token")
    if rights:
        cluster.security("CreateAcls", acls=[acl(login.principal, *it.split()) for it in rights])
    return login


def tidelog(cluster, login, *args, stdin="x\n"):
    address = cluster.listeners["client"][1]
    command = [cluster.binary, "--bootstrap", address, "--tls-ca", login.tls.ca.cert, *args]
    return run(command, stdin, check=False, env={"TIDELOG_TOKEN": login.secret})


def begin_message(channel, queue, body_frames):
    """Sends all but the end of a message of 4 MiB."""
    number = channel.channel_number
    frames = [frame.Method(number, spec.Basic.Publish(0, "", queue))]
    frames += [frame.Header(number, 4 << 20, pika.BasicProperties())]
    frames += [frame.Body(number, bytes(131_000))] * body_frames
    channel.connection._impl._adapter_emit_data(b"".join(it.marshal() for it in frames))


def test_a_publish_is_authorized_before_its_body_is_read(cluster, clients, channel):
    queue, nobody = declare(channel), log_in(clients, user(cluster))
    begin_message(nobody, queue, 1)
    with pytest.raises(pika.exceptions.ChannelClosedByBroker, match="403"):
        nobody.connection.sleep(TIMEOUT_S / 2)


def test_one_connection_cannot_hold_the_whole_receive_budget(channel):
    queue, connection = declare(channel), channel.connection
    for other in [connection.channel() for _ in range(10)]:
        begin_message(other, queue, 32)
    with pytest.raises(pika.exceptions.ConnectionClosedByBroker, match="messages exceed half"):
        connection.sleep(TIMEOUT_S / 2)


@pytest.mark.slow
def test_an_unfinished_message_times_out(channel):
    begin_message(channel, declare(channel), 1)
    with pytest.raises(pika.exceptions.ChannelClosedByBroker, match="timed out"):
        channel.connection.sleep(90)


def test_the_lists_of_an_sqs_request_are_bounded(cluster):
    queue = Queue(connect(cluster.listeners["sqs"][1], cluster.admin))
    with fails("InvalidParameterValue", "values, but at most 10000"):
        queue.poll(MessageAttributeNames=["a"] * 20_000)
    with fails("InvalidParameterValue", "bytes"):
        queue.poll(MessageAttributeNames=["a" * 300_000])


def test_a_user_id_is_shown_only_if_the_broker_verified_it(cluster, channel):
    queue = declare(channel)
    forged = b"".join(pika.BasicProperties(user_id="admin").encode())
    headers = (("amqp.properties", forged), ("tidelog-verified-user", b"admin"))
    with closing(
        Rdkafka(cluster.bootstrap, user(cluster, f"write topic {queue}").rdkafka())
    ) as app:
        app.produce(queue, [record(b"forged", headers=headers)])
    send(channel, queue, b"real", user_id="admin")
    assert [get(channel, queue).properties.user_id for _ in range(2)] == [None, "admin"]


def test_no_route_leads_to_the_audit_topic(cluster, channel):
    tap, exchange = unique("tap"), unique("exchange")
    create = ("queue", "create", tap, "--topic", "__audit", "--no-dead-letter-queue")
    wait_until(lambda: tidelog(cluster, cluster.admin, *create).returncode == 0, "the audit topic")
    channel.exchange_declare(exchange, arguments={"alternate-exchange": ""})
    with closes(channel, 403):
        channel.basic_publish(exchange, tap, b"forged")


def test_a_queue_cannot_take_the_name_of_anothers_topic(cluster, topic):
    mine = unique("mine")
    login = user(cluster, f"all topic {mine}", "read group *")
    taken = tidelog(
        cluster, login, "queue", "create", topic, "--topic", mine, "--no-dead-letter-queue"
    )
    assert taken.returncode == 6


@pytest.mark.parametrize("origin", ["a queue's topic", "a plain topic", "its namesake"])
def test_a_readers_queue_is_not_protected(cluster, channel, topic, origin):
    source = declare(channel) if origin == "a queue's topic" else topic
    tap = topic if origin == "its namesake" else unique("tap")
    reader = user(cluster, f"read topic {source}", f"read group queue.{tap}")
    create = ("queue", "create", tap, "--topic", source, "--no-dead-letter-queue")
    assert "could not alter the topic's configs" in tidelog(cluster, reader, *create).stdout
    tidelog(cluster, cluster.admin, "topic", "config", source, "--set", "queue.protection=true")
    described = tidelog(cluster, reader, "queue", "describe", tap, "-o", "json")
    assert json.loads(described.stdout)["item"]["unprotected_reason"] is None


def test_a_restore_does_not_give_dead_letters_the_importers_rights(cluster, clients, tmp_path):
    login, name = user(cluster, "all topic *", "all group *"), unique("mine")
    app = log_in(clients, login)
    payroll = declare(app)
    arguments = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": payroll}
    app.queue_declare(name, durable=True, arguments=arguments)
    denial = acl(login.principal, "write", "topic", payroll, permission="deny")
    cluster.security("CreateAcls", acls=[denial])
    backup = tmp_path / "backup"
    for command in (["export", name, "--to", backup], ["delete", name, "-y"], ["import", backup]):
        assert tidelog(cluster, cluster.admin, "topic", *command).returncode == 0
    send(app, name, b"forged", expiration="1")
    describe = ("queue", "describe", name)
    wait_until(lambda: "not authorized" in tidelog(cluster, login, *describe).stdout, "the refusal")


def test_a_denied_transactional_id_has_the_exit_code_of_a_denial(cluster):
    assert tidelog(cluster, user(cluster), "transaction", "describe", "teller").returncode == 6


def who_am_i(cluster, token):
    with cluster.grpc(cluster.jwt_login("ada", token)) as client:
        return client.security("WhoAmI").principal


@pytest.mark.parametrize("claims", [{"_claim_names": {"groups": "src1"}}, {"hasgroups": True}])
def test_a_token_whose_groups_are_held_elsewhere_is_refused(cluster, claims):
    with grpc_fails(grpc.StatusCode.UNAUTHENTICATED):
        who_am_i(cluster, cluster.provider.token("ada", **claims))


class Strict(SecuredTidelog):
    """Requires access tokens, and reads the provider's keys from a file."""

    def _settings(self, broker):
        keys = self.folder / "keys.json"
        keys.write_text(json.dumps(self.provider.key_set()))
        lines = [it for it in super()._settings(broker).splitlines() if ".oidc.jwks" not in it]
        lines += [f'security.oidc.jwks = "{keys}"', "security.oidc.require_at_jwt = true"]
        return "\n".join(lines)


@pytest.mark.slow
def test_only_access_tokens_pass_and_an_empty_key_set_withdraws_all_keys(pytestconfig, tmp_path):
    strict = Strict(tmp_path, pytestconfig.getoption("binary"))
    key, id_token = strict.provider.keys["RS256"], strict.provider.token("ada")
    claims = jwt.decode(id_token, options={"verify_signature": False})
    token = jwt.encode(claims, key.private_key, key.algorithm, {"kid": key.id, "typ": "at+jwt"})

    def is_refused(token):
        try:
            return not who_am_i(strict, token)
        except grpc.RpcError as error:
            return error.code() == grpc.StatusCode.UNAUTHENTICATED

    with strict.provider, strict:
        assert is_refused(id_token)
        assert who_am_i(strict, token) == "User:oidc:ada"
        (tmp_path / "keys.json").write_text('{"keys": []}')
        wait_until(lambda: is_refused(token), "the withdrawal")


def test_a_denied_schema_is_not_reported_as_missing(cluster, tmp_path):
    def admin(*args, stdin=""):
        done = tidelog(cluster, cluster.admin, *args, stdin=stdin)
        assert done.returncode == 0, done.stderr
        return done.stdout

    topic, path = unique("typed"), str(tmp_path / "backup")
    register = ["schema", "register", unique("hidden"), "-", "--type", "avro", "-o", "jsonl"]
    schema_id = json.loads(admin(*register, stdin='"int"'))["id"]
    admin("topic", "create", topic)
    admin("produce", topic, stdin=f"\0\0\0\0{chr(schema_id)}T\n")
    limited = user(cluster, f"all topic {topic}")

    exported = tidelog(cluster, limited, "topic", "export", topic, "--to", path + "-limited")
    assert exported.returncode and "--schemas=false" in exported.stderr
    admin("topic", "export", topic, "--to", path)
    admin("topic", "delete", topic, "-y")
    imported = tidelog(cluster, limited, "topic", "import", path)
    assert "cannot check the schema ids in the records: " in imported.stderr
    assert "not authorized" in imported.stderr
