"""A worker of test_bank.py with librdkafka: `teller.py BOOTSTRAP TRANSFERS LEDGER GROUP ID`."""

import random
import sys
from collections.abc import Callable

from confluent_kafka import Consumer, KafkaException, Message, Producer, TopicPartition


def retry(call: Callable[[], object]) -> None:
    """Repeats a call for as long as librdkafka says that it is retriable."""
    while True:
        try:
            call()
            return
        except KafkaException as error:
            if not error.args[0].retriable():
                raise


def book(producer: Producer, consumer: Consumer, ledger: str, transfer: Message) -> bool:
    """Runs one transaction, and returns whether it has committed."""
    number, payer, payee, amount = transfer.value().decode().split()
    producer.begin_transaction()
    producer.produce(ledger, f"{number} -{amount}", payer)
    producer.produce(ledger, f"{number} {amount}", payee)
    offsets = [TopicPartition(transfer.topic(), transfer.partition(), transfer.offset() + 1)]
    member = consumer.consumer_group_metadata()
    retry(lambda: producer.send_offsets_to_transaction(offsets, member))
    commits = random.random() >= 0.1
    producer.flush()
    retry(producer.commit_transaction if commits else producer.abort_transaction)
    print("committed" if commits else "aborted", flush=True)
    return commits


def main(bootstrap: str, transfers: str, ledger: str, group: str, name: str) -> None:
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": name})
    retry(producer.init_transactions)
    config = {"group.id": group, "group.instance.id": name, "auto.offset.reset": "earliest"}
    consumer = Consumer({"bootstrap.servers": bootstrap, "enable.auto.commit": False, **config})
    consumer.subscribe([transfers])
    while True:
        transfer = consumer.poll(1)
        while transfer and not transfer.error() and not book(producer, consumer, ledger, transfer):
            pass


if __name__ == "__main__":
    main(*sys.argv[1:])
