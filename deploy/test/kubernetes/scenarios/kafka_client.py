"""Produces and consumes with confluent-kafka. Runs as a script: kafka_client.py TOPIC GROUP CONFIG.

For each line of standard input, it prints its counters as JSON. The lines "pause" and "resume" also
control the producer. At the end of the input, it stops producing, reads the whole topic again, and
prints the counters with the result of that audit.
"""

import json
import os
import sys
import threading
import time
from collections import Counter
from typing import Any

import confluent_kafka as kafka  # type: ignore[import-not-found]

RECORDS_PER_TICK = 10
TICK_SECONDS = 0.1
DRAIN_SECONDS = 300
# librdkafka reports these while it reconnects. They fail no call of the application.
RECONNECTING = ("_TRANSPORT", "_ALL_BROKERS_DOWN", "_RESOLVE", "_TIMED_OUT")

# The value at each partition and offset.
Records = dict[tuple[int, int], bytes]


class Client:
    def __init__(self, topic: str, group: str, config: dict[str, Any]) -> None:
        self._topic = topic
        self._config = config | {"error_cb": self._on_error}
        self._consumer_config = self._config | {"group.id": group, "auto.offset.reset": "earliest"}
        self._acked: list[tuple[tuple[int, int], bytes]] = []
        self._consumed: Records = {}
        self._errors: list[str] = []
        self._sent = 0
        self.paused = False
        self.stopping = threading.Event()

    def counters(self) -> dict[str, Any]:
        return {
            "sent": self._sent,
            "acked": len(self._acked),
            "consumed": len(self._consumed),
            "errors": self._errors,
        }

    def run(self) -> None:
        producer = kafka.Producer(self._config | {"enable.idempotence": True, "acks": "all"})
        consumer = kafka.Consumer(self._consumer_config)
        consumer.subscribe([self._topic])
        while not self.stopping.wait(TICK_SECONDS):
            for _ in range(0 if self.paused else RECORDS_PER_TICK):
                self._sent += 1
                value = f"record-{os.getpid()}-{self._sent:08}"
                producer.produce(self._topic, value, value, on_delivery=self._on_delivery)
            producer.poll(0)
            self._read(consumer, self._consumed, 0)
        if unacked := producer.flush(DRAIN_SECONDS):
            self._errors.append(f"{unacked} records were never acked")
        self._drain(consumer, self._consumed)
        if unseen := self._missing(self._consumed):
            self._errors.append(f"the consumer group did not receive {unseen} acked records")

    def audit(self) -> dict[str, Any]:
        consumer = kafka.Consumer(self._consumer_config | {"enable.auto.commit": False})
        partitions = {partition for (partition, _), _ in self._acked}
        consumer.assign(
            [kafka.TopicPartition(self._topic, p, kafka.OFFSET_BEGINNING) for p in partitions]
        )
        stored: Records = {}
        self._drain(consumer, stored)
        duplicates = sum(count - 1 for count in Counter(stored.values()).values())
        return self.counters() | {"lost": self._missing(stored), "duplicates": duplicates}

    def _missing(self, records: Records) -> int:
        return sum(records.get(position) != value for position, value in self._acked)

    def _drain(self, consumer: Any, records: Records) -> None:
        deadline = time.monotonic() + DRAIN_SECONDS
        while self._missing(records) and time.monotonic() < deadline:
            self._read(consumer, records, 0.5)
        consumer.close()

    def _read(self, consumer: Any, records: Records, timeout: float) -> None:
        for message in consumer.consume(10_000, timeout):
            if message.error():
                self._errors.append(f"consume: {message.error()}")
            else:
                records[message.partition(), message.offset()] = message.value()

    def _on_delivery(self, error: Any, message: Any) -> None:
        if error:
            self._errors.append(f"produce: {error}")
        else:
            self._acked.append(((message.partition(), message.offset()), message.value()))

    def _on_error(self, error: Any) -> None:
        if error.fatal() or error.name() not in RECONNECTING:
            self._errors.append(str(error))


def main() -> None:
    client = Client(sys.argv[1], sys.argv[2], json.loads(sys.argv[3]))

    def answer() -> None:
        for line in sys.stdin:
            client.paused = {"pause": True, "resume": False}.get(line.strip(), client.paused)
            print(json.dumps(client.counters()), flush=True)
        client.stopping.set()

    threading.Thread(target=answer, daemon=True).start()
    client.run()
    print(json.dumps(client.audit()))


if __name__ == "__main__":
    main()
