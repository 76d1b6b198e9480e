"""Reads what transactions have left in a topic."""

from confluent_kafka import (
    OFFSET_BEGINNING,
    IsolationLevel,
    KafkaError,
    KafkaException,
    Message,
    TopicPartition,
)
from confluent_kafka.admin import OffsetSpec

from .processes import wait_until
from .rdkafka import Rdkafka, result


def read_all(rdkafka: Rdkafka, topic: str, isolation: str = "read_committed") -> list[Message]:
    """Reads every partition up to its last stable offset, or its end if reading uncommitted."""
    unfinished = set(rdkafka.topics()[topic].partitions)
    consumer = rdkafka.consumer(isolation_level=isolation, enable_partition_eof=True)
    consumer.assign([TopicPartition(topic, number, OFFSET_BEGINNING) for number in unfinished])
    messages: list[Message] = []

    def is_done() -> bool:
        for message in consumer.consume(100_000, 0.05):
            if not message.error():
                messages.append(message)
            elif message.error().code() == KafkaError._PARTITION_EOF:
                unfinished.discard(message.partition())
            else:
                raise KafkaException(message.error())
        return not unfinished

    wait_until(is_done, f"the end of {topic}")
    consumer.unassign()
    return messages


def values(rdkafka: Rdkafka, topic: str, isolation: str = "read_committed") -> list[str]:
    """The sorted values of `read_all`."""
    return sorted(message.value().decode() for message in read_all(rdkafka, topic, isolation))


def has_open_transaction(rdkafka: Rdkafka, topic: str) -> bool:
    """Whether the last stable offset of any partition is below its high watermark."""

    def end(partition: int, isolation: IsolationLevel) -> int:
        request = {TopicPartition(topic, partition): OffsetSpec.latest()}
        return result(rdkafka.admin.list_offsets(request, isolation_level=isolation)).offset

    return any(
        end(number, IsolationLevel.READ_COMMITTED) < end(number, IsolationLevel.READ_UNCOMMITTED)
        for number in rdkafka.topics()[topic].partitions
    )
