"""Tidelog, measured with its own `tidelog bench`."""

import json
import re
import time
from collections.abc import Callable
from pathlib import Path

from ..credentials import USER
from ..processes import POLL_S, Failed, Process, free_ports, run_tool
from ..workloads import PLAIN_WORKLOADS, PRODUCE_WORKLOADS, WORKLOADS, Workload
from .base import BROKERS, PARTITIONS, ROUND_MAX_S, Cluster, Contender, Missing, started
from .kafka_load import CLIENT, KafkaProtocolCluster, build_load

START_WITHIN_S = 60
STOP_WITHIN_S = 30
COMMAND_WITHIN_S = 600
# Records of one load to warm up, and how long such loads are repeated.
WARM_RECORDS = 100_000
WARM_S = 3
# Between the creation of a topic and the load on it, as for the peers: leaders are elected meanwhile.
CREATED_S = 2
# What a slow disk takes longer for each sync.
SLOWER_MS = 50
# What a partition keeps where retention deletes; the load until it does, and the least that is counted then: several of
# its rounds, so that no files that were left over beforehand decide.
RETAINED_BYTES = 128 << 20
UNTIL_RETENTION_S = 40
WITH_RETENTION_MIN_S = 45
BROKER = re.compile(r"broker \d+\s+clients (\S+)\s.*\bpid (\d+)")
# The defaults, with a Kafka listener.
KAFKA_CONFIG = """\
broker_id = {id}
data_dir = {data_dir}
initial_brokers = {initial_brokers}

[listener]
client.bind = "127.0.0.1:{client}"
internal.bind = "127.0.0.1:{internal}"
http.bind = "127.0.0.1:{http}"
kafka.bind = "127.0.0.1:{kafka}"
"""
# Continues the section `listener`. The load's user needs no ACLs, as in a Kafka without an authorizer.
SECURED_CONFIG = """\
internal.tls = {{ mode = "require", cert = {identity}, key = {identity}, client_ca = {ca} }}

[tls]
mode = "require"
cert = {identity}
key = {identity}

[security]
authorization = "enforce"
admin_token_sha256 = ["{token_hash}"]
admins = ["User:{user}"]
"""


class Tidelog(Contender):
    """Tidelog as it is by default."""

    name = "tidelog"
    label = "Tidelog"
    ack = "In the logs of a majority, each of which has fsynced it."
    figures = ("produce", "consume", "latency", "failover", "partitions", "disk", *PLAIN_WORKLOADS)
    durability = "fsync"

    def __init__(self, options):
        self.program = options.tidelog

    def client(self):
        return ("tidelog-client as it is by default (linger 5 ms, 0 for latencies; batches of 256 KiB, buffer of "
                "32 MiB, idempotence): 2 producers, 2 consumers")

    def prepare(self):
        if not self.program.exists():
            raise Missing(f"{self.program} is not there: cargo build --profile dist, or --tidelog PATH")
        return run_tool([self.program, "--version"], 10).strip()

    def start(self, data):
        cluster = TidelogCluster(self.program, data, self.durability)
        return started(cluster, cluster.wait_ready)

    def failover(self, data, rounds):
        # It starts a cluster of its own, in a temporary directory.
        found = bench(self.program, "failover", ["--rounds", rounds], env={"TMPDIR": str(data)},
                      within=rounds * ROUND_MAX_S)
        return {**found, "pauses_ms": [one["pause_ms"] for one in found["rounds"]]}

    def measure_disk(self, data):
        return bench(self.program, "disk", ["--dir", data])


class TidelogBaseline(Tidelog):
    """Another build of Tidelog, such as the last release, with its own client."""

    name = "tidelog-baseline"
    label = "Tidelog, baseline"
    figures = ("produce", "consume", "latency", "failover", "partitions", *PRODUCE_WORKLOADS)

    def __init__(self, options) -> None:
        self.program = options.baseline


class TidelogReplicated(Tidelog):
    """Tidelog with acks that do not wait for disks, as its peers' are by default."""

    name = "tidelog-replicated"
    label = "Tidelog, durability=replicated"
    ack = "In the page caches of a majority, each of which fsyncs it later."
    figures = ("produce", "latency")
    durability = "replicated"


class TidelogRetention(Tidelog):
    """Tidelog as it is by default, once retention deletes as much as is written."""

    name = "tidelog-retention"
    label = "Tidelog, while retention deletes"
    figures = ("produce",)

    def start(self, data):
        cluster = RetainingCluster(self.program, data, self.durability)
        return started(cluster, cluster.wait_ready)


class TidelogSlowDisk(Tidelog):
    """Tidelog as it is by default, while the disk of one broker is slow."""

    name = "tidelog-slow-disk"
    label = f"Tidelog, one disk {SLOWER_MS} ms slower"
    figures = ("latency",)

    def prepare(self):
        run_tool(["strace", "--version"], 10)
        return super().prepare()

    def start(self, data):
        cluster = super().start(data)
        return started(cluster, cluster.slow_one_disk)


class TidelogKafka(Contender):
    """Tidelog with its defaults, driven through its Kafka listener by the same load as Apache Kafka."""

    name = "tidelog-kafka"
    label = "Tidelog, Kafka clients"
    ack = Tidelog.ack
    figures = ("produce", "consume", "latency", "failover", "partitions", *WORKLOADS)
    keeps_cluster = True

    def __init__(self, options):
        self.tidelog = Tidelog(options)
        self.cache = options.cache

    def client(self):
        return CLIENT

    def prepare(self):
        return f"{self.tidelog.prepare()}; {build_load(self.cache)}"

    def start(self, data, is_secured: bool = False):
        cluster = TidelogKafkaCluster(self.tidelog.program, data, self.cache, is_secured)
        return started(cluster, cluster.start_all)


class TidelogKafkaBaseline(TidelogKafka):
    """Another build of Tidelog, such as the last release, driven through its Kafka listener."""

    name = "tidelog-kafka-baseline"
    label = "Tidelog, baseline, Kafka clients"

    def __init__(self, options) -> None:
        super().__init__(options)
        self.tidelog = TidelogBaseline(options)


class TidelogKafkaCluster(KafkaProtocolCluster):
    """Three `tidelog server` processes. `tidelog dev` would not restart a killed broker."""

    def __init__(self, program, data, cache, is_secured: bool = False):
        super().__init__(data, cache, is_secured)
        self.program = program
        self.admin = []
        if self.credentials:
            printed = run_tool([program, "security", "admin-token", data / "token"], START_WITHIN_S)
            token_hash = re.findall(r"[0-9a-f]{64}", printed)[0]
            self.admin = ["--tls-ca", self.credentials.ca, "--token-file", data / "token"]
        free = iter(free_ports(4 * BROKERS))
        # The load names the broker to kill by its id.
        self.ports = {
            str(id): {listener: next(free) for listener in ("client", "internal", "http", "kafka")}
            for id in range(1, BROKERS + 1)
        }
        self.addresses = [f"127.0.0.1:{ports['kafka']}" for ports in self.ports.values()]
        initial = [f"{id}@127.0.0.1:{ports['internal']}" for id, ports in self.ports.items()]
        for id, ports in self.ports.items():
            data_dir = json.dumps(str(data / f"broker{id}"), ensure_ascii=False)
            config = KAFKA_CONFIG.format(
                id=id, data_dir=data_dir, initial_brokers=json.dumps(initial), **ports)
            if self.credentials:
                identity, ca = (json.dumps(str(path), ensure_ascii=False)
                                for path in (self.credentials.identity(id), self.credentials.ca))
                config += SECURED_CONFIG.format(
                    identity=identity, ca=ca, token_hash=token_hash, user=USER)
            (data / f"{id}.toml").write_text(config)
        self.settings = {"1.toml": (data / "1.toml").read_text().replace(str(data), "DATA")}

    def start_all(self):
        """Starts all brokers and waits until the cluster is healthy."""
        for name in self.ports:
            self.start_server(name)
        for name, ports in self.ports.items():
            self.servers[name].wait_port(ports["kafka"], START_WITHIN_S)
        bootstrap = ",".join(f"127.0.0.1:{ports['client']}" for ports in self.ports.values())
        flags = ["-b", bootstrap, *self.admin]
        run_tool([self.program, "cluster", "health", "--exit-when-healthy", *flags], START_WITHIN_S)
        if self.credentials:
            password = ["--new-password-file", self.credentials.password_file]
            run_tool([self.program, "user", "create", USER, *password, *flags], START_WITHIN_S)

    def server_command(self, name: str) -> list[str | Path]:
        return [self.program, "server", "-c", self.data / f"{name}.toml"]

    def start_server(self, name):
        self.servers[name] = Process(self.server_command(name), self.data / f"{name}.log")


class TidelogCluster(Cluster):
    """A `tidelog dev` with three brokers."""

    def __init__(self, program, data, durability):
        self.program = program
        self.durability = durability
        self.data = data
        command = [program, "dev", "--nodes", BROKERS, "--dir", data / "cluster", "--free-ports"]
        self.process = Process(command, data / "dev.log", read_stdout=True)
        self.addresses = []
        self.brokers = []
        self.tracer = None
        self.settings = {}

    def wait_ready(self):
        """Reads the addresses that `tidelog dev` prints once its brokers are up."""
        deadline = time.monotonic() + START_WITHIN_S
        while len(self.brokers) < BROKERS:
            line = self.process.line(deadline)
            if line is None:
                raise Failed(f"tidelog dev ended: {self.process.tail()}")
            if found := BROKER.search(line):
                self.addresses.append(found[1])
                self.brokers.append(int(found[2]))
        text = (self.data / "cluster" / "node1.toml").read_text().replace(str(self.data), "DATA")
        self.settings = {"node1.toml": text}

    def slow_one_disk(self):
        """Holds up every sync of the last broker's flushing threads, and nothing else of it."""
        threads = Path(f"/proc/{self.brokers[-1]}/task").iterdir()
        flushing = [one for one in threads if (one / "comm").read_text().startswith("flush-")]
        self.tracer = Process(
            ["strace", "--output=/dev/null", "--trace=fdatasync",
             f"--inject=fdatasync:delay_exit={SLOWER_MS}ms",
             *(f"--attach={one.name}" for one in flushing)], self.data / "strace.log")
        # Without any thread it ends at once.
        deadline = time.monotonic() + START_WITHIN_S
        traced = f"TracerPid:\t{self.tracer.pid}\n"
        while not (flushing and all(traced in (one / "status").read_text() for one in flushing)):
            if not self.tracer.running() or time.monotonic() > deadline:
                raise Failed(f"strace has not attached: {self.tracer.tail()}")
            time.sleep(POLL_S)

    def pids(self):
        return self.brokers

    def produce(self, topic, seconds, rate=None):
        self.create(topic, PARTITIONS)
        flags = ["--topic", topic, "--records", max(1, int((rate or self.warm_up()) * seconds))]
        time.sleep(CREATED_S)
        if rate:
            return self.bench("produce", [*flags, "--rate", rate, "--linger", "0ms"])
        # It fails if it does not read what was acked.
        return {**self.bench("produce", [*flags, "--verify"]), "verified": True}

    def run_workload(self, workload: Workload, seconds: float, on_start: Callable[[], None]) -> dict:
        self.create("load", workload.partitions)
        run_tool([self.program, "cluster", "health", "--exit-when-healthy", "-b", self.addresses[0]],
                 COMMAND_WITHIN_S)
        flags = ["--topic", "load", *workload.flags(), "--linger", f"{workload.linger_ms}ms",
                 "--records"]
        # The first load writes to every partition once, and the second finds the saturated rate.
        self.bench("produce", [*flags, workload.partitions * workload.producers])
        warmed = self.bench("produce", [*flags, (workload.rate or WARM_RECORDS) * WARM_S])
        epochs = self.leader_epochs("load")
        on_start()
        flags.append(int((workload.rate or warmed["records_per_s"]) * seconds))
        if workload.commits:
            each = ["--commit-each"] if workload.commits == "each" else []
            found = self.bench("e2e", [*flags, "--group", *each])
        else:
            found = self.bench("produce", flags)
        return {**found, "elections": self.leader_epochs("load") - epochs}

    def leader_epochs(self, topic: str) -> int:
        """The sum of a topic's leader epochs, which each election increases."""
        listed = self.run("partition", "list", topic)["items"]
        return sum(partition["leader_epoch"] or 0 for partition in listed)

    def consume(self, topic):
        flags = ["--topic", topic, "--records", self.end_of(topic)]
        # Once without being counted, as peers read once to compare checksums.
        self.bench("consume", flags)
        return self.bench("consume", flags)

    def warm_up(self):
        """Loads the cluster for a while; gives the records per second of the last load."""
        deadline = time.monotonic() + WARM_S
        while True:
            warmed = self.bench("produce", ["--records", WARM_RECORDS])
            if time.monotonic() > deadline:
                return warmed["records_per_s"]

    def create_partitions(self, count):
        begun = time.monotonic()
        self.create("many", count)
        # One client sends to one partition after the other.
        self.bench("produce", ["--topic", "many", "--records", count, "--clients", 1])
        return {"partitions": count, "create_s": time.monotonic() - begun}

    def create(self, topic, partitions, *configs):
        """Creates a topic."""
        configs = (f"durability={self.durability}", *configs)
        self.run("topic", "create", topic, "--partitions", partitions, "--timeout", "120s",
                 *(f"--config={config}" for config in configs))

    def end_of(self, topic):
        """The number of records of a new topic."""
        listed = self.run("partition", "list", topic)["items"]
        return sum(partition["high_watermark"] for partition in listed)

    def run(self, *words):
        """Runs a command on this cluster and gives its JSON."""
        command = [self.program, *words, "-b", ",".join(self.addresses), "-o", "json"]
        return json.loads(run_tool(command, COMMAND_WITHIN_S))

    def bench(self, what, flags):
        """Runs one of the `tidelog bench` on this cluster."""
        return bench(self.program, what, [*flags, "-b", ",".join(self.addresses)])

    def stop(self):
        if self.tracer:
            self.tracer.stop(STOP_WITHIN_S)
        self.process.stop(STOP_WITHIN_S)


class RetainingCluster(TidelogCluster):
    """One whose topics keep little. What was acked is deleted soon, so it is not read back."""

    def produce(self, topic, seconds, rate=None):
        self.create(topic, PARTITIONS, f"retention.bytes={RETAINED_BYTES}")
        found = {"records_per_s": self.warm_up()}
        for load_s in (UNTIL_RETENTION_S, max(seconds, WITH_RETENTION_MIN_S)):
            records = int(found["records_per_s"] * load_s)
            found = self.bench("produce", ["--topic", topic, "--records", records])
        return found


def bench(program, what, flags, env=None, within=COMMAND_WITHIN_S):
    """Runs one of the `tidelog bench` and gives what it measured."""
    command = [program, "bench", what, *flags, "-o", "json"]
    return json.loads(run_tool(command, within, env=env))["item"]
