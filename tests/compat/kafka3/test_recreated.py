"""Idempotent producers keep running while their topic is deleted and created again."""

import asyncio
from contextlib import closing
from pathlib import Path

import aiokafka
import kafka
import pytest
from harness.processes import TIMEOUT_S, Process
from harness.rdkafka import result
from harness.transactions import read_all
from mirror.sites import Site

# Enough for several batches in flight.
BURST = [str(number) for number in range(300)]


def values(rdkafka, topic):
    return [message.value().decode() for message in read_all(rdkafka, topic)]


def recreate(rdkafka, topic):
    result(rdkafka.admin.delete_topics([topic]))
    rdkafka.create_topic(name=topic)


def test_aiokafka(rdkafka, topic):
    async def main():
        config = {"enable_idempotence": True, "max_batch_size": 200}
        async with aiokafka.AIOKafkaProducer(
            bootstrap_servers=rdkafka.bootstrap, **config
        ) as client:
            await client.send_and_wait(topic, b"before")
            recreate(rdkafka, topic)
            await asyncio.gather(*[await client.send(topic, it.encode()) for it in BURST])

    asyncio.run(asyncio.wait_for(main(), TIMEOUT_S))
    assert values(rdkafka, topic) == BURST


def test_kafka_python(rdkafka, topic):
    config = {"enable_idempotence": True, "batch_size": 200}
    with closing(kafka.KafkaProducer(bootstrap_servers=rdkafka.bootstrap, **config)) as producer:
        producer.send(topic, b"before").get(TIMEOUT_S)
        recreate(rdkafka, topic)
        for sent in [producer.send(topic, it.encode()) for it in BURST]:
            sent.get(TIMEOUT_S)
    assert values(rdkafka, topic) == BURST


@pytest.mark.parametrize("transactional", [False, True])
def test_librdkafka(rdkafka, topic, group, transactional):
    config = {"transactional_id": group} if transactional else {"enable_idempotence": True}
    producer = rdkafka.producer(batch_num_messages=10, **config)

    def send(texts):
        if transactional:
            producer.begin_transaction()
        for text in texts:
            producer.produce(topic, text)
        assert producer.flush(TIMEOUT_S) == 0
        if transactional:
            producer.commit_transaction(TIMEOUT_S)

    if transactional:
        producer.init_transactions(TIMEOUT_S)
    send(["before"])
    recreate(rdkafka, topic)
    send(BURST)
    assert values(rdkafka, topic) == BURST


def test_kafkajs(installed, rdkafka, topic, tmp_path):
    script = Path(__file__).with_name("recreated.js")
    with Process(
        [*installed.node(), script, rdkafka.bootstrap, topic], tmp_path / "js"
    ) as producer:
        producer.send("before")
        producer.wait_for_line("before at 0")
        recreate(rdkafka, topic)
        for offset, text in enumerate(BURST[:3]):
            producer.send(text)
            producer.wait_for_line(f"{text} at {offset}")
    assert values(rdkafka, topic) == BURST[:3]


@pytest.mark.tidelog_only
@pytest.mark.parametrize("reconnects", [False, True])
def test_concurrent_kafkajs_sends_to_two_topics(pytestconfig, installed, tmp_path, reconnects):
    """With one broker, both topics share each request."""
    script = Path(__file__).with_name("concurrent.js")
    with Site(tmp_path, pytestconfig.getoption("binary"), size=1) as site:
        topics = [site.rdkafka.create_topic() for _ in range(2)]
        with Process(
            [*installed.node(), script, site.bootstrap, *topics], tmp_path / "js"
        ) as producer:
            for line in ["before", *["reconnect"] * reconnects, "a b c"]:
                if line == "a b c":
                    recreate(site.rdkafka, topics[0])
                producer.send(line)
                producer.wait_for_line(f"done: {line}")
        found = [sorted(values(site.rdkafka, topic)) for topic in topics]
    assert found == [["a", "b", "c"], ["a", "b", "before", "c"]]
