"""Clients that stay connected to one broker until an error stops them."""

import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from threading import Thread
from typing import Any

import grpc
from confluent_kafka import OFFSET_BEGINNING, KafkaError, TopicPartition

from .processes import TIMEOUT_S
from .rdkafka import Rdkafka

# librdkafka recovers from the others, such as a closed connection, by itself.
_REFUSALS = (KafkaError._AUTHENTICATION, KafkaError.TOPIC_AUTHORIZATION_FAILED)


class OpenClient(ABC):
    def __init__(self) -> None:
        # How often the broker has delivered or acknowledged records.
        self.successes = 0
        self.error: int | grpc.StatusCode | None = None
        self.stopped_at = 0.0

    @abstractmethod
    def step(self) -> None:
        """Makes progress without blocking."""

    def _stop(self, error: int | grpc.StatusCode) -> None:
        if self.error is None:
            self.stopped_at, self.error = time.monotonic(), error

    def _on_kafka_error(self, error: KafkaError) -> None:
        if error.code() in _REFUSALS:
            self._stop(error.code())


class OpenProducer(OpenClient):
    """Sends one record at a time, with pauses that leave CPU time for the brokers."""

    PAUSE_S = 0.1

    def __init__(self, clients: Rdkafka, topic: str, partition: int) -> None:
        super().__init__()
        self._topic, self._partition = topic, partition
        self._next_send = 0.0
        self._producer = clients.producer(error_cb=self._on_kafka_error)
        self._producer.list_topics(topic, TIMEOUT_S)

    def step(self) -> None:
        self._producer.poll(0)
        if len(self._producer) == 0 and self.error is None and time.monotonic() > self._next_send:
            self._producer.produce(
                self._topic, b"open", partition=self._partition, on_delivery=self._on_delivery
            )

    def close(self) -> None:
        self._producer.purge()
        self._producer.poll(0)
        # The callbacks refer to this object, so the producer would reconnect until a collection.
        del self._producer

    def _on_delivery(self, error: KafkaError | None, _: object) -> None:
        self._next_send = time.monotonic() + self.PAUSE_S
        if error:
            self._on_kafka_error(error)
        else:
            self.successes += 1


class OpenConsumer(OpenClient):
    def __init__(self, clients: Rdkafka, topic: str, partition: int, group: str) -> None:
        super().__init__()
        self.values: list[bytes] = []
        self._consumer = clients.consumer(group, error_cb=self._on_kafka_error)
        self._consumer.list_topics(topic, TIMEOUT_S)
        self._consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING)])

    def step(self) -> None:
        for message in self._consumer.consume(1000, 0):
            if message.error():
                self._on_kafka_error(message.error())
            else:
                self.successes += 1
                self.values.append(message.value())


class OpenStream(OpenClient):
    """Reads a gRPC stream in a thread, which ends with the stream."""

    def __init__(self, responses: Iterator[Any], has_records: Callable[[Any], object]) -> None:
        super().__init__()
        Thread(target=self._read, args=[responses, has_records], daemon=True).start()

    def step(self) -> None:
        pass

    def _read(self, responses: Iterator[Any], has_records: Callable[[Any], object]) -> None:
        try:
            for response in responses:
                self.successes += bool(has_records(response))
            self._stop(grpc.StatusCode.OK)
        except grpc.RpcError as error:
            self._stop(error.code())
