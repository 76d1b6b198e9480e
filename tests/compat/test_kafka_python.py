"""kafka-python, which shares no code with the other clients and frames snappy as Java does."""

from contextlib import closing

import pytest
from harness.clusters import Cluster
from harness.processes import TIMEOUT_S, wait_until
from harness.rdkafka import Rdkafka, unique
from harness.records import CODECS, Record, numbered, varied
from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer, TopicPartition
from kafka.admin import NewTopic
from kafka.errors import TopicAlreadyExistsError


def poll(consumer: KafkaConsumer, count: int) -> list[Record]:
    records: list[Record] = []

    def has_all() -> bool:
        for batch in consumer.poll(1000, max_records=count - len(records)).values():
            records.extend(
                Record(m.offset, m.timestamp, m.key, m.value, tuple(m.headers)) for m in batch
            )
        return len(records) == count

    wait_until(has_all, f"{count} records")
    return records


@pytest.mark.parametrize("codec", CODECS)
def test_records_come_back_unchanged(cluster: Cluster, topic: str, codec: str) -> None:
    records = varied()
    compression = None if codec == "none" else codec
    producer = KafkaProducer(bootstrap_servers=cluster.bootstrap, compression_type=compression)
    with closing(producer):
        sent = [
            producer.send(topic, r.value, r.key, list(r.headers), timestamp_ms=r.timestamp)
            for r in records
        ]
        assert [future.get(TIMEOUT_S).offset for future in sent] == [r.offset for r in records]
    consumer = KafkaConsumer(bootstrap_servers=cluster.bootstrap, auto_offset_reset="earliest")
    with closing(consumer):
        consumer.assign([TopicPartition(topic, 0)])
        assert poll(consumer, len(records)) == records


def test_a_group_resumes_where_it_stopped(rdkafka: Rdkafka, topic: str, group: str) -> None:
    rdkafka.produce(topic, numbered(6))
    for start in (0, 3):
        consumer = KafkaConsumer(
            topic,
            bootstrap_servers=rdkafka.bootstrap,
            group_id=group,
            auto_offset_reset="earliest",
            enable_auto_commit=False,
        )
        with closing(consumer):
            assert poll(consumer, 3) == numbered(3, start)
            consumer.commit()


def test_a_topic_is_created_once_and_deleted(rdkafka: Rdkafka) -> None:
    topic = unique("topic")
    with closing(KafkaAdminClient(bootstrap_servers=rdkafka.bootstrap)) as admin:
        admin.create_topics([NewTopic(topic, 2, 3)])
        rdkafka.wait_for_topic(topic, partitions=2)
        with pytest.raises(TopicAlreadyExistsError):
            admin.create_topics([NewTopic(topic, 2, 3)])
        admin.delete_topics([topic])
        wait_until(lambda: topic not in admin.list_topics(), "the topic to disappear")
