"""Concurrent changes to one queue all take effect, through any broker."""

from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource
from harness.processes import wait_until
from harness.rdkafka import result
from sqs.clients import Queue, connect

pytestmark = pytest.mark.tidelog_only

ROUNDS = 8


def at_once(*calls):
    with ThreadPoolExecutor(len(calls)) as pool:
        for future in [pool.submit(call) for call in calls]:
            future.result()


def settings(operator, queue):
    return {row["name"]: row["value"] for row in operator.cli.query("queue", "config", queue)}


def test_tags_and_attributes_from_all_brokers_are_kept(cluster, name):
    queues = [Queue(connect(address), name) for address in cluster.listeners["sqs"].values()]
    tags = {f"tag-{number}": "x" for number in range(24)}
    calls = [
        partial(queues[number % len(queues)].call, "tag_queue", Tags={tag: "x"})
        for number, tag in enumerate(tags)
    ]
    attributes = {"VisibilityTimeout": "77", "DelaySeconds": "7", "MessageRetentionPeriod": "777"}
    for queue, (key, value) in zip(queues, attributes.items(), strict=True):
        calls.append(partial(queue.call, "set_queue_attributes", Attributes={key: value}))
    at_once(*calls)
    assert queues[0].call("list_queue_tags")["Tags"] == tags
    assert attributes.items() <= queues[0].attributes().items()


def test_the_parts_of_a_dead_letter_target_change_independently(operator, name):
    operator.run("queue", "create", name, "--no-dead-letter-queue")
    operator.run("queue", "config", name, "--set", "dead_letter_exchange=first", "-y")
    for number in range(ROUNDS):
        wanted = {
            "dead_letter_exchange": f"exchange-{number}",
            "dead_letter_routing_key": f"key-{number}",
            "delivery_limit": str(10 + number),
        }
        change = partial(operator.run, "queue", "config", name, "-y", "--set")
        at_once(*(partial(change, f"{key}={value}") for key, value in wanted.items()))
        assert wanted.items() <= settings(operator, name).items()


def test_the_configs_of_a_share_group_change_independently(rdkafka, name):
    def change(key, value):
        entry = ConfigEntry(key, value, incremental_operation=AlterConfigOpType.SET)
        resource = ConfigResource("group", name, incremental_configs=[entry])
        result(admins[key].incremental_alter_configs([resource]))

    def stored():
        configs = result(rdkafka.admin.describe_configs([ConfigResource("group", name)]))
        return {key: entry.value for key, entry in configs.items()}

    keys = ["share.record.lock.duration.ms", "share.delivery.count.limit"]
    # A connection serves one request at a time.
    admins = {key: AdminClient({"bootstrap.servers": rdkafka.bootstrap}) for key in keys}
    for number in range(ROUNDS):
        wanted = dict.fromkeys(keys, str(2_000 + number))
        at_once(*(partial(change, *pair) for pair in wanted.items()))
        wait_until(lambda wanted=wanted: wanted.items() <= stored().items(), "both configs")
