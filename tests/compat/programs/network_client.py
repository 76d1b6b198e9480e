"""Writes numbers in transactions and reads them in a group: BOOTSTRAP TOPIC GROUP_PROTOCOL.

Each line on stdin starts a round. At its end, the program prints what it has read so far, and every
broker host that it has ever been told.
"""

import json
import sys

from confluent_kafka import Consumer, Producer

PARTITIONS = 3
TIMEOUT_S = 120

bootstrap, topic, protocol = sys.argv[1:]
hosts = set()


def note_hosts(statistics):
    brokers = json.loads(statistics)["brokers"].values()
    hosts.update(broker["nodename"].partition(":")[0] for broker in brokers if broker["nodename"])


shared = {"bootstrap.servers": bootstrap, "stats_cb": note_hosts, "statistics.interval.ms": 50}
producer = Producer({**shared, "transactional.id": topic})
consumer = Consumer(
    {**shared, "group.id": topic, "group.protocol": protocol, "auto.offset.reset": "earliest"}
)
consumer.subscribe([topic])
producer.init_transactions(TIMEOUT_S)
read = []
for number, _ in enumerate(sys.stdin):
    producer.begin_transaction()
    for partition in range(PARTITIONS):
        producer.produce(topic, str(number), partition=partition)
    producer.commit_transaction(TIMEOUT_S)
    while len(read) < PARTITIONS * (number + 1):
        message = consumer.poll(TIMEOUT_S)
        if not message.error():
            read.append(int(message.value()))
    consumer.commit(asynchronous=False)
    producer.poll(0)
    print(json.dumps({"read": read, "hosts": sorted(hosts)}), flush=True)
