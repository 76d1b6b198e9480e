"""Invalid parameters, refused features and malformed requests."""

import json
from contextlib import closing
from http.client import HTTPConnection
from typing import Any

import pytest
from harness.clusters import Tidelog
from harness.processes import TIMEOUT_S
from harness.rdkafka import unique

from .clients import Queue, bodies, connect, fails

pytestmark = pytest.mark.tidelog_only

INVALID = "InvalidParameterValue"
UNSUPPORTED = "UnsupportedOperation"
KEY_REUSE = "KmsDataKeyReusePeriodSeconds"
BY_NO_QUEUE = '{"redrivePermission": "byQueue"}'


def message(name: str = "a", **attribute: object) -> dict[str, object]:
    value = {"DataType": "String", "StringValue": "text", **attribute}
    return {"MessageBody": "x", "MessageAttributes": {name: value}}


def entries(*ids: str, body: str = "x") -> dict[str, object]:
    return {"Entries": [{"Id": it, "MessageBody": body} for it in ids]}


def attribute(name: str, value: str) -> dict[str, object]:
    return {"Attributes": {name: value}}


def access(*effects: str) -> dict[str, object]:
    statements = [{"Effect": it, "Principal": "*", "Action": "sqs:*"} for it in effects]
    return attribute("Policy", json.dumps({"Statement": statements}))


def policy(target: str, count: int = 1) -> dict[str, object]:
    fields = {"deadLetterTargetArn": target, "maxReceiveCount": count}
    return attribute("RedrivePolicy", json.dumps(fields))


@pytest.fixture(scope="module")
def queue(sqs: Any) -> Queue:
    return Queue(sqs)


@pytest.fixture(scope="module")
def fifo(sqs: Any) -> Queue:
    return Queue(sqs, FifoQueue="true")


@pytest.mark.parametrize(
    ("action", "parameters", "error"),
    [
        ("send_message", {}, "MissingParameter"),
        ("send_message", {"MessageBody": ""}, "MissingParameter"),
        ("send_message", {"MessageBody": "\ufffe"}, "InvalidMessageContents"),
        ("send_message", {"MessageBody": "\ud800"}, INVALID),
        ("send_message", {"MessageBody": "x", "DelaySeconds": 901}, INVALID),
        ("send_message", {"MessageBody": "x", "DelaySeconds": -1}, INVALID),
        ("send_message", {"MessageBody": "x", "MessageDeduplicationId": "id"}, INVALID),
        ("send_message", message("with space"), INVALID),
        ("send_message", message("tidelog-deliver-at"), INVALID),
        *[
            ("send_message", message(it), INVALID)
            for it in (".a", "a.", "a..b", "aWs.a", "Amazon.a")
        ],
        ("send_message", message(StringValue="\0"), INVALID),
        ("send_message", message(DataType="String.".ljust(257, "x")), INVALID),
        *[
            ("send_message", message(DataType="Number", StringValue=it), INVALID)
            for it in ("text", "NaN", "inf", ".", "1" * 39, "1e127", "-1e-129", "1e-999")
        ],
        ("send_message", message(DataType="Date"), INVALID),
        ("send_message", message(StringValue=""), INVALID),
        ("send_message", message(StringListValues=["a"]), INVALID),
        ("send_message_batch", entries(), "EmptyBatchRequest"),
        ("send_message_batch", entries(*"abcdefghijk"), "TooManyEntriesInBatchRequest"),
        ("send_message_batch", entries("a", "a"), "BatchEntryIdsNotDistinct"),
        ("send_message_batch", entries("a b"), "InvalidBatchEntryId"),
        ("send_message_batch", entries("a", "b", body="x" * 600_000), "BatchRequestTooLong"),
        ("receive_message", {"MaxNumberOfMessages": 0}, INVALID),
        ("receive_message", {"MaxNumberOfMessages": 11}, INVALID),
        ("receive_message", {"WaitTimeSeconds": 21}, INVALID),
        ("receive_message", {"VisibilityTimeout": 43_201}, INVALID),
        ("delete_message", {"ReceiptHandle": "0-0-0-0"}, "ReceiptHandleIsInvalid"),
        ("change_message_visibility", {"ReceiptHandle": "x"}, "MissingParameter"),
        ("set_queue_attributes", {}, "MissingParameter"),
        ("tag_queue", {}, "MissingParameter"),
        ("untag_queue", {}, "MissingParameter"),
        ("get_queue_attributes", {"AttributeNames": ["Colour"]}, "InvalidAttributeName"),
        ("set_queue_attributes", attribute("Colour", "red"), "InvalidAttributeName"),
        ("set_queue_attributes", attribute("DelaySeconds", "soon"), "InvalidAttributeValue"),
        ("set_queue_attributes", attribute("FifoQueue", "true"), "InvalidAttributeName"),
        ("set_queue_attributes", attribute("RedrivePolicy", "{"), INVALID),
        ("set_queue_attributes", policy("arn:aws:sqs:us-east-1:0:missing"), INVALID),
        ("set_queue_attributes", policy("arn:aws:sns:us-east-1:0:topic"), INVALID),
        ("tag_queue", {"Tags": {"large": "x" * 1_000_000}}, INVALID),
        ("set_queue_attributes", access("Allow", "Deny"), UNSUPPORTED),
        ("set_queue_attributes", access("Permit"), "InvalidAttributeValue"),
        ("set_queue_attributes", access(*["Allow"] * 1_000), "InvalidAttributeValue"),
        ("set_queue_attributes", attribute("Policy", "false"), "InvalidAttributeValue"),
        (
            "set_queue_attributes",
            attribute("RedriveAllowPolicy", BY_NO_QUEUE),
            "InvalidAttributeValue",
        ),
        ("set_queue_attributes", attribute("KmsMasterKeyId", "false"), UNSUPPORTED),
        ("set_queue_attributes", attribute("SqsManagedSseEnabled", "no"), "InvalidAttributeValue"),
        ("set_queue_attributes", attribute("RedriveAllowPolicy", "{}"), "InvalidAttributeValue"),
        ("set_queue_attributes", attribute("KmsMasterKeyId", "key"), UNSUPPORTED),
        ("set_queue_attributes", attribute(KEY_REUSE, "59"), "InvalidAttributeValue"),
        ("set_queue_attributes", attribute("SqsManagedSseEnabled", "true"), UNSUPPORTED),
        ("add_permission", {"Label": "a", "AWSAccountIds": ["0"], "Actions": ["*"]}, UNSUPPORTED),
        ("remove_permission", {"Label": "a"}, UNSUPPORTED),
    ],
)
def test_a_bad_call_changes_nothing(
    queue: Queue, protocol: str, action: str, parameters: dict[str, object], error: str
) -> None:
    if protocol == "query" and parameters.get("MessageBody") == "\ud800":
        pytest.skip("a form cannot encode half of a surrogate pair")
    before = queue.attributes()
    with fails(error):
        queue.call(action, **parameters)
    assert queue.attributes() == before


def test_bad_queues_are_not_created(sqs: Any, fifo: Queue) -> None:
    name = unique("queue")
    for bad in (f"{name}.jobs", f"{name} jobs", name.ljust(81, "x"), f"{name}.fifo"):
        with fails(INVALID):
            Queue(sqs, bad)
    with fails(INVALID, ".fifo"):
        Queue(sqs, name, FifoQueue="true")
    with fails(INVALID, "both be FIFO"):
        Queue(sqs, name, RedrivePolicy=fifo.as_target(1))
    assert "QueueUrls" not in sqs.list_queues(QueueNamePrefix=name)
    with fails(INVALID, "its own dead-letter queue"):
        fifo.call("set_queue_attributes", **policy(fifo.arn))


def test_values_at_the_limits_are_accepted(sqs: Any) -> None:
    queue = Queue(sqs)
    for number in ("0", "-0.00", "9" * 38, "1" + "0" * 60, "1e126", "-1E-128", "+.5"):
        queue.call("send_message", **message("AWSome.a", DataType="Number", StringValue=number))
    assert queue.counts() == (7, 0, 0)


def test_fifo_parameters_are_checked(sqs: Any, fifo: Queue) -> None:
    for name, value in [("FifoQueue", "false"), ("FifoThroughputLimit", "perMessageGroupId")]:
        with fails("InvalidAttributeValue", name):
            fifo.call("set_queue_attributes", **attribute(name, value))
    both = {"FifoThroughputLimit": "perMessageGroupId", "DeduplicationScope": "messageGroup"}
    assert Queue(sqs, FifoQueue="true", **both).attributes().items() >= both.items()
    with fails(INVALID, "ReceiveRequestAttemptId"):
        fifo.poll(ReceiveRequestAttemptId="x" * 129)


def test_a_missing_source_of_a_move_task_has_status_404(sqs: Any, queue: Queue) -> None:
    with pytest.raises(sqs.exceptions.ResourceNotFoundException) as caught:
        sqs.start_message_move_task(SourceArn=f"{queue.arn}-missing")
    assert caught.value.response["ResponseMetadata"]["HTTPStatusCode"] == 404


def test_fifo_messages_need_their_ids(fifo: Queue) -> None:
    with fails("MissingParameter", "MessageGroupId"):
        fifo.send("x", MessageDeduplicationId="id")
    with fails(INVALID, "MessageDeduplicationId"):
        fifo.send("x", MessageGroupId="group")
    with fails(INVALID, "DelaySeconds"):
        fifo.send("x", MessageGroupId="group", MessageDeduplicationId="id", DelaySeconds=1)


@pytest.mark.parametrize("missing", ["MessageGroupId", "MessageDeduplicationId"])
def test_a_fifo_batch_fails_whole_if_an_entry_lacks_an_id(fifo: Queue, missing: str) -> None:
    batch = [
        {"Id": it, "MessageBody": it, "MessageGroupId": "group", "MessageDeduplicationId": it}
        for it in "abc"
    ]
    del batch[1][missing]
    with fails(INVALID, f"entry b needs a {missing}"):
        fifo.call("send_message_batch", Entries=batch)
    assert fifo.counts() == (0, 0, 0)


def test_unknown_members_are_ignored(cluster: Tidelog, protocol: str) -> None:
    def extend(params: dict[str, Any], **_: object) -> None:
        if protocol == "query":
            params["body"] |= {"Future.1.Nested": "1", "Future.2": ""}
            return
        body = json.loads(params["body"])
        entries = body.get("Entries", [])
        attributes = [it for entry in entries for it in entry["MessageAttributes"].values()]
        for structure in (body, *entries, *attributes):
            structure["Future"] = {"Nested": [1, None]}
        params["body"] = json.dumps(body).encode()

    sqs = connect(cluster.listeners["sqs"][1])
    sqs.meta.events.register("before-call.sqs", extend)
    queue = Queue(sqs)
    queue.call("send_message_batch", Entries=[{"Id": "a", **message()}])
    queue.delete(queue.receive()[0])
    assert queue.counts() == (0, 0, 0)
    assert sqs.list_queues(QueueNamePrefix=queue.name)["QueueUrls"] == [queue.url]
    assert sqs.list_message_move_tasks(SourceArn=queue.arn).get("Results", []) == []


def test_odd_urls_name_no_queue(sqs: Any) -> None:
    for url in ("", "/", "http://127.0.0.1/0/\u00e9\0", "x" * 100_000):
        with fails("QueueDoesNotExist"):
            sqs.send_message(QueueUrl=url, MessageBody="x")


def test_malformed_requests_get_errors(cluster: Tidelog, sqs: Any) -> None:
    def post(target: str, body: bytes) -> tuple[int, str]:
        address = cluster.listeners["sqs"][1]
        with closing(HTTPConnection(address, timeout=TIMEOUT_S)) as connection:
            connection.request("POST", "/", body, {"X-Amz-Target": target})
            response = connection.getresponse()
            return response.status, json.load(response)["__type"].partition("#")[2]

    assert post("DynamoDB_20120810.ListTables", b"{}") == (400, UNSUPPORTED)
    assert post("AmazonSQS.Fly", b"{}") == (400, "InvalidAction")
    nested = b'{"MessageAttributes": {"a": {"StringListValues": ' + b"[" * 100_000
    for body in (b"", b"{", b"null", b"\xff", b'{"MessageBody": 1}', nested):
        assert post("AmazonSQS.SendMessage", body) == (400, INVALID), body[:20]
    assert post("AmazonSQS.SendMessage", b'{"Colour": 1}') == (400, "MissingParameter")
    # Unlike boto3, this client reads the response only if it could write the whole request.
    assert post("AmazonSQS.SendMessage", b" " * 20 * 2**20) == (413, INVALID)
    queue = Queue(sqs)
    queue.send("still up")
    assert bodies(queue.receive()) == ["still up"]
