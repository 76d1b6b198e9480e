"""The systems whose replicated queues are compared over AMQP."""

import math
import shutil
from pathlib import Path
from typing import Any, Protocol

from .. import perf_test
from ..processes import Process, free_ports, run_tool
from ..workloads import QUEUE_LOADS
from .base import BROKERS, Missing, started
from .tidelog import Tidelog, TidelogKafkaCluster

START_WITHIN_S = 180


class Options(Protocol):
    """The options of a run that these systems need."""

    @property
    def cache(self) -> Path: ...
    @property
    def seconds(self) -> float: ...
    @property
    def tidelog(self) -> Path: ...


class QueueContender:
    """A system that gets a new cluster for each turn. Only its load needs a warm-up."""

    figures = tuple(QUEUE_LOADS)

    def __init__(self, options: Options) -> None:
        self.options = options

    def client(self) -> str:
        """The settings of its clients."""
        return perf_test.CLIENT

    def run_load(
        self, figure: str, data: Path, addresses: list[str], pids: list[int]
    ) -> dict[str, Any]:
        """Measures a running cluster."""
        log, seconds = data / "perf-test.log", math.ceil(self.options.seconds)
        load = QUEUE_LOADS[figure]
        return perf_test.measure(self.options.cache, log, addresses, pids, load, seconds)


class TidelogAmqp(QueueContender):
    """Tidelog with its defaults, driven through its AMQP listener."""

    name = "tidelog-amqp"
    label = "Tidelog, AMQP clients"
    ack = Tidelog.ack

    def prepare(self) -> str:
        """Fetches what it needs, and returns the versions."""
        return f"{Tidelog(self.options).prepare()}; {perf_test.fetch(self.options.cache)}"

    def measure_queue(self, figure: str, data: Path) -> dict[str, Any]:
        """Measures a new cluster."""
        addresses = [f"127.0.0.1:{port}" for port in free_ports(BROKERS)]
        cluster = TidelogKafkaCluster(self.options.tidelog, data, self.options.cache)
        for name, address in zip(cluster.ports, addresses, strict=True):
            with (data / f"{name}.toml").open("a") as config:
                config.write(f'amqp.bind = "{address}"\n')
        started(cluster, cluster.start_all)
        try:
            return self.run_load(figure, data, addresses, cluster.pids())
        finally:
            cluster.stop()


class TidelogAmqpBaseline(TidelogAmqp):
    """Another build of Tidelog, such as the last release, driven through its AMQP listener."""

    name = "tidelog-amqp-baseline"
    label = "Tidelog, baseline, AMQP clients"


class RabbitMq(QueueContender):
    """Three nodes of the `rabbitmq-server` on the PATH, with their defaults."""

    name = "rabbitmq"
    label = "RabbitMQ, quorum queue"
    ack = "In the Raft logs of a majority, each of which has fsynced it."

    def prepare(self) -> str:
        """Fetches what it needs, and returns the versions."""
        if not all(map(shutil.which, ("rabbitmq-server", "rabbitmqctl", "epmd"))):
            raise Missing("needs rabbitmq-server, rabbitmqctl and epmd on the PATH")
        version = run_tool(["rabbitmqctl", "version"], START_WITHIN_S).strip()
        return f"{version}; {perf_test.fetch(self.options.cache)}"

    def measure_queue(self, figure: str, data: Path) -> dict[str, Any]:
        """Measures a new cluster."""
        mapper_port, *ports = free_ports(1 + 2 * BROKERS)
        clients, peers = ports[:BROKERS], ports[BROKERS:]
        env = {"ERL_EPMD_ADDRESS": "127.0.0.1", "ERL_EPMD_PORT": str(mapper_port)}
        # Otherwise the first node starts a port mapper that outlives the run.
        mapper = Process(["epmd"], data / "epmd.log", env)
        nodes: list[Process] = []
        try:
            mapper.wait_port(mapper_port, START_WITHIN_S)
            for number, (client, peer) in enumerate(zip(clients, peers, strict=True), 1):
                nodes.append(_start_node(number, client, peer, data, env))
            for node, client in zip(nodes, clients, strict=True):
                node.wait_port(client, START_WITHIN_S)
            addresses = [f"127.0.0.1:{port}" for port in clients]
            found = self.run_load(figure, data, addresses, [node.pid for node in nodes])
            _check_replicas(data, env)
            return found
        finally:
            for process in [*nodes, mapper]:
                process.kill()


def _start_node(number: int, client: int, peer: int, data: Path, env: dict[str, str]) -> Process:
    config = data / f"rabbit{number}.conf"
    lines = [
        f"listeners.tcp.1 = 127.0.0.1:{client}",
        "cluster_formation.peer_discovery_backend = classic_config",
        *(
            f"cluster_formation.classic_config.nodes.{other} = rabbit{other}@localhost"
            for other in range(1, BROKERS + 1)
        ),
    ]
    config.write_text("\n".join([*lines, ""]))
    own = {
        "HOME": str(data),
        "RABBITMQ_NODENAME": f"rabbit{number}@localhost",
        "RABBITMQ_CONFIG_FILE": str(config),
        "RABBITMQ_DIST_PORT": str(peer),
        "RABBITMQ_MNESIA_BASE": str(data / f"broker{number}"),
        "RABBITMQ_LOG_BASE": str(data),
        "RABBITMQ_LOGS": "-",
        "RABBITMQ_ENABLED_PLUGINS_FILE": str(data / "no_plugins"),
        "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": "-start_epmd false -setcookie bench"
        " -kernel inet_dist_use_interface {127,0,0,1}",
        # The start script then replaces itself with the server, whose process id is needed.
        "RUNNING_UNDER_SYSTEMD": "true",
    }
    return Process(["rabbitmq-server"], data / f"rabbit{number}.log", env | own)


def _check_replicas(data: Path, env: dict[str, str]) -> None:
    """Nodes that have failed to form one cluster would have had less work."""
    command = ["rabbitmqctl", "--node", "rabbit1@localhost", "--erlang-cookie", "bench"]
    command += ["list_queues", "--silent", "members"]
    members = run_tool(command, START_WITHIN_S, env | {"HOME": str(data)})
    if members.count("@localhost") != BROKERS:
        raise Missing(f"the queue does not have {BROKERS} replicas: {members.strip()}")
