"""A running group changes between the classic protocol and KIP-848, with confluent-kafka."""

import pytest
from confluent_kafka import ConsumerGroupType
from harness.rdkafka import Member, Rdkafka, poll_until, result, wait_for_shares
from harness.records import numbered

pytestmark = pytest.mark.slow

PARTITIONS = 4


@pytest.mark.parametrize(
    ("assignor", "is_static"),
    [
        ("range", False),
        ("range", True),
        # Kafka refuses this change, because librdkafka's assignor sends user data.
        pytest.param("cooperative-sticky", False, marks=pytest.mark.tidelog_only),
    ],
)
def test_rolling_restarts_change_the_protocol_and_change_it_back(
    rdkafka: Rdkafka, group: str, assignor: str, is_static: bool
) -> None:
    topic = rdkafka.create_topic(partitions=PARTITIONS)
    classic = {"partition_assignment_strategy": assignor, "heartbeat_interval_ms": 100}
    kip_848 = {"group_protocol": "consumer"}
    started: list[Member] = []

    def start(number: int, config: dict[str, object]) -> Member:
        instance = {"group_instance_id": f"instance-{number}"} if is_static else {}
        started.append(Member(rdkafka.consumer(group, **config, **instance), topic))
        return started[-1]

    def read() -> list[tuple[int, int]]:
        return sorted((m.partition(), m.offset()) for member in started for m in member.messages)

    def group_type() -> ConsumerGroupType:
        return result(rdkafka.admin.describe_consumer_groups([group])).type

    def process_a_record_per_partition(offset: int, expected: ConsumerGroupType) -> None:
        poll_until(members, lambda: group_type() == expected, f"the type {expected}")
        poll_until(members, is_stable, "a stable group")
        wait_for_shares(members, 2)
        for partition in range(PARTITIONS):
            rdkafka.produce(topic, numbered(1, start=offset), partition)
        poll_until(members, lambda: len(read()) >= PARTITIONS * (offset + 1), "the new records")
        for member in members:
            member.consumer.commit(asynchronous=False)

    def is_stable() -> bool:
        described = result(rdkafka.admin.describe_consumer_groups([group]))
        shares = [len(member.assignment.topic_partitions) for member in described.members]
        return described.state.name == "STABLE" and shares == [2, 2]

    members = [start(number, classic) for number in range(2)]
    wait_for_shares(members, 2)
    process_a_record_per_partition(0, ConsumerGroupType.CLASSIC)
    restarts = [
        (0, kip_848, ConsumerGroupType.CONSUMER),
        (1, kip_848, ConsumerGroupType.CONSUMER),
        (0, classic, ConsumerGroupType.CONSUMER),
        (1, classic, ConsumerGroupType.CLASSIC),
    ]
    for offset, (number, config, expected) in enumerate(restarts, start=1):
        members[number].consumer.close()
        if not is_static:
            wait_for_shares([members[1 - number]], PARTITIONS)
        members[number] = start(number, config)
        process_a_record_per_partition(offset, expected)
    assert read() == [(partition, n) for partition in range(PARTITIONS) for n in range(5)]
