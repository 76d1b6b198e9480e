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
