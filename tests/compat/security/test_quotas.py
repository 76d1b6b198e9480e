"""Kafka clients learn of a byte rate quota through the throttle time, and lose no record."""

from collections.abc import Callable
from dataclasses import replace

import pytest
from confluent_kafka import ThrottleEvent
from harness.logins import Login
from harness.processes import Command, run
from harness.rdkafka import Rdkafka
from harness.records import numbered
from harness.secured import SecuredTidelog

pytestmark = pytest.mark.tidelog_only

BYTES_PER_S = 100_000
RECORDS = [replace(record, value=b"x" * 10_000) for record in numbered(16)]

RdkafkaAs = Callable[[Login], Rdkafka]


@pytest.fixture
def login(cluster: SecuredTidelog, topic: str, group: str) -> Login:
    created = cluster.new_login("PLAIN token")
    cluster.allow(created.principal, topic, group)
    return created


def limit(cluster: SecuredTidelog, login: Login, key: str, value: int = BYTES_PER_S) -> None:
    cluster.security("SetQuotas", quotas=[{"user": login.user, "key": key, "value": value}])


@pytest.mark.slow
def test_a_librdkafka_producer_is_throttled(
    cluster: SecuredTidelog, rdkafka: Rdkafka, rdkafka_as: RdkafkaAs, login: Login, topic: str
) -> None:
    limit(cluster, login, "producer_byte_rate")
    events: list[ThrottleEvent] = []
    rdkafka_as(login).produce(topic, RECORDS, throttle_cb=events.append, batch_size=120_000)
    assert any(event.throttle_time > 0 for event in events)
    assert rdkafka.consume(topic, len(RECORDS)) == RECORDS


@pytest.mark.slow
def test_a_librdkafka_consumer_is_throttled(
    cluster: SecuredTidelog,
    rdkafka: Rdkafka,
    rdkafka_as: RdkafkaAs,
    login: Login,
    topic: str,
    group: str,
) -> None:
    limit(cluster, login, "consumer_byte_rate")
    rdkafka.produce(topic, RECORDS, batch_num_messages=1)
    events: list[ThrottleEvent] = []
    config = {"throttle_cb": events.append, "max_partition_fetch_bytes": 130_000}
    assert rdkafka_as(login).consume(topic, len(RECORDS), group=group, **config) == RECORDS
    assert any(event.throttle_time > 0 for event in events)


@pytest.mark.jvm
def test_java_is_throttled(
    cluster: SecuredTidelog, java: Callable[..., Command], login: Login, topic: str, group: str
) -> None:
    limit(cluster, login, "producer_byte_rate", 50_000)
    limit(cluster, login, "consumer_byte_rate", 50_000)
    run(java("isThrottled", login, topic, group, "max.partition.fetch.bytes=100000"))
