"""Prints a group's records for harness/tails.py: tail.py CLIENT BOOTSTRAP TOPIC GROUP RACK"""

import sys

from confluent_kafka import Consumer, KafkaException
from kafka import KafkaConsumer

client, bootstrap, topic, group, rack = sys.argv[1:]
if client == "librdkafka":
    config = {"bootstrap.servers": bootstrap, "group.id": group, "client.rack": rack}
    consumer = Consumer({**config, "auto.offset.reset": "error"})
    consumer.subscribe([topic])
    while True:
        message = consumer.poll()
        if message.error():
            raise KafkaException(message.error())
        print(message.offset(), flush=True)
else:
    config = {"auto_offset_reset": "none", "isolation_level": "read_committed", "client_rack": rack}
    for record in KafkaConsumer(topic, bootstrap_servers=bootstrap, group_id=group, **config):
        print(record.offset, flush=True)
