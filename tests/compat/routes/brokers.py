"""One broker that enforces ACLs, and the clients of each of its users."""

import hashlib
import json
import secrets
import shlex
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from subprocess import CompletedProcess
from typing import Any

import boto3
import grpc
import pika
from botocore.config import Config
from harness.amqp import Channel, Pika
from harness.clusters import Tidelog
from harness.grpcio import EARLIEST
from harness.processes import TIMEOUT_S, run, wait_until
from harness.rdkafka import unique
from pika.exceptions import NackError, UnroutableError

ADMIN_TOKEN = f"tl_{secrets.token_hex(8)}_{secrets.token_hex(32)}"
# The exit code for a missing permission.
DENIED = 6
PROTOS = {"Log": "log", "Queue": "queue", "QueueBackup": "queue", "Security": "security"}


class User:
    def __init__(self, broker: Broker, name: str, token: str) -> None:
        self.broker = broker
        self.name = name
        self.token = token
        self.principal = f"User:{name}"

    def run(self, line: str, stdin: str = "", *, check: bool = True) -> CompletedProcess[str]:
        """Runs a `tidelog` command."""
        command = [self.broker.binary, "-b", self.broker.address("client"), *shlex.split(line)]
        env = {"TIDELOG_TOKEN": self.token, "XDG_CONFIG_HOME": str(self.broker.folder)}
        return run(command, stdin, check=check, env=env)

    def exit_code(self, line: str) -> int:
        return self.run(line, check=False).returncode

    def query(self, line: str) -> Any:
        output = json.loads(self.run(f"{line} -o json").stdout)
        return output["item"] if "item" in output else output["items"]

    def call(self, service: str, method: str, **fields: object) -> Any:
        """Makes a gRPC call, which is cheap enough for polling."""
        messages, stubs = grpc.protos_and_services(f"tidelog/v1/{PROTOS[service]}.proto")
        request = getattr(messages, f"{method}Request")(**fields)
        metadata = [("authorization", f"Bearer {self.token}")]
        with grpc.insecure_channel(self.broker.address("client")) as channel:
            stub = getattr(stubs, f"{service}ServiceStub")(channel)
            return getattr(stub, method)(request, metadata=metadata, timeout=TIMEOUT_S)

    def connect(self, virtual_host: str = "/") -> Channel:
        """Opens an AMQP channel without confirms."""
        login = pika.PlainCredentials(self.name, self.token)
        return self.broker.pika.channel(credentials=login, virtual_host=virtual_host, heartbeat=0)

    @cached_property
    def amqp(self) -> Channel:
        """The user's AMQP channel, with confirms."""
        channel = self.connect()
        channel.confirm_delivery()
        return channel

    def publish(self, exchange: str, key: str, body: str, **properties: Any) -> bool:
        """Publishes a mandatory message, and returns whether it reached a queue."""
        with suppress(UnroutableError):
            self.amqp.basic_publish(exchange, key, body, pika.BasicProperties(**properties), True)
            return True
        return False

    def is_nacked(self, exchange: str, key: str, body: str) -> bool:
        """Publishes a mandatory message, and returns whether the broker refused it."""
        try:
            self.publish(exchange, key, body)
        except NackError as error:
            assert not error.messages, "a nacked message was also returned as unroutable"
            return True
        return False

    def kafka_config(self) -> dict[str, str]:
        return {
            "security.protocol": "sasl_plaintext",
            "sasl.mechanism": "PLAIN",
            "sasl.username": self.name,
            "sasl.password": self.token,
        }

    @cached_property
    def sqs(self) -> Any:
        return boto3.client(
            "sqs",
            endpoint_url=f"http://{self.broker.address('sqs')}",
            region_name="us-east-1",
            aws_access_key_id="unused",
            aws_secret_access_key="unused",
            aws_session_token=self.token,
            config=Config(retries={"total_max_attempts": 1}, proxies={}),
        )


class Broker(Tidelog):
    """A cluster of one broker. `settings` are further lines of TOML."""

    def __init__(self, folder: Path, binary: Path, settings: str = "") -> None:
        super().__init__(folder, binary, ["amqp", "sqs"], size=1)
        self.settings = settings
        self.pika = Pika(self)
        self.admin = User(self, "admin", ADMIN_TOKEN)
        (folder / "sources").mkdir(parents=True)

    def __exit__(self, *_: object) -> None:
        self.pika.close()
        super().__exit__()

    def address(self, listener: str) -> str:
        return self.listeners[listener][1]

    def wait_until_healthy(self) -> None:
        self.brokers[1].wait_until(
            lambda: self.admin.exit_code("cluster health") == 0, "a healthy cluster", 2 * TIMEOUT_S
        )

    def restart(self, binary: Path | None = None) -> None:
        self.pika.close()
        self.brokers[1].stop()
        self.binary = binary or self.binary
        self.admin = User(self, "admin", ADMIN_TOKEN)
        self.start(1)
        self.wait_until_healthy()

    def new_user(self, *grants: str, name: str | None = None) -> User:
        """Creates a user. Each grant has the flags of `acl grant`."""
        name = name or unique("user")
        self.admin.call("Security", "CreateUser", name=name)
        for flags in grants:
            self.admin.run(f"acl grant {name} {flags}")
        return self.log_in(name)

    def log_in(self, name: str) -> User:
        return User(self, name, self.admin.call("Security", "CreateToken", user=name).secret)

    def mirror(self, source: Broker, flags: str) -> None:
        """Creates the mirror `primary`."""
        (self.folder / "sources/primary.toml").write_text(f"""\
bootstrap = ["{source.address("kafka")}"]
tidelog.bootstrap = ["{source.address("client")}"]
sasl = {{ mechanism = "PLAIN", username = "admin", password = "{ADMIN_TOKEN}" }}
""")
        self.admin.run(f"mirror create primary {flags} -y")

    def routes(self, filters: str = "") -> list[Any]:
        return self.admin.query(f"route list {filters}")

    def values(self, topic: str) -> list[str]:
        """Returns all that was ever written to a small topic with one partition."""
        fetched = self.admin.call("Log", "FetchRecords", topic=topic, start=EARLIEST)
        return [stored.record.value.decode() for stored in fetched.records]

    def progress(self, queue: str) -> Any:
        """Returns the `QueuePartition` message of a queue with one partition."""
        return self.admin.call("Queue", "DescribeQueue", queue={"name": queue}).partitions[0]

    def drops(self, queue: str) -> dict[str, int]:
        return {drop.reason: drop.records for drop in self.progress(queue).drops if drop.records}

    def reject(self, queue: str, count: int = 1) -> None:
        received = self.admin.run(f"queue receive {queue} -n {count} --wait 60s --then reject")
        assert len(received.stdout.splitlines()) == count

    def count_set_aside(self, queue: str) -> int:
        """Waits until each record is finished or set aside, and counts the latter."""

        def settled() -> Any:
            counts = self.progress(queue)
            unfinished = counts.ready + counts.leased + counts.delayed + counts.dying
            return unfinished == counts.set_aside_count and counts

        return wait_until(settled, f"the dead letters of {queue}").set_aside_count

    def expect(self, topic: str, *values: str) -> None:
        """Waits until the topic has exactly these values, in any order."""
        wait_until(lambda: len(self.values(topic)) >= len(values), f"{values} in {topic}")
        found = self.values(topic)
        assert sorted(found) == sorted(values), f"{topic} has {found}"

    def _metrics_login(self) -> dict[str, str]:
        return {"Authorization": f"Bearer {ADMIN_TOKEN}"}

    def _settings(self, broker: int) -> str:
        return f"""{super()._settings(broker)}\
groups.coordinators = 1
mirror.sources_dir = "{self.folder / "sources"}"
security.authorization = "enforce"
security.admin_token_sha256 = ["{hashlib.sha256(ADMIN_TOKEN.encode()).hexdigest()}"]
{self.settings}
"""


def owner_of(prefix: str) -> str:
    """The flags of a grant of all rights on the queues and exchanges with this prefix."""
    resources = f"--topic {prefix} --topic exchange.{prefix} --group queue.{prefix}"
    return f"--operation all {resources} --prefix"


def dead_letters_to(exchange: str, key: str | None = None) -> dict[str, str]:
    """The arguments of an AMQP queue with a dead-letter exchange."""
    return {"x-dead-letter-exchange": exchange} | (
        {"x-dead-letter-routing-key": key} if key else {}
    )
