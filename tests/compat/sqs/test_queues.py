"""Managing queues, dead letters and message move tasks."""

import json
from typing import Any

import pytest
from harness.clusters import Tidelog
from harness.processes import wait_until
from harness.rdkafka import Rdkafka, unique
from harness.records import numbered

from .clients import Queue, bodies, fails

pytestmark = pytest.mark.tidelog_only


def wait_for_task(source: Queue, status: str) -> dict[str, Any]:
    def newest() -> dict[str, Any] | None:
        (task,) = source.sqs.list_message_move_tasks(SourceArn=source.arn)["Results"]
        return task if task["Status"] == status else None

    return wait_until(newest, f"a task that is {status}")


def test_queues_are_created_listed_and_deleted(sqs: Any) -> None:
    prefix = unique("queue")
    first, second = (Queue(sqs, f"{prefix}-{it}", VisibilityTimeout=5) for it in "ab")
    assert first.url == f"{sqs.meta.endpoint_url}/000000000000/{first.name}"
    assert sqs.get_queue_url(QueueName=first.name)["QueueUrl"] == first.url
    assert Queue(sqs, first.name).url == Queue(sqs, first.name, VisibilityTimeout=5).url
    with fails("QueueNameExists", "VisibilityTimeout"):
        Queue(sqs, first.name, VisibilityTimeout=6)
    pages = sqs.get_paginator("list_queues").paginate(
        QueueNamePrefix=prefix, PaginationConfig={"PageSize": 1}
    )
    assert [page["QueueUrls"] for page in pages] == [[first.url], [second.url]]

    first.send("old")
    (old,) = first.receive()
    first.call("delete_queue")
    assert sqs.list_queues(QueueNamePrefix=prefix)["QueueUrls"] == [second.url]
    with fails("QueueDoesNotExist"):
        first.send("lost")
    with fails("AWS.SimpleQueueService.NonExistentQueue"):
        sqs.get_queue_url(QueueName=first.name)
    again = Queue(sqs, first.name)
    assert again.counts() == (0, 0, 0)
    with fails("ReceiptHandleIsInvalid"):
        again.delete(old)


def test_attributes_and_tags_are_stored(sqs: Any) -> None:
    queue = Queue(sqs)
    defaults = {"VisibilityTimeout": "30", "MessageRetentionPeriod": "345600", "DelaySeconds": "0"}
    assert queue.attributes().items() >= {**defaults, "QueueArn": queue.arn}.items()
    changed = {"MessageRetentionPeriod": "60", "MaximumMessageSize": "1024"}
    queue.call("set_queue_attributes", Attributes=changed)
    assert queue.call("get_queue_attributes", AttributeNames=list(changed))["Attributes"] == changed
    with fails("InvalidParameterValue", "at most 1024"):
        queue.send("x" * 1025)

    url = sqs.create_queue(QueueName=unique("queue"), tags={"a": "1", "b": "2"})["QueueUrl"]
    sqs.tag_queue(QueueUrl=url, Tags={"b": "3", "c": ""})
    sqs.untag_queue(QueueUrl=url, TagKeys=["a", "missing"])
    assert sqs.list_queue_tags(QueueUrl=url)["Tags"] == {"b": "3", "c": ""}


def test_harmless_policies_and_encryption_attributes_are_stored(sqs: Any) -> None:
    policy = {"Statement": {"Effect": "Allow", "Principal": "*", "Action": "sqs:SendMessage"}}
    given = {
        "Policy": json.dumps(policy, indent=2),
        "RedriveAllowPolicy": '{"redrivePermission":"allowAll"}',
        "KmsDataKeyReusePeriodSeconds": "300",
        "SqsManagedSseEnabled": "false",
    }
    queue = Queue(sqs, KmsMasterKeyId="", **given)
    assert Queue(sqs, queue.name, **given).url == queue.url
    read = queue.call("get_queue_attributes", AttributeNames=[*given, "KmsMasterKeyId"])
    assert json.loads(read["Attributes"]["Policy"]) == policy
    assert read["Attributes"] | {"Policy": given["Policy"]} == given
    queue.call("set_queue_attributes", Attributes={"Policy": ""})
    assert "Policy" not in queue.attributes()


def test_purge_spares_only_messages_in_flight(queue: Queue) -> None:
    for delay in (0, 0, 900):
        queue.send("old", DelaySeconds=delay)
    queue.receive()
    queue.call("purge_queue")
    assert queue.counts() == (0, 1, 0)
    queue.send("new")
    assert bodies(queue.receive()) == ["new"]


def test_a_queue_on_an_existing_topic_starts_empty(sqs: Any, rdkafka: Rdkafka) -> None:
    topic = rdkafka.create_topic(partitions=2)
    rdkafka.produce(topic, numbered(1))
    queue = Queue(sqs, topic)
    assert queue.counts() == (0, 0, 0)
    rdkafka.produce(topic, numbered(1, start=1), partition=1)
    (message,) = queue.receive()
    assert message["Attributes"]["MessageGroupId"] == "key-1"
    queue.call("delete_queue")
    assert topic in rdkafka.topics()


def test_a_dead_letter_is_moved_back_to_its_queue(sqs: Any) -> None:
    dead = Queue(sqs)
    source = Queue(sqs, RedrivePolicy=dead.as_target(2))
    assert json.loads(source.attributes()["RedrivePolicy"]) == json.loads(dead.as_target(2))
    assert dead.call("list_dead_letter_source_queues")["queueUrls"] == [source.url]
    attributes = {"tries": {"DataType": "Number", "StringValue": "2"}}
    sent = source.send("poison", MessageAttributes=attributes)
    source.hide(source.receive()[0], 0)
    source.receive(VisibilityTimeout=0)

    (letter,) = dead.receive()
    assert (letter["MessageId"], letter["MessageAttributes"]) == (sent["MessageId"], attributes)
    assert letter["Attributes"]["DeadLetterQueueSourceArn"] == source.arn
    dead.hide(letter, 0)
    wait_until(lambda: source.counts() == (0, 0, 0), "an empty source")
    sqs.start_message_move_task(SourceArn=dead.arn)
    assert wait_for_task(dead, "COMPLETED")["ApproximateNumberOfMessagesMoved"] == 1
    (message,) = source.receive()
    assert (message["Body"], message["MessageAttributes"]) == ("poison", attributes)
    assert message["MessageId"] == sent["MessageId"]
    assert dead.counts() == (0, 0, 0)

    source.call("set_queue_attributes", Attributes={"RedrivePolicy": ""})
    assert dead.call("list_dead_letter_source_queues").get("queueUrls", []) == []


def test_a_fifo_group_continues_after_a_dead_letter(sqs: Any, fifo: Queue) -> None:
    source = Queue(sqs, FifoQueue="true", RedrivePolicy=fifo.as_target(1))
    for body in ["poison", "next"]:
        source.send(body, MessageGroupId="group", MessageDeduplicationId=body)
    source.hide(source.receive()[0], 0)
    (message,) = source.receive()
    assert message["Body"] == "next"
    source.delete(message)
    wait_until(lambda: fifo.counts() == (1, 0, 0), "the dead letter")
    # The message returns although its deduplication id is still in the window.
    sqs.start_message_move_task(SourceArn=fifo.arn)
    assert bodies(source.receive()) == ["poison"]


def test_a_move_task_can_be_throttled_and_cancelled(sqs: Any, queue: Queue) -> None:
    target = Queue(sqs)
    for _ in range(6):
        entries = [{"Id": str(number), "MessageBody": "job"} for number in range(10)]
        queue.call("send_message_batch", Entries=entries)
    move = {"SourceArn": queue.arn, "DestinationArn": target.arn}
    handle = sqs.start_message_move_task(**move, MaxNumberOfMessagesPerSecond=1)["TaskHandle"]
    with fails("InvalidParameterValue", "already"):
        sqs.start_message_move_task(**move)
    target.receive()
    assert sqs.cancel_message_move_task(TaskHandle=handle)["ApproximateNumberOfMessagesMoved"] < 60
    assert wait_for_task(queue, "CANCELLED")["ApproximateNumberOfMessagesToMove"] == 60
    with fails("ResourceNotFoundException"):
        sqs.cancel_message_move_task(TaskHandle=handle)
    sqs.start_message_move_task(**move)
    wait_until(lambda: (queue.counts(), target.counts()) == ((0, 0, 0), (59, 1, 0)), "the move")


def test_a_dead_letter_queue_admits_only_the_sources_of_its_policy(
    cluster: Tidelog, sqs: Any, queue: Queue
) -> None:
    allowed = {"redrivePermission": "byQueue", "sourceQueueArns": [queue.arn]}
    dead = Queue(sqs, RedriveAllowPolicy=json.dumps(allowed))
    # Terraform compares the ARN with the one that it has set.
    policy = dead.as_target(3).replace("us-east-1:000000000000", "eu-west-1:123456789012")
    queue.call("set_queue_attributes", Attributes={"RedrivePolicy": policy})
    assert json.loads(queue.attributes()["RedrivePolicy"]) == json.loads(policy)
    with fails("InvalidParameterValue", "RedriveAllowPolicy"):
        Queue(sqs, RedrivePolicy=policy)
    other = Queue(sqs)
    change = ["queue", "config", other.name, "--set", f"dead_letter_queue={dead.name}"]
    assert "RedriveAllowPolicy" in cluster.cli.error(*change)

    denied = json.dumps({"redrivePermission": "denyAll"})
    dead.call("set_queue_attributes", Attributes={"RedriveAllowPolicy": denied})
    queue.call("set_queue_attributes", Attributes={"RedrivePolicy": dead.as_target(4)})
    with fails("InvalidParameterValue", "RedriveAllowPolicy"):
        other.call("set_queue_attributes", Attributes={"RedrivePolicy": policy})
