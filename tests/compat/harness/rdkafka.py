"""confluent-kafka (librdkafka): a client under test, and the fixture of the other clients' tests.

Keyword arguments are client configs, with `_` in place of `.`, or callbacks such as `error_cb`.
"""

import time
import uuid
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import Future
from contextlib import closing, contextmanager
from functools import cached_property
from typing import Any

import pytest
from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    KafkaError,
    KafkaException,
    Message,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic, OffsetSpec

from .processes import TIMEOUT_S, wait_until
from .records import Record

# The config of a topic that is compacted soon after each write.
COMPACT = {"cleanup.policy": "compact", "segment.ms": "100", "min.cleanable.dirty.ratio": "0.01"}


def unique(prefix: str) -> str:
    """Returns a topic or group name that no other test on the shared cluster uses."""
    return f"{prefix}-{uuid.uuid4().hex[:8]}"


def result(futures: Mapping[Any, Future[Any]]) -> Any:
    """Returns the result of an admin call that names one resource."""
    (future,) = futures.values()
    return future.result(TIMEOUT_S)


@contextmanager
def raises(*codes: int) -> Iterator[None]:
    """Expects the block to fail with one of these `KafkaError` codes."""
    with pytest.raises(KafkaException) as caught:
        yield
    assert caught.value.args[0].code() in codes, caught.value


def to_record(message: Message) -> Record:
    if message.error():
        raise KafkaException(message.error())
    headers = tuple(message.headers() or ())
    return Record(message.offset(), message.timestamp()[1], message.key(), message.value(), headers)


def list_topics(client: AdminClient | Producer) -> dict[str, Any]:
    """Lists all topics, even if a broker has just been killed.

    librdkafka keeps the request with the broker that it chose first, until the timeout.
    """

    def attempt() -> Any:
        try:
            return client.list_topics(timeout=3)
        except KafkaException as error:
            if error.args[0].code() not in (KafkaError._TIMED_OUT, KafkaError._TRANSPORT):
                raise
            return None

    return wait_until(attempt, "a broker to list the topics").topics


class Rdkafka:
    """Creates clients of one cluster, and closes its consumers at the end of the test."""

    def __init__(self, bootstrap: str, shared_config: Mapping[str, Any] | None = None) -> None:
        self.bootstrap = bootstrap
        self._shared_config = shared_config or {}
        self._consumers: list[Consumer] = []

    @cached_property
    def admin(self) -> AdminClient:
        return AdminClient(self._config())

    def close(self) -> None:
        for consumer in self._consumers:
            consumer.close()

    def producer(self, **config: object) -> Producer:
        return Producer(self._config(**{"message_timeout_ms": int(TIMEOUT_S * 1000), **config}))

    def consumer(self, group: str = "unused", **config: object) -> Consumer:
        defaults = {
            "group_id": group,
            "auto_offset_reset": "earliest",
            "enable_auto_commit": False,
            "check_crcs": True,
            "fetch_wait_max_ms": 100,
        }
        self._consumers.append(Consumer(self._config(**{**defaults, **config})))
        return self._consumers[-1]

    def create_topic(
        self, partitions: int = 1, config: Mapping[str, str] | None = None, name: str | None = None
    ) -> str:
        name = name or unique("topic")
        result(self.admin.create_topics([NewTopic(name, partitions, config=dict(config or {}))]))
        self.wait_for_topic(name, partitions)
        return name

    def wait_for_topic(self, topic: str, partitions: int) -> None:
        """Waits until every broker knows the topic. Metadata spreads asynchronously."""
        for address in self.bootstrap.split(","):
            admin = AdminClient(self._config(bootstrap_servers=address))

            def is_known(admin: AdminClient = admin) -> bool:
                found = list_topics(admin).get(topic)
                return bool(found) and partitions == sum(
                    partition.leader >= 0 for partition in found.partitions.values()
                )

            wait_until(is_known, f"{address} to list {topic}")

    def topics(self) -> dict[str, Any]:
        return list_topics(self.admin)

    def leader(self, topic: str, partition: int = 0) -> int:
        return self.topics()[topic].partitions[partition].leader

    def topic_config(self, topic: str) -> dict[str, Any]:
        return result(self.admin.describe_configs([ConfigResource("topic", topic)]))

    def list_offset(self, topic: str, spec: OffsetSpec, partition: int = 0) -> Any:
        return result(self.admin.list_offsets({TopicPartition(topic, partition): spec}))

    def committed(self, group: str, topic: str) -> dict[int, int]:
        """Returns the group's offset for each partition that has one."""
        # Not with the admin client, which crashes on NOT_COORDINATOR (librdkafka issue 5040).
        with closing(Consumer(self._config(group_id=group))) as consumer:
            numbers = consumer.list_topics(topic, TIMEOUT_S).topics[topic].partitions
            found = _committed(consumer, [TopicPartition(topic, n) for n in numbers])
        return {each.partition: each.offset for each in found if each.offset >= 0}

    def commit(self, group: str, topic: str, offset: int, partition: int = 0) -> None:
        """Commits without joining the group."""
        offsets = [TopicPartition(topic, partition, offset)]
        consumer = self.consumer(group)
        # The first call waits for the coordinator, which a commit does only briefly.
        _committed(consumer, [TopicPartition(topic, partition)])
        consumer.commit(offsets=offsets, asynchronous=False)

    def produce(
        self, topic: str, records: Iterable[Record], partition: int = 0, **config: object
    ) -> list[Message]:
        """Returns the delivery reports, or raises the first error among them."""
        producer = self.producer(**{"enable_idempotence": "acks" not in config, **config})
        reports: list[tuple[KafkaError | None, Message]] = []
        for record in records:
            producer.produce(
                topic,
                record.value,
                record.key,
                partition=partition,
                timestamp=record.timestamp,
                headers=list(record.headers),
                on_delivery=lambda error, message: reports.append((error, message)),
            )
        # Asking for the topic saves up to a second of waiting for the periodic metadata request.
        producer.list_topics(topic, TIMEOUT_S)
        assert producer.flush(2 * TIMEOUT_S) == 0
        for error, _ in reports:
            if error:
                raise KafkaException(error)
        return [message for _, message in reports]

    def consume(
        self,
        topic: str,
        count: int,
        partition: int = 0,
        offset: int = OFFSET_BEGINNING,
        **config: object,
    ) -> list[Record]:
        consumer = self.consumer(**config)
        consumer.list_topics(topic, TIMEOUT_S)
        consumer.assign([TopicPartition(topic, partition, offset)])
        return [to_record(message) for message in poll(consumer, count)]

    def login_error(self) -> str:
        """Waits until a client fails to authenticate, and returns the error's message."""
        errors: list[KafkaError] = []
        consumer = self.consumer(error_cb=errors.append)

        def find() -> str | None:
            consumer.poll(0.01)
            return next((e.str() for e in errors if e.code() == KafkaError._AUTHENTICATION), None)

        return wait_until(find, "an authentication error")

    def _config(self, **config: object) -> dict[str, object]:
        dotted = {
            name if name.endswith("_cb") else name.replace("_", "."): value
            for name, value in config.items()
        }
        return {"bootstrap.servers": self.bootstrap, **self._shared_config, **dotted}


def poll(consumer: Consumer, count: int) -> list[Message]:
    """Returns the next `count` messages, or raises the first error among them."""
    messages: list[Message] = []

    def has_all() -> bool:
        for message in consumer.consume(count - len(messages), 0.05):
            if message.error():
                raise KafkaException(message.error())
            messages.append(message)
        return len(messages) == count

    wait_until(has_all, f"{count} records")
    return messages


class Member:
    """A group member that records what happens to it."""

    def __init__(self, consumer: Consumer, *topics: str) -> None:
        self.consumer = consumer
        self.messages: list[Message] = []
        self.errors: list[KafkaError] = []
        self.revoked: list[int] = []
        consumer.subscribe(list(topics), on_revoke=self._on_revoke, on_lost=self._on_revoke)

    def partitions(self) -> set[tuple[str, int]]:
        return {(held.topic, held.partition) for held in self.consumer.assignment()}

    def poll(self) -> None:
        for message in self.consumer.consume(1000, 0.01):
            if message.error():
                self.errors.append(message.error())
            else:
                self.messages.append(message)

    def _on_revoke(self, _: Consumer, partitions: list[TopicPartition]) -> None:
        self.revoked += [revoked.partition for revoked in partitions]


def poll_until(members: list[Member], condition: Callable[[], object], what: str) -> None:
    """Polls the members in turn. No member may see an error, and no two may share a partition."""

    def step() -> object:
        for member in members:
            member.poll()
            assert not member.errors
            held = [partition for other in members for partition in other.partitions()]
            assert len(held) == len(set(held)), f"a partition has two owners: {held}"
        return condition()

    wait_until(step, what)


def wait_for_shares(members: list[Member], share: int) -> None:
    """Polls until each member holds `share` partitions."""
    poll_until(
        members,
        lambda: all(len(member.partitions()) == share for member in members),
        f"{share} partitions per member",
    )


def _committed(consumer: Consumer, partitions: list[TopicPartition]) -> list[TopicPartition]:
    """Retries NOT_COORDINATOR, which a new cluster returns and librdkafka passes on."""
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        try:
            return consumer.committed(partitions, TIMEOUT_S)
        except KafkaException as error:
            if error.args[0].code() != KafkaError.NOT_COORDINATOR or time.monotonic() > deadline:
                raise
        time.sleep(0.1)
