"""KafkaJS, which uses old API versions. The scenarios are in node/scenarios.js."""

import re
from pathlib import Path

import pytest
from harness.installed import Installed
from harness.processes import run
from harness.rdkafka import Rdkafka

SCRIPT = Path(__file__).parent / "node/scenarios.js"
SCENARIOS = re.findall(r"^  async (\w+)\(", SCRIPT.read_text(), re.MULTILINE)
assert SCENARIOS


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_kafkajs(installed: Installed, rdkafka: Rdkafka, group: str, scenario: str) -> None:
    topic = rdkafka.create_topic(partitions=2)
    run([*installed.node(), SCRIPT, scenario, rdkafka.bootstrap, topic, group])
