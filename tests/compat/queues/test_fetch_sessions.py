"""A Kafka consumer with a fetch session reads the topic of a queue."""

from contextlib import closing

import pytest
from harness.processes import wait_until
from harness.rdkafka import COMPACT
from kafka import KafkaConsumer, TopicPartition

pytestmark = pytest.mark.tidelog_only


def test_a_session_continues_after_compaction_and_a_restore(operator, rdkafka, tmp_path):
    topic = rdkafka.create_topic(config=COMPACT | {"queue.protection": "false"})
    operator.run("queue", "create", topic)
    consumer = KafkaConsumer(bootstrap_servers=rdkafka.bootstrap, fetch_max_wait_ms=50)

    def read_until(last):
        operator.run("queue", "send", topic, last, "-k", last)
        values = []
        offsets = []

        def has_last():
            for batch in consumer.poll(100).values():
                values.extend(record.value.decode() for record in batch)
                offsets.extend(record.offset for record in batch)
            return last in values

        wait_until(has_last, f"the record {last}")
        wait_until(has_session, "an incremental fetch")
        assert offsets == sorted(set(offsets))
        # Compaction may not have reached the last copies of a value.
        return list(dict.fromkeys(values))

    def has_session():
        assert not consumer.poll(100)
        return any(
            it.next_metadata.epoch > 1 for it in consumer._fetcher._session_handlers.values()
        )

    def is_compacted():
        operator.run("queue", "send", topic, "new", "-k", "old")
        return operator.log_start(topic) > 0

    with closing(consumer):
        consumer.assign([TopicPartition(topic, 0)])
        consumer.seek_to_beginning()
        assert read_until("old") == ["old"]
        assert operator.take(topic, 1) == ["old"]

        wait_until(is_compacted, "compaction")
        consumer.seek_to_beginning()
        assert read_until("compacted") == ["new", "compacted"]

        operator.restore(topic, tmp_path)
        consumer.seek_to_beginning()
        assert read_until("restored") == ["new", "compacted", "restored"]
