"""Clusters of Tidelog and of Apache Kafka on loopback, behind one interface."""

import re
import shutil
from abc import ABC, abstractmethod
from collections.abc import Sequence
from pathlib import Path
from typing import Self
from urllib.request import Request, urlopen

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient

from .cli import Cli
from .processes import TIMEOUT_S, Command, Process, assert_no_panic, free_port, run, wait_until


class Cluster(ABC):
    """Brokers with the IDs 1 to `size`. Leaving the `with` block deletes all but their logs."""

    def __init__(self, folder: Path, size: int) -> None:
        self.folder = folder
        self.ids = range(1, size + 1)
        self.addresses = self._allocate_addresses()
        self.bootstrap = ",".join(self.addresses.values())
        self.brokers: dict[int, Process] = {}
        # What librdkafka needs in order to connect, besides the addresses.
        self.client_config: dict[str, str] = {}

    def __enter__(self) -> Self:
        try:
            for broker in self.ids:
                self._configure(broker)
            for broker in self.ids:
                self.start(broker)
            self.wait_until_healthy()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        for broker, process in self.brokers.items():
            process.kill()
            shutil.rmtree(self._data_dir(broker), ignore_errors=True)
        assert_no_panic(self.folder.glob("broker*.err"))

    def start(self, broker: int) -> None:
        self.brokers[broker] = Process(self._command(broker), self.folder / f"broker{broker}")

    def wait_until_healthy(self) -> None:
        """Waits until every broker lists all brokers, and all replicas as in sync."""
        for broker, process in self.brokers.items():
            config = {"bootstrap.servers": self.addresses[broker], "log_level": 0}
            admin = AdminClient({**config, **self.client_config})
            process.wait_until(
                lambda admin=admin: self._is_complete(admin), "a healthy cluster", 2 * TIMEOUT_S
            )

    def _is_complete(self, admin: AdminClient) -> bool:
        try:
            metadata = admin.list_topics(timeout=1)
        except KafkaException:
            return False
        partitions = (p for topic in metadata.topics.values() for p in topic.partitions.values())
        return set(metadata.brokers) == set(self.ids) and all(
            p.leader in self.ids and len(p.isrs) == len(p.replicas) for p in partitions
        )

    def _allocate_addresses(self) -> dict[int, str]:
        return {broker: f"127.0.0.1:{free_port()}" for broker in self.ids}

    def _data_dir(self, broker: int) -> Path:
        return self.folder / f"data{broker}"

    @abstractmethod
    def _configure(self, broker: int) -> None: ...

    @abstractmethod
    def _command(self, broker: int) -> Command: ...


class Tidelog(Cluster):
    """Tidelog brokers with the Kafka listener.

    `front_ends` opens further listeners: "amqp", "sqs" and "console". `listeners` has their
    addresses.
    """

    def __init__(
        self, folder: Path, binary: Path, front_ends: Sequence[str] = (), size: int = 3
    ) -> None:
        super().__init__(folder, size)
        self.binary = binary
        self.listeners = {
            "client": self._allocate_addresses(),
            "internal": self._allocate_addresses(),
            "http": self._allocate_addresses(),
            "kafka": self.addresses,
            **{name: self._allocate_addresses() for name in front_ends},
        }
        self.cli = Cli(binary, ",".join(self.listeners["client"].values()))

    def wait_until_healthy(self) -> None:
        super().wait_until_healthy()
        # Kafka's metadata hides the coordinators, and lists a replica that is still catching up.
        wait_until(self._is_healthy, "a healthy cluster")

    def metric(self, name: str, *brokers: int) -> float:
        """Sums a metric over its labels, and over the given or all brokers."""
        urls = (
            f"http://{self.listeners['http'][broker]}/metrics" for broker in brokers or self.ids
        )
        requests = (Request(url, headers=self._metrics_login()) for url in urls)
        pages = "".join(urlopen(each, timeout=TIMEOUT_S).read().decode() for each in requests)
        return sum(map(float, re.findall(rf"^{name}(?:{{.*}})? (.+)$", pages, re.MULTILINE)))

    def _metrics_login(self) -> dict[str, str]:
        return {}

    def _is_healthy(self) -> bool:
        return self.cli.succeeds("cluster", "health")

    def _configure(self, broker: int) -> None:
        (self.folder / f"broker{broker}.toml").write_text(self._settings(broker))

    def _settings(self, broker: int) -> str:
        voters = [f"{voter}@{address}" for voter, address in self.listeners["internal"].items()]
        binds = "".join(f'listener.{k}.bind = "{v[broker]}"\n' for k, v in self.listeners.items())
        return f"""\
broker_id = {broker}
data_dir = "{self._data_dir(broker)}"
initial_brokers = {voters}
{binds}\
kafka.group_initial_rebalance_delay = "0ms"
"""

    def _command(self, broker: int) -> Command:
        config = self.folder / f"broker{broker}.toml"
        return [self.binary, "server", "-c", config, "--exit-with-parent"]


class Kafka(Cluster):
    """Apache Kafka brokers that are also the controllers."""

    CLUSTER_ID = "Y29tcGF0LWNvbnRyb2wtMQ"

    def __init__(self, folder: Path, java: Command, size: int = 3) -> None:
        super().__init__(folder, size)
        self._java = java
        self._controllers = self._allocate_addresses()

    def _configure(self, broker: int) -> None:
        voters = ",".join(f"{voter}@{address}" for voter, address in self._controllers.items())
        config = self.folder / f"broker{broker}.properties"
        config.write_text(f"""\
process.roles=broker,controller
node.id={broker}
controller.quorum.voters={voters}
controller.listener.names=CONTROLLER
listeners=PLAINTEXT://{self.addresses[broker]},CONTROLLER://{self._controllers[broker]}
log.dirs={self._data_dir(broker)}
default.replication.factor={len(self.ids)}
min.insync.replicas={len(self.ids) // 2 + 1}
offsets.topic.replication.factor={len(self.ids)}
offsets.topic.num.partitions=4
group.initial.rebalance.delay.ms=0
group.consumer.min.heartbeat.interval.ms=1000
group.consumer.heartbeat.interval.ms=1000
{self._overrides(broker)}
""")
        run([*self._java, "kafka.tools.StorageTool", "format", "-t", self.CLUSTER_ID, "-c", config])

    def _overrides(self, broker: int) -> str:
        return ""

    def _command(self, broker: int) -> Command:
        return [*self._java, "kafka.Kafka", self.folder / f"broker{broker}.properties"]
