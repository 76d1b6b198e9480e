"""Apache Kafka: three brokers that are controllers too."""

import base64
import os

from ..credentials import USER
from ..maven import fetch_jars
from ..processes import Process, free_ports, run_tool
from ..workloads import LOCAL_WORKLOADS
from .base import BROKERS, Contender, started
from .kafka_load import CLIENT, LOAD, KafkaProtocolCluster, build_load

VERSION = "4.4.0"
START_WITHIN_S = 60
# The default of `log.flush.interval.messages`.
NEVER = 2**63 - 1

# Without the shorter delay, the files of a finished load would be deleted in another system's turn.
CONFIG = """\
process.roles=broker,controller
node.id={id}
controller.quorum.voters={voters}
controller.listener.names=CONTROLLER
listeners=PLAINTEXT://127.0.0.1:{client},CONTROLLER://127.0.0.1:{controller}
advertised.listeners=PLAINTEXT://127.0.0.1:{client}
log.dirs={logs}
default.replication.factor=3
min.insync.replicas=2
offsets.topic.replication.factor=3
transaction.state.log.replication.factor=3
auto.create.topics.enable=false
log.segment.delete.delay.ms=500
group.initial.rebalance.delay.ms=0
"""

# Later keys replace earlier ones. Brokers use mutual TLS with each other, as Tidelog's do.
SECURED = """\
listeners=SASL_SSL://127.0.0.1:{client},CONTROLLER://127.0.0.1:{controller},SSL://127.0.0.1:{peer}
advertised.listeners=SASL_SSL://127.0.0.1:{client},SSL://127.0.0.1:{peer}
listener.security.protocol.map=SASL_SSL:SASL_SSL,SSL:SSL,CONTROLLER:SSL
inter.broker.listener.name=SSL
listener.name.ssl.ssl.client.auth=required
listener.name.controller.ssl.client.auth=required
ssl.keystore.type=PEM
ssl.keystore.location={identity}
ssl.truststore.type=PEM
ssl.truststore.location={ca}
sasl.enabled.mechanisms=SCRAM-SHA-512
listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config=\
org.apache.kafka.common.security.scram.ScramLoginModule required;
"""

# What Kafka's own start script gives a broker.
JVM = (
    "-Xms1G", "-Xmx1G", "-server", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35", "-XX:+ExplicitGCInvokesConcurrent",
    "-Djava.awt.headless=true", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
)


class Kafka(Contender):
    """Kafka in one of its settings."""

    keeps_cluster = True
    # Both settings use the same JVMs, so one warm-up serves both.
    shared_cluster = "kafka"

    def __init__(self, name, options, flush=False):
        self.name = name
        self.cache = options.cache
        self.flush = flush
        if flush:
            self.label = "Kafka, flush always"
            self.ack = ("On all in-sync replicas, at least two, each of which has fsynced it "
                        "(`log.flush.interval.messages=1`).")
            self.figures = ("produce", "consume", "latency", "failover", *LOCAL_WORKLOADS)
        else:
            self.label = "Kafka, default"
            self.ack = ("On all in-sync replicas, at least two, written to the page cache; the "
                        "kernel writes it to the disk when it likes.")
            self.figures = ("produce", "consume", "latency", "failover", "partitions", *LOCAL_WORKLOADS)

    def client(self):
        return CLIENT

    def prepare(self):
        jars = self.cache / f"kafka-{VERSION}"
        fetch_jars(LOAD / "pom.xml", jars / f"kafka_2.13-{VERSION}.jar")
        java = run_tool(["java", "--version"], 20).splitlines()[0]
        return f"{VERSION}, {java}; {build_load(self.cache)}"

    def start(self, data, is_secured: bool = False):
        cluster = KafkaCluster(data, self.cache, is_secured)
        started(cluster, cluster.start_all)
        return started(cluster, lambda: self.configure(cluster))

    def configure(self, cluster: "KafkaCluster") -> None:
        cluster.set_flush_interval(1 if self.flush else NEVER)


class KafkaCluster(KafkaProtocolCluster):
    """Three Kafka brokers."""

    has_jit = True

    def __init__(self, data, cache, is_secured: bool = False):
        jars = f"{cache}/kafka-{VERSION}/*"
        super().__init__(data, cache, is_secured)
        self.jars = jars
        self.flush_interval: int | None = NEVER
        ports = free_ports(3 * BROKERS)
        self.ports = {str(id): ports[id - 1] for id in range(1, BROKERS + 1)}
        controllers, peers = ports[BROKERS:2 * BROKERS], ports[2 * BROKERS:]
        self.addresses = [f"127.0.0.1:{port}" for port in self.ports.values()]
        voters = [f"{id}@127.0.0.1:{port}" for id, port in enumerate(controllers, 1)]
        for id, port in enumerate(self.ports.values(), 1):
            config = CONFIG.format(
                id=id, voters=",".join(voters), client=port, controller=controllers[id - 1],
                logs=data / f"broker{id}",
            )
            if self.credentials:
                config += SECURED.format(
                    client=port, controller=controllers[id - 1], peer=peers[id - 1],
                    identity=self.credentials.identity(id), ca=self.credentials.ca)
            (data / f"{id}.properties").write_text(config)
        text = (data / "1.properties").read_text().replace(str(data), "DATA")
        self.settings = {"1.properties": text, "java": " ".join(JVM)}

    def start_all(self):
        """Formats the directories, starts all brokers and waits until they listen."""
        cluster_id = base64.urlsafe_b64encode(os.urandom(16)).decode().rstrip("=").replace("-", "A")
        users = []
        if self.credentials:
            password = self.credentials.password_file.read_text()
            users = ["--add-scram", f"SCRAM-SHA-512=[name={USER},password={password}]"]
        for name in self.ports:
            run_tool(["java", "-cp", self.jars, "kafka.tools.StorageTool", "format",
                      "-t", cluster_id, "-c", self.data / f"{name}.properties", *users], 60)
        for name in self.ports:
            self.start_server(name)
        for name, port in self.ports.items():
            self.servers[name].wait_port(port, START_WITHIN_S)

    def set_flush_interval(self, records: int) -> None:
        """Sets after how many records the running brokers fsync a log, including the internal ones."""
        config = self.settings["dynamic config"] = f"log.flush.interval.messages={records}"
        if records != self.flush_interval:
            # A change that fails may still have been applied.
            self.flush_interval = None
            self.administer("configure", "", "--config", config)
            self.flush_interval = records

    def start_server(self, name):
        command = ["java", *JVM, "-cp", self.jars, "kafka.Kafka", self.data / f"{name}.properties"]
        self.servers[name] = Process(command, self.data / f"{name}.log")
