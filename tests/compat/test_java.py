"""Kafka's Java client, in two major versions. The scenarios are in java/Scenarios.java."""

import re
from collections.abc import Callable
from pathlib import Path

import pytest
from harness.installed import Installed
from harness.processes import run
from harness.rdkafka import Rdkafka

pytestmark = pytest.mark.jvm

SOURCE = (Path(__file__).parent / "java/Scenarios.java").read_text()
SCENARIOS = re.findall(r"public void (\w+)\(\)", SOURCE)
assert SCENARIOS


@pytest.fixture(params=["kafka4", "kafka3"])
def run_scenario(
    request: pytest.FixtureRequest, installed: Installed, rdkafka: Rdkafka, group: str
) -> Callable[[str], object]:
    java = installed.java(request.param, "clients")
    topic = rdkafka.create_topic(partitions=2)
    return lambda scenario: run([*java, "Scenarios", scenario, rdkafka.bootstrap, topic, group])


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_java(run_scenario: Callable[[str], object], scenario: str) -> None:
    run_scenario(scenario)


@pytest.mark.tidelog_only
def test_a_transactional_producer_fails_with_a_clear_error(
    run_scenario: Callable[[str], object],
) -> None:
    run_scenario("transactionsAreUnsupported")
