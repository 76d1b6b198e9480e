"""The scripts of Kafka's `bin` folder, which Maven Central ships only as classes."""

import shlex
from pathlib import Path

from .installed import Installed

TOOLS = {
    "kafka-acls": "AclCommand",
    "kafka-broker-api-versions": "BrokerApiVersionsCommand",
    "kafka-configs": "ConfigCommand",
    "kafka-console-consumer": "consumer.ConsoleConsumer",
    "kafka-console-producer": "ConsoleProducer",
    "kafka-consumer-groups": "consumer.group.ConsumerGroupCommand",
    "kafka-delete-records": "DeleteRecordsCommand",
    "kafka-get-offsets": "GetOffsetShell",
    "kafka-leader-election": "LeaderElectionCommand",
    "kafka-log-dirs": "LogDirsCommand",
    "kafka-metadata-quorum": "MetadataQuorumCommand",
    "kafka-reassign-partitions": "reassign.ReassignPartitionsCommand",
    "kafka-topics": "TopicCommand",
}


def write_scripts(installed: Installed, folder: Path) -> Path:
    """Writes a script for each tool, under its name in Kafka's distribution."""
    commands = {
        name: [*installed.java("kafka4"), f"org.apache.kafka.tools.{main}"]
        for name, main in TOOLS.items()
    }
    commands["connect-distributed"] = [
        *installed.java("connect", log_level="info"),
        "org.apache.kafka.connect.cli.ConnectDistributed",
    ]
    commands["connect-mirror-maker"] = [
        *installed.java("connect", log_level="info"),
        "org.apache.kafka.connect.mirror.MirrorMaker",
    ]
    for name, command in commands.items():
        script = folder / f"{name}.sh"
        script.write_text(f'#!/bin/sh\nexec {shlex.join(map(str, command))} "$@"\n')
        script.chmod(0o755)
    return folder


def mirror_maker_config(source: str, target: str, topics: str, groups: str) -> str:
    """Keeps the names, translates offsets exactly, and writes nothing to the source."""
    return f"""\
clusters = source, target
source.bootstrap.servers = {source}
target.bootstrap.servers = {target}
source->target.enabled = true
source->target.topics = {topics}
source->target.groups = {groups}
replication.policy.class = org.apache.kafka.connect.mirror.IdentityReplicationPolicy
replication.factor = 3
sync.group.offsets.enabled = true
sync.group.offsets.interval.seconds = 5
emit.checkpoints.interval.seconds = 5
offset.lag.max = 0
offset-syncs.topic.location = target
emit.heartbeats.enabled = false
source.consumer.isolation.level = read_committed
sync.topic.acls.enabled = false
"""
