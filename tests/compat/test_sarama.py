"""Sarama, the Go client. The scenarios are in go/scenarios.go, and test_bank.py runs its teller."""

import re
from pathlib import Path

import pytest
from harness.installed import Installed
from harness.processes import run
from harness.rdkafka import Rdkafka

pytestmark = pytest.mark.slow

SOURCE = Path(__file__).parent / "go/scenarios.go"
SCENARIOS = re.findall(r'^\t"([\w-]+)": ', SOURCE.read_text(), re.MULTILINE)
assert SCENARIOS


# Sarama chooses its API versions from the Kafka version in its configuration.
@pytest.mark.parametrize("version", ["2.1.0", "default", "newest"])
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_sarama(
    installed: Installed, rdkafka: Rdkafka, group: str, scenario: str, version: str
) -> None:
    topic = rdkafka.create_topic(partitions=2)
    run([*installed.sarama(), scenario, rdkafka.bootstrap, version, topic, group])
