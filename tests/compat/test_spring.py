"""A Spring Cloud Stream application. Its code and configuration are in spring/."""

from dataclasses import replace
from pathlib import Path

import pytest
from harness.installed import Installed
from harness.processes import TIMEOUT_S, Process
from harness.rdkafka import Rdkafka
from harness.records import numbered

pytestmark = pytest.mark.jvm


def test_a_poison_message_is_tried_three_times_and_dead_lettered(
    installed: Installed, rdkafka: Rdkafka, tmp_path: Path
) -> None:
    command = [
        *installed.java("spring", "spring"),
        "inventory.Inventory",
        f"--spring.cloud.stream.kafka.binder.brokers={rdkafka.bootstrap}",
    ]
    values = [b"first", b"poison", b"last"]
    orders = [replace(order, value=value) for order, value in zip(numbered(3), values, strict=True)]
    with Process(command, tmp_path / "inventory") as service:
        service.wait_until(
            lambda: {"orders", "error.orders.inventory"} <= rdkafka.topics().keys(),
            "the binder to create its topics",
            2 * TIMEOUT_S,
        )
        rdkafka.produce("orders", orders)
        service.wait_until(lambda: rdkafka.committed("inventory", "orders") == {0: 3}, "commits")
        attempts = [line.split()[1] for line in service.lines() if line.startswith("attempt ")]
    assert attempts == ["first", "poison", "poison", "poison", "last"]

    (dead_letter,) = rdkafka.consume("error.orders.inventory", 1)
    assert (dead_letter.key, dead_letter.value) == (orders[1].key, b"poison")
    assert dict(dead_letter.headers)["x-original-topic"] == b"orders"
