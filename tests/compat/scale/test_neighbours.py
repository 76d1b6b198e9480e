"""Well-behaved applications beside a leaking, a stuck and a slow one, with the default limits."""

import json
import socket
import ssl
import struct
import time
from contextlib import closing
from threading import Event, Thread

import grpc
import pika
import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from harness.amqp import Pika, declare
from harness.cli import Cli
from harness.grpcio import EARLIEST, log_pb
from harness.processes import TIMEOUT_S, Process, run, wait_until

from .crowds import batch, endpoint, metadata, produce, request

pytestmark = [pytest.mark.scale, pytest.mark.tidelog_only]

SECONDS = 8
USERS = ("shop", "leaky", "stuck", "slow")


class Broker:
    """A standalone broker. With security it has TLS and a user for each application."""

    def __init__(self, stack, binary, folder, monkeypatch, is_secured):
        self.ca, settings = None, {}
        if is_secured:
            run([binary, "security", "init", folder / "certs", "--brokers", "1@127.0.0.1"])
            own, admin = folder / "certs/broker-1", folder / "certs/clients/admin"
            self.ca = admin / "ca.pem"
            settings = {
                "TIDELOG_LISTENER_TLS_MODE": "require",
                "TIDELOG_LISTENER_TLS_CERT": str(own / "server.pem"),
                "TIDELOG_LISTENER_TLS_KEY": str(own / "server.key"),
                "TIDELOG_SECURITY_AUTHORIZATION": "enforce",
                "TIDELOG_SECURITY_ADMIN_TOKEN_SHA256": (own / "admin-token.sha256")
                .read_text()
                .strip(),
            }
        command = [binary, "standalone", "--free-ports", "--dir", folder / "data"]
        process = stack.enter_context(Process(command, folder / "broker", settings))
        self.at = json.loads(process.wait_until(process.lines, "the addresses")[0])
        self.cli, self.tokens = Cli(binary, self.at["client"]), {}
        if is_secured:
            monkeypatch.setenv("TIDELOG_TLS_CA", str(self.ca))
            monkeypatch.setenv("TIDELOG_TOKEN_FILE", str(admin / "token"))
            self.context = ssl.create_default_context(cafile=self.ca)
            for user in USERS:
                self.cli.run("user", "create", user, "--no-password")
                self.tokens[user] = self.cli.run("token", "create", user).strip()
                self.cli.run("acl", "grant", user, "--operation", "all", "--topic", "*")
                self.cli.run("acl", "grant", user, "--operation", "all", "--group", "*")

    def rdkafka(self):
        config = {"bootstrap.servers": self.at["kafka"], "client.id": "shop", "log_level": 0}
        if self.ca:
            config |= {"security.protocol": "sasl_ssl", "ssl.ca.location": str(self.ca)}
            config |= {"sasl.mechanism": "PLAIN", "sasl.username": "token"}
            config |= {"sasl.password": self.tokens["shop"]}
        return config

    def amqp(self):
        more = {"client_properties": {"connection_name": "shop"}, "heartbeat": 0}
        if self.ca:
            more["ssl_options"] = pika.SSLOptions(self.context, "127.0.0.1")
            more["credentials"] = pika.PlainCredentials("token", self.tokens["shop"])
        port = int(self.at["amqp"].split(":")[-1])
        return pika.BlockingConnection(pika.ConnectionParameters("127.0.0.1", port, **more))

    def kafka(self, user):
        """Opens a socket that has logged in."""
        link = socket.create_connection(endpoint(self.at["kafka"]), TIMEOUT_S)
        link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        frames = [metadata(user)]
        if self.ca:
            link = self.context.wrap_socket(link, server_hostname="127.0.0.1")
            login = f"\0token\0{self.tokens[user]}".encode()
            frames[:0] = request(17, 0, b"\0\x05PLAIN"), struct.pack(">i", len(login)) + login
        for frame in frames:
            link.sendall(frame)
            if not link.recv(4096):
                link.close()
                raise ConnectionResetError
        return link

    def stick(self, stack, streams):
        """Opens fetch streams, and never reads them."""
        options = [
            ("grpc.use_local_subchannel_pool", 1),
            ("grpc.http2.bdp_probe", 0),
            ("grpc.primary_user_agent", "stuck"),
        ]
        if self.ca:
            trust = grpc.ssl_channel_credentials(self.ca.read_bytes())
            channel = grpc.secure_channel(self.at["client"], trust, options)
        else:
            channel = grpc.insecure_channel(self.at["client"], options)
        log = grpc.services("tidelog/v1/log.proto").LogServiceStub(stack.enter_context(channel))
        opening = log_pb.FetchRequest(
            open={"topic": "history", "start": EARLIEST, "credit_bytes": 8 << 20}
        )
        login = [("authorization", f"Bearer {self.tokens['stuck']}")] if self.ca else []
        for _ in range(streams):
            stack.callback(log.Fetch(iter([opening]), metadata=login).cancel)


def rate(step):
    """Repeats `step`, which returns a number of records, and returns the records per second."""
    start, records = time.monotonic(), 0
    while time.monotonic() < start + SECONDS:
        records += step()
    return records / (time.monotonic() - start)


class Shop:
    """A producer, a consumer and a queue worker."""

    def __init__(self, stack, broker):
        settings = {"linger.ms": 5, "batch.size": 1_000_000, "enable.idempotence": True}
        self.producer = Producer(broker.rdkafka() | settings)
        settings = {"group.id": "shop", "enable.auto.commit": False, "fetch.queue.backoff.ms": 1}
        self.consumer = stack.enter_context(closing(Consumer(broker.rdkafka() | settings)))
        self.channel = stack.enter_context(broker.amqp()).channel()
        self.channel.queue_declare("jobs", durable=True)
        self.jobs = self.channel.consume("jobs", inactivity_timeout=TIMEOUT_S)

    def produce(self, topic="orders"):
        errors = []
        for _ in range(90):
            self.producer.produce(topic, bytes(10_000), on_delivery=lambda it, _: errors.append(it))
        self.producer.flush(TIMEOUT_S)
        assert errors == [None] * 90
        return 90

    def consume(self):
        self.consumer.assign([TopicPartition("history", 0, 0)])
        for _ in range(100):
            records = self.consumer.consume(90, TIMEOUT_S)
            assert [record.error() for record in records] == [None] * 90
        return 9_000

    def work(self):
        for _ in range(50):
            self.channel.basic_publish("", "jobs", b"job")
        for _ in range(50):
            self.channel.basic_ack(next(self.jobs)[0].delivery_tag)
        return 50

    def rates(self):
        return {step.__name__: rate(step) for step in (self.produce, self.consume, self.work)}


def keep_leaking(broker, links, ended):
    while not ended.is_set():
        try:
            links.append(broker.kafka("leaky"))
        except OSError:
            ended.wait(0.1)


def upload_slowly(broker, link, ended):
    """Sends requests of 1 MB at 100 kB/s, and connects again when it must."""
    frame = produce("uploads", batch(bytes(990_000)), client="slow")
    while not ended.is_set():
        try:
            link = link or broker.kafka("slow")
            for first in range(0, len(frame), 50_000):
                link.sendall(frame[first : first + 50_000])
                if first >= 500_000 and ended.wait(1):
                    break
        except OSError:
            link = link and link.close()
            ended.wait(1)
    if link:
        link.close()


@pytest.mark.parametrize("is_secured", [False, True])
def test_three_bad_applications_are_named_and_stop_nobody(
    pytestconfig, stack, tmp_path, monkeypatch, is_secured
):
    broker = Broker(stack, pytestconfig.getoption("binary"), tmp_path, monkeypatch, is_secured)
    broker.cli.run("topic", "create", "orders", "history", "uploads", "-p", 1)
    for topic in "orders", "uploads":
        broker.cli.run("topic", "config", topic, "--set", "retention.bytes=256MiB", "-y")
    shop = Shop(stack, broker)
    for _ in range(100):
        shop.produce("history")
    alone = shop.rates()

    ended, leaked = Event(), []
    for _ in range(5):
        broker.stick(stack, 220)
    work = [(upload_slowly, broker, broker.kafka("slow")) for _ in range(130)]
    work.append((keep_leaking, broker, leaked))
    threads = [Thread(target=target, args=(*args, ended)) for target, *args in work]
    stack.callback(lambda: [link.close() for link in leaked])
    for thread in threads:
        thread.start()
        stack.callback(thread.join)
    stack.callback(ended.set)

    def names_all():
        lines = broker.cli.run("cluster", "health").splitlines()
        kind = "user" if is_secured else "client"
        return (
            all(any(f'was {kind} "{user}' in line for line in lines) for user in USERS[1:])
            and lines
        )

    print(*wait_until(names_all, "health to name the three", 4 * TIMEOUT_S), sep="\n")
    for name, beside in shop.rates().items():
        print(f"{name}: {beside:.0f} of {alone[name]:.0f} records/s, {beside / alone[name]:.2f}")
    # A new client gets in too.
    with broker.amqp() as connection:
        connection.channel().queue_declare("jobs", passive=True)


def test_idle_consumers_stay_attached(start, stack):
    cluster = start()
    amqp = stack.enter_context(closing(Pika(cluster)))
    queue, attached = declare(amqp.channel()), 0
    for count in 1_000, 10_000:
        for _ in range((count - attached) // 500):
            channel = amqp.channel(heartbeat=0)
            for _ in range(500):
                channel.basic_consume(queue, lambda *_: None)
        attached = count
        before = cluster.brokers[1].cpu_seconds()
        # Each consumer renews its wait twice a minute.
        time.sleep(30)
        used = cluster.brokers[1].cpu_seconds() - before
        print(f"{count} idle consumers: {used / 30:.2%} of a core")
        assert channel.queue_declare(queue, passive=True).method.consumer_count == count
