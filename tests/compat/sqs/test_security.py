"""TLS, authentication and ACLs."""

from collections.abc import Iterator
from dataclasses import replace
from typing import Any

import pytest
from botocore.exceptions import SSLError
from harness.logins import Login
from harness.processes import wait_until
from harness.rdkafka import unique
from harness.secured import SecuredTidelog, acl

from .clients import Queue, bodies, connect, fails

pytestmark = [pytest.mark.tidelog_only, pytest.mark.slow]

DESCRIBE, WRITE, CONFIGURE = ["describe topic"], ["write topic"], ["alter_configs topic"]
WORK = ["read topic", "read group"]
NEEDS = {
    "get_queue_url": DESCRIBE,
    "get_queue_attributes": DESCRIBE,
    "list_queue_tags": DESCRIBE,
    "list_dead_letter_source_queues": DESCRIBE,
    "list_message_move_tasks": DESCRIBE,
    "send_message": WRITE,
    "send_message_batch": WRITE,
    "receive_message": WORK,
    "delete_message": WORK,
    "delete_message_batch": WORK,
    "change_message_visibility": WORK,
    "change_message_visibility_batch": WORK,
    "purge_queue": WORK,
    "start_message_move_task": WORK,
    "set_queue_attributes": CONFIGURE,
    "tag_queue": CONFIGURE,
    "untag_queue": CONFIGURE,
    "delete_queue": ["delete topic"],
}


@pytest.fixture(scope="module")
def secured(
    pytestconfig: pytest.Config, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[SecuredTidelog]:
    folder = tmp_path_factory.mktemp("secured")
    cluster = SecuredTidelog(folder, pytestconfig.getoption("binary"), ["sqs"])
    with cluster.provider, cluster:
        yield cluster


@pytest.fixture(scope="module")
def sqs(secured: SecuredTidelog, protocol: str) -> Any:
    return connect(secured.address("sqs"), secured.admin)


def new_client(secured: SecuredTidelog, method: str = "PLAIN token") -> tuple[Login, Any]:
    login = secured.new_login(method)
    return login, connect(secured.address("sqs"), login)


def grant(secured: SecuredTidelog, login: Login, queue: str, rights: list[str]) -> None:
    names = {"topic": queue, "group": f"queue.{queue}"}
    acls = [acl(login.principal, *it.split(), names[it.split()[1]]) for it in rights]
    if acls:
        secured.security("CreateAcls", acls=acls)


def parameters(action: str, queue: Queue) -> dict[str, object]:
    if action == "get_queue_url":
        return {"QueueName": queue.name}
    if "move_task" in action:
        return {"SourceArn": queue.arn}
    queue.send("job")
    receipt = {"ReceiptHandle": queue.receive(VisibilityTimeout=600)[0]["ReceiptHandle"]}
    own = {
        "send_message": {"MessageBody": "job"},
        "delete_message": receipt,
        "change_message_visibility": {**receipt, "VisibilityTimeout": 5},
        "set_queue_attributes": {"Attributes": {"DelaySeconds": "1"}},
        "tag_queue": {"Tags": {"a": "1"}},
        "untag_queue": {"TagKeys": ["a"]},
    }.get(action.removesuffix("_batch"), {})
    if action.endswith("_batch"):
        own = {"Entries": [{"Id": "1", **own}]}
    return {"QueueUrl": queue.url, **own}


@pytest.mark.parametrize("method", ["PLAIN token", "PLAIN jwt", "certificate"])
def test_each_credential_authenticates(secured: SecuredTidelog, queue: Queue, method: str) -> None:
    login, client = new_client(secured, method)
    grant(secured, login, queue.name, WRITE + WORK)
    assert queue.url.startswith("https://")
    queue.sqs = client
    queue.send("job")
    assert bodies(queue.receive()) == ["job"]


def test_missing_and_wrong_credentials_are_refused(secured: SecuredTidelog, queue: Queue) -> None:
    wrong = [secured.new_login(method).mistyped() for method in ("PLAIN token", "PLAIN jwt")]
    for login in (secured.anonymous, secured.new_login("PLAIN password"), *wrong):
        client = connect(secured.address("sqs"), login)
        with fails("InvalidClientTokenId"):
            client.list_queues()
        with fails("InvalidClientTokenId"):
            client.send_message(QueueUrl=queue.url, MessageBody="x" * 2**20)
    assert queue.counts() == (0, 0, 0)


def test_a_deleted_user_loses_its_open_connection(secured: SecuredTidelog) -> None:
    login, client = new_client(secured)
    client.list_queues()
    secured.security("DeleteUser", name=login.user)
    with fails("InvalidClientTokenId"):
        client.list_queues()


def test_tls_is_required_and_verified(secured: SecuredTidelog, protocol: str) -> None:
    with fails("InvalidSecurity", "requires TLS"):
        connect(secured.address("sqs")).list_queues()
    distrustful = replace(secured.client, ca=secured.certificates.other_root)
    with pytest.raises(SSLError):
        connect(secured.address("sqs"), replace(secured.admin, tls=distrustful)).list_queues()


@pytest.mark.parametrize("action", NEEDS)
def test_an_action_needs_each_of_its_acls(
    secured: SecuredTidelog, queue: Queue, action: str
) -> None:
    given = parameters(action, queue)
    for missing in NEEDS[action]:
        login, client = new_client(secured)
        # Any other right on the topic implies Describe.
        others = [] if NEEDS[action] == DESCRIBE else DESCRIBE + WRITE + WORK
        grant(secured, login, queue.name, [it for it in others if it != missing])
        with fails("AccessDenied"):
            getattr(client, action)(**given)
    login, client = new_client(secured)
    grant(secured, login, queue.name, NEEDS[action])
    assert not getattr(client, action)(**given).get("Failed")


def test_a_user_creates_and_lists_only_its_own_queues(
    secured: SecuredTidelog, queue: Queue
) -> None:
    (login, client), name = new_client(secured), unique("queue")
    # The error does not reveal whether a queue exists.
    for each in (name, queue.name):
        with fails("AccessDenied"):
            Queue(client, each)
        with fails("AccessDenied"):
            client.get_queue_url(QueueName=each)
    grant(secured, login, name, DESCRIBE)
    with fails("AccessDenied"):
        Queue(client, name)
    grant(secured, login, name, ["create topic"])
    assert [Queue(client, name).url] == client.list_queues()["QueueUrls"]


def test_moving_messages_needs_write_on_the_target(
    secured: SecuredTidelog, sqs: Any, queue: Queue
) -> None:
    (login, client), target = new_client(secured), Queue(sqs)
    grant(secured, login, queue.name, WORK + CONFIGURE)
    policy = {"QueueUrl": queue.url, "Attributes": {"RedrivePolicy": target.as_target(1)}}
    move = {"SourceArn": queue.arn, "DestinationArn": target.arn}
    with fails("AccessDenied"):
        client.set_queue_attributes(**policy)
    with fails("AccessDenied"):
        client.start_message_move_task(**move)

    grant(secured, login, target.name, WRITE)
    client.set_queue_attributes(**policy)
    for _ in range(60):
        queue.send("job")
    task = client.start_message_move_task(**move, MaxNumberOfMessagesPerSecond=1)["TaskHandle"]
    wait_until(lambda: target.counts()[0], "a moved message")
    with fails("AccessDenied"):
        new_client(secured)[1].cancel_message_move_task(TaskHandle=task)
    client.cancel_message_move_task(TaskHandle=task)


def test_a_policy_cannot_replace_acls(sqs: Any) -> None:
    policy = '{"Statement": [{"Effect": "Allow", "Principal": "*", "Action": "sqs:*"}]}'
    with fails("UnsupportedOperation", "would grant nothing"):
        Queue(sqs, Policy=policy)
    assert Queue(sqs, Policy='{"Statement": []}').attributes()["Policy"] == '{"Statement":[]}'
