"""Sets every topic config in its ordinary spellings, and compares what the brokers report."""

from contextlib import closing

import pytest
from harness.processes import wait_until

from .exceptions import assert_documented

pytestmark = [pytest.mark.jvm, pytest.mark.tidelog_only]

TOPIC = 2
BOOLEAN, INT, LONG, DOUBLE = 1, 3, 5, 6
NUMBERS = ["-2", "-1", "0", "1", "9", " 100 ", "+1048576", "01048576", "2147483647", "1.5", "1k"]
BY_TYPE = {
    BOOLEAN: ["true", "false", "TRUE", " False ", "1", ""],
    INT: [*NUMBERS, "2147483648", ""],
    LONG: [*NUMBERS, "9223372036854775807", "9223372036854775808", ""],
    DOUBLE: ["0", "1", "0.0", "1.0", "0.10", ".5", "0.01", "0.33333", "0.0001", "1e-5", "2", "-1"],
}
REPLICAS = ["", "*", "0:1", "0:1,1:2", "1:2, 0:1", "all"]
BY_NAME = {
    "cleanup.policy": [
        *("delete", "compact", "compact,delete", "delete,compact", "delete, compact"),
        *("", "Delete", "[compact,delete]", "none"),
    ],
    "compression.type": [
        "producer",
        "uncompressed",
        "gzip",
        "snappy",
        "lz4",
        "zstd",
        "none",
        "GZIP",
    ],
    "follower.replication.throttled.replicas": REPLICAS,
    "leader.replication.throttled.replicas": REPLICAS,
    "message.format.version": ["3.0", "3.0-IV1", "2.8", "0.10.2", "new"],
    "message.timestamp.type": ["CreateTime", "LogAppendTime", " CreateTime ", "createtime"],
}


def report(peer, prefix, settings):
    """Creates a topic for each dict of configs. Returns its configs, or {} if it was refused."""
    topics = [
        {
            "Name": f"{prefix}-{number}",
            "NumPartitions": 1,
            "ReplicationFactor": 1,
            "Configs": [{"Name": name, "Value": text} for name, text in configs.items()],
        }
        for number, configs in enumerate(settings)
    ]
    with closing(peer.connect()) as connection:
        created = connection.call("CreateTopics", 7, {"Topics": topics})["Topics"]
        names = [topic["Name"] for topic in created if not topic["ErrorCode"]]
        request = {"Resources": [{"ResourceType": TOPIC, "ResourceName": it} for it in names]}

        def describe():
            results = connection.call("DescribeConfigs", 4, request)["Results"]
            return all(result["Configs"] for result in results) and results

        found = {it["ResourceName"]: it["Configs"] for it in wait_until(describe, "the topics")}
    return [{it["Name"]: it for it in found.get(topic["Name"], [])} for topic in topics]


def test_every_difference_is_in_the_manual(peers):
    differences = {}

    def compare(key, name, field, reports):
        """Asks only the releases of Kafka that have the config."""
        ours, *theirs = (
            found.get(name, {}).get(field)
            for found, known in zip(reports, defaults, strict=True)
            if name in known or known is defaults[0]
        )
        if ours not in theirs:
            verdict = "refused" if ours is None else "value" if any(theirs) else "accepted"
            differences[key.replace("VERDICT", verdict)] = f"{ours!r} != {theirs}"

    defaults = [report(peer, "defaults", [{}])[0] for peer in peers]
    cases = []
    for name, config in {**defaults[1], **defaults[2]}.items():
        compare(f"type of {name}", name, "ConfigType", defaults)
        compare(f"default of {name}", name, "Value", defaults)
        cases += [(name, text) for text in BY_NAME.get(name) or BY_TYPE[config["ConfigType"]]]
    settings = [{name: text} for name, text in cases]
    reported = [report(peer, "spelling", settings) for peer in peers]
    for (name, text), *reports in zip(cases, *reported, strict=True):
        compare(f"VERDICT {name}={text.strip()}", name, "Value", reports)
    assert_documented("Values of topic configs", differences)
