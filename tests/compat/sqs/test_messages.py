"""Sending, receiving and deleting messages of standard and FIFO queues."""

import hashlib
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from harness.clusters import Tidelog
from harness.processes import wait_until
from harness.rdkafka import Rdkafka
from harness.records import BASE_TIME_MS, Record

from .clients import Queue, bodies, connect, fails

pytestmark = pytest.mark.tidelog_only

ATTRIBUTES = {
    "text": {"DataType": "String", "StringValue": "caf\u00e9"},
    "price.net": {"DataType": "Number.float", "StringValue": "1.5"},
    "image": {"DataType": "Binary", "BinaryValue": b"\x00\xff"},
}


def md5(data: bytes) -> str:
    return hashlib.md5(data).hexdigest()


def md5_of_attributes(attributes: dict[str, Any]) -> str:
    def sized(data: bytes) -> bytes:
        return len(data).to_bytes(4) + data

    encoded = b""
    for name, it in sorted(attributes.items()):
        encoded += sized(name.encode()) + sized(it["DataType"].encode())
        if "BinaryValue" in it:
            encoded += b"\x02" + sized(it["BinaryValue"])
        else:
            encoded += b"\x01" + sized(it["StringValue"].encode())
    return md5(encoded)


def test_a_message_keeps_its_body_attributes_and_digests(queue: Queue) -> None:
    body = 'caf\u00e9 \U0001f30a "<&>"\r\n'
    trace = {"AWSTraceHeader": {"DataType": "String", "StringValue": "Root=1-2-3"}}
    sent = queue.send(body, MessageAttributes=ATTRIBUTES, MessageSystemAttributes=trace)
    (message,) = queue.receive(VisibilityTimeout=0)
    assert (message["Body"], message["MessageAttributes"]) == (body, ATTRIBUTES)
    assert sent["MessageId"] == message["MessageId"]
    assert sent["MD5OfMessageBody"] == message["MD5OfBody"] == md5(body.encode())
    assert sent["MD5OfMessageAttributes"] == md5_of_attributes(ATTRIBUTES)
    assert message["MD5OfMessageAttributes"] == md5_of_attributes(ATTRIBUTES)
    assert sent["MD5OfMessageSystemAttributes"] == md5_of_attributes(trace)
    assert sent["ResponseMetadata"]["RequestId"]
    system = message["Attributes"]
    assert (system["AWSTraceHeader"], system["ApproximateReceiveCount"]) == ("Root=1-2-3", "1")
    assert BASE_TIME_MS < int(system["SentTimestamp"])
    assert int(system["SentTimestamp"]) <= int(system["ApproximateFirstReceiveTimestamp"])

    (message,) = queue.receive(MessageAttributeNames=["price.*"], MessageSystemAttributeNames=[])
    selected = {"price.net": ATTRIBUTES["price.net"]}
    assert message["MessageAttributes"] == selected
    assert message["MD5OfMessageAttributes"] == md5_of_attributes(selected)
    assert "Attributes" not in message
    assert queue.counts() == (0, 1, 0)
    queue.delete(message)
    queue.delete(message)
    assert queue.counts() == (0, 0, 0)


def test_the_trace_header_becomes_an_attribute(cluster: Tidelog, protocol: str) -> None:
    def trace(request: Any, **_: object) -> None:
        request.headers["X-Amzn-Trace-Id"] = "Root=1-2-3;Sampled=1"

    sqs = connect(cluster.listeners["sqs"][1])
    sqs.meta.events.register("before-send.sqs", trace)
    queue = Queue(sqs)
    assert "MD5OfMessageSystemAttributes" not in queue.send("x" * 2**20)
    own = {"AWSTraceHeader": {"DataType": "String", "StringValue": "Root=1-4-5"}}
    entries = [{"Id": it, "MessageBody": it} for it in "ab"]
    entries[1]["MessageSystemAttributes"] = own
    queue.call("send_message_batch", Entries=entries)
    traces = [it["Attributes"].get("AWSTraceHeader") for it in queue.receive(3)]
    assert traces == ["Root=1-2-3;Sampled=1", "Root=1-2-3;Sampled=1", "Root=1-4-5"]


def test_each_entry_of_a_batch_succeeds_or_fails_alone(queue: Queue) -> None:
    def ids(response: dict[str, Any]) -> tuple[list[str], dict[str, str]]:
        assert all(it["SenderFault"] for it in response["Failed"])
        failed = {it["Id"]: it["Code"] for it in response["Failed"]}
        return [it["Id"] for it in response["Successful"]], failed

    good = [str(number) for number in range(9)]
    entries = [{"Id": it, "MessageBody": it} for it in good] + [{"Id": "x", "MessageBody": "\0"}]
    sent = queue.call("send_message_batch", Entries=entries)
    assert ids(sent) == (good, {"x": "InvalidMessageContents"})
    messages = queue.receive(9)
    assert bodies(messages) == good

    entries = [{"Id": it["Body"], "ReceiptHandle": it["ReceiptHandle"]} for it in messages]
    entries.append({"Id": "x", "ReceiptHandle": "wrong"})
    shown = [{**it, "VisibilityTimeout": 0} for it in entries[7:]]
    changed = queue.call("change_message_visibility_batch", Entries=shown)
    assert ids(changed) == (good[7:], {"x": "ReceiptHandleIsInvalid"})
    deleted = queue.call("delete_message_batch", Entries=entries[:7] + entries[9:])
    assert ids(deleted) == (good[:7], {"x": "ReceiptHandleIsInvalid"})
    assert queue.counts() == (2, 0, 0)


def test_a_message_returns_after_its_visibility_timeout(sqs: Any) -> None:
    queue = Queue(sqs, VisibilityTimeout=1)
    queue.send("job")
    start = time.monotonic()
    (first,) = queue.receive()
    (second,) = queue.receive(VisibilityTimeout=600)
    assert time.monotonic() - start > 0.99
    assert second["Attributes"]["ApproximateReceiveCount"] == "2"
    # The old receipt handle has no effect any more.
    with fails("MessageNotInflight"):
        queue.hide(first, 0)
    queue.delete(first)
    assert queue.counts() == (0, 1, 0)
    queue.hide(second, 1)
    assert queue.receive()[0]["MessageId"] == first["MessageId"]


def test_a_late_visibility_change_hides_the_message_again(sqs: Any) -> None:
    queue = Queue(sqs, RedrivePolicy=Queue(sqs).as_target(2))
    queue.send("job")
    (first,) = queue.receive(VisibilityTimeout=0)
    wait_until(lambda: queue.counts() == (1, 0, 0), "the timeout")
    queue.hide(first, 0)
    queue.hide(first, 600)
    assert queue.poll() == []
    # All of that was one receive, so the message is not a dead letter yet.
    queue.hide(first, 0)
    (second,) = queue.receive()
    assert second["Attributes"]["ApproximateReceiveCount"] == "2"
    queue.delete(second)
    with fails("InvalidParameterValue", "does not exist"):
        queue.hide(second, 600)


def test_a_delayed_message_does_not_hold_up_later_ones(sqs: Any) -> None:
    queue = Queue(sqs, DelaySeconds=900)
    queue.send("much later")
    start = time.monotonic()
    queue.send("later", DelaySeconds=1)
    queue.send("now", DelaySeconds=0)
    assert sorted(bodies(queue.receive(2))) == ["later", "now"]
    assert time.monotonic() - start > 0.99
    assert queue.counts() == (0, 2, 1)


def test_a_long_poll_waits_for_a_message_through_any_broker(cluster: Tidelog, sqs: Any) -> None:
    queue = Queue(sqs, ReceiveMessageWaitTimeSeconds=20)
    clients = [connect(address) for address in cluster.listeners["sqs"].values()]
    with ThreadPoolExecutor() as pool:
        polls = [pool.submit(it.receive_message, QueueUrl=queue.url) for it in clients]
        start = time.monotonic()
        assert queue.poll(WaitTimeSeconds=1) == []
        assert time.monotonic() - start > 0.99
        assert not any(poll.done() for poll in polls)
        for body in "abc":
            queue.send(body)
        assert sorted(poll.result()["Messages"][0]["Body"] for poll in polls) == list("abc")


def test_the_largest_message_is_delivered(queue: Queue) -> None:
    body = "\n" * 2**20
    queue.send(body)
    assert bodies(queue.receive()) == [body]
    with fails("InvalidParameterValue", "at most 1048576"):
        queue.send(body + "x")


def test_kafka_clients_share_the_records(queue: Queue, rdkafka: Rdkafka) -> None:
    queue.send("from SQS", MessageAttributes={"text": ATTRIBUTES["text"]})
    (record,) = rdkafka.consume(queue.name, 1)
    assert (record.value, record.headers) == (b"from SQS", (("text", "caf\u00e9".encode()),))
    now = int(time.time() * 1000)
    rdkafka.produce(queue.name, [Record(1, now, None, b"\xff\x00", (("origin", b"kafka"),))])
    _, message = queue.receive(2)
    attributes = {name: it["StringValue"] for name, it in message["MessageAttributes"].items()}
    assert message["Body"] == "/wA="
    assert attributes == {"origin": "kafka", "tidelog-encoding": "base64"}


def test_fifo_drops_duplicates(fifo: Queue) -> None:
    first = fifo.send("a", MessageGroupId="1")
    assert fifo.send("a", MessageGroupId="2")["MessageId"] == first["MessageId"]
    second = fifo.send("a", MessageGroupId="1", MessageDeduplicationId="id")
    assert int(first["SequenceNumber"]) < int(second["SequenceNumber"])
    messages = fifo.receive(2)
    assert messages[0]["Attributes"]["MessageDeduplicationId"] == hashlib.sha256(b"a").hexdigest()
    assert messages[1]["Attributes"]["SequenceNumber"] == second["SequenceNumber"]
    for message in messages:
        fifo.delete(message)
    fifo.send("b", MessageGroupId="1", MessageDeduplicationId="id")
    assert fifo.counts() == (0, 0, 0)

    fifo.call("set_queue_attributes", Attributes={"DeduplicationScope": "messageGroup"})
    for group in "121":
        fifo.send("c", MessageGroupId=group)
    assert fifo.counts() == (2, 0, 0)


def test_fifo_blocks_a_group_while_it_has_a_message_in_flight(fifo: Queue) -> None:
    for body in ["a1", "a2", "b1", "a3"]:
        fifo.send(body, MessageGroupId=body[0])
    (head,) = fifo.receive()
    assert head["Body"] == "a1"
    assert bodies(fifo.poll(MaxNumberOfMessages=10)) == ["b1"]
    assert fifo.poll() == []
    fifo.hide(head, 0)
    with fails("InvalidParameterValue", "expired"):
        fifo.delete(head)
    with fails("MessageNotInflight"):
        fifo.hide(head, 600)
    (head,) = fifo.receive()
    assert head["Body"] == "a1"
    fifo.delete(head)
    assert bodies(fifo.poll(MaxNumberOfMessages=10)) == ["a2", "a3"]


def test_fifo_repeats_the_response_to_a_repeated_attempt(fifo: Queue) -> None:
    for body in "ab":
        fifo.send(body, MessageGroupId=body)
    first = fifo.receive(ReceiveRequestAttemptId="1")
    assert fifo.receive(ReceiveRequestAttemptId="1") == first
    assert bodies(fifo.receive(ReceiveRequestAttemptId="2")) == ["b"]


def test_fifo_fills_a_response_from_further_groups(fifo: Queue) -> None:
    for number in "1234":
        for group in "abc":
            fifo.send(group + number, MessageGroupId=group)
    expected = [group + number for group in "abc" for number in "1234"]
    assert bodies(fifo.poll(MaxNumberOfMessages=10, WaitTimeSeconds=20)) == expected[:10]
