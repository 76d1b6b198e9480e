"""Kafka's Java client, in two major versions. The scenarios are the public methods of `SUITES`."""

import re
from pathlib import Path

import pytest
from harness.installed import Installed
from harness.processes import run
from harness.rdkafka import Rdkafka

pytestmark = pytest.mark.jvm

SUITES = ["Scenarios", "Transactions"]


def scenarios(suite: str) -> list[tuple[str, str]]:
    source = (Path(__file__).parent / f"java/{suite}.java").read_text()
    names = re.findall(r"public void (\w+)\(\)", source)
    assert names
    return [(suite, name) for name in names]


@pytest.mark.parametrize("jars", ["kafka4", "kafka3"])
@pytest.mark.parametrize(("suite", "scenario"), [it for suite in SUITES for it in scenarios(suite)])
def test_java(
    installed: Installed, rdkafka: Rdkafka, group: str, jars: str, suite: str, scenario: str
) -> None:
    java = installed.java(jars, "clients")
    run([*java, suite, scenario, rdkafka.bootstrap, rdkafka.create_topic(partitions=2), group])
