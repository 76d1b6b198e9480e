"""The training loads for the AMQP and SQS listeners."""

import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection
from typing import Any

import pika  # type: ignore[import-not-found]

from .cluster import Cluster
from .kafka_loads import TIMEOUT_S, ticks


def amqp(cluster: Cluster, seconds: float) -> None:
    """Through each broker, publishes to a queue and acks its messages."""

    def run(number: int, url: str) -> None:
        queue = f"amqp-{number}"
        with pika.BlockingConnection(pika.URLParameters(url)) as connection:
            bulk, confirmed, worker = (connection.channel() for _ in range(3))
            confirmed.confirm_delivery()
            worker.queue_declare(queue, durable=True)
            worker.queue_bind(queue, "amq.topic", f"{queue}.#")
            worker.basic_qos(prefetch_count=150)
            deliveries = worker.consume(queue, inactivity_timeout=TIMEOUT_S)
            for turn in ticks(seconds):
                burst = 300 if turn % 4 else 0
                for _ in range(burst):
                    bulk.basic_publish("", queue, bytes(600))
                confirmed.basic_publish("amq.topic", f"{queue}.order", bytes(2500))
                for _ in range(burst + 1):
                    worker.basic_ack(next(deliveries)[0].delivery_tag)

    urls = cluster.find(r"amqp://\S+")
    with ThreadPoolExecutor(len(urls)) as threads:
        list(threads.map(run, range(len(urls)), urls))


def sqs(cluster: Cluster, seconds: float) -> None:
    """Sends, receives and deletes batches of messages."""
    address = cluster.find(r"SQS is at http://(\S+)")[0]
    with closing(HTTPConnection(address, timeout=TIMEOUT_S)) as connection:

        def call(action: str, **members: object) -> Any:
            headers = {
                "X-Amz-Target": f"AmazonSQS.{action}",
                "Content-Type": "application/x-amz-json-1.0",
            }
            connection.request("POST", "/", json.dumps(members), headers)
            response = connection.getresponse()
            body = json.load(response)
            if response.status != 200:
                raise RuntimeError(f"{action} failed: {body}")
            return body

        url = call("CreateQueue", QueueName="sqs")["QueueUrl"]
        for _ in ticks(seconds):
            sent = [{"Id": str(number), "MessageBody": "x" * 400} for number in range(10)]
            call("SendMessageBatch", QueueUrl=url, Entries=sent)
            received = call(
                "ReceiveMessage", QueueUrl=url, MaxNumberOfMessages=10, WaitTimeSeconds=20
            )
            handles = [
                {"Id": str(number), "ReceiptHandle": message["ReceiptHandle"]}
                for number, message in enumerate(received["Messages"])
            ]
            call("DeleteMessageBatch", QueueUrl=url, Entries=handles)
