"""Clusters in several racks: what health reports, and what the controller repairs by itself."""

import json
from contextlib import closing
from urllib.request import urlopen

import pytest
from harness.clusters import Tidelog
from harness.processes import TIMEOUT_S, run, wait_until
from harness.rdkafka import Rdkafka
from harness.records import numbered

pytestmark = [pytest.mark.tidelog_only, pytest.mark.slow]


class Racked(Tidelog):
    """Brokers 1 to 3 form the cluster, and the others join it. `racks` has a letter for each."""

    def __init__(self, folder, binary, racks, running, respread_after):
        super().__init__(folder, binary, size=len(racks))
        self.racks = dict(zip(self.ids, racks, strict=True))
        self.respread_after = respread_after
        self.ids = range(1, running + 1)

    def grow(self, running):
        added, self.ids = range(self.ids.stop, running + 1), range(1, running + 1)
        for broker in added:
            self._configure(broker)
            self.start(broker)
        self.wait_until_healthy()

    def in_rack(self, rack):
        return [broker for broker in self.ids if self.racks[broker] == rack]

    def health(self):
        done = run([*self.cli.command, "cluster", "health", "-o", "json"], check=False)
        return json.loads(done.stdout)["item"] if done.stdout else {"status": "unreachable"}

    def warnings(self):
        return "\n".join(self.health()["warnings"])

    def dependent_raft_groups(self):
        live = (broker for broker, process in self.brokers.items() if not process.has_exited())
        pages = (urlopen(f"http://{self.listeners['http'][b]}/metrics").read() for b in live)
        lines = (line.split() for page in pages for line in page.splitlines())
        return sum(int(it[1]) for it in lines if it[:1] == [b"tidelog_rack_dependent_raft_groups"])

    def _settings(self, broker):
        internal = self.listeners["internal"]
        members = f"initial_brokers = {[f'{one}@{internal[one]}' for one in (1, 2, 3)]}"
        if broker > 3:
            members = f"seeds = {[internal[one] for one in (1, 2, 3)]}"
        lines = super()._settings(broker).splitlines()
        lines = [members if line.startswith("initial_brokers") else line for line in lines]
        lines.append(f'replicas.respread_after = "{self.respread_after}"')
        lines.append("groups.coordinators = 2")
        if self.racks[broker] != "-":
            lines.append(f'rack = "{self.racks[broker]}"')
        return "\n".join(lines)


def test_a_cluster_that_grows_out_of_one_rack_survives_the_loss_of_any(pytestconfig, tmp_path):
    cluster = Racked(tmp_path, pytestconfig.getoption("binary"), "aaabbc", 3, "0ms")
    with cluster, closing(Rdkafka(",".join(cluster.addresses[b] for b in (1, 2, 3)))) as first:
        topic = first.create_topic(partitions=4)
        first.commit("billing", topic, 0)
        assert cluster.warnings() == ""
        cluster.grow(5)
        assert "two racks" in cluster.warnings()
        cluster.grow(6)
        assert 'the loss of rack "a" would stop' in cluster.warnings()
        assert f"2 of the coordinators, {topic}/0" in cluster.warnings()
        assert not cluster.cli.succeeds("cluster", "can-stop", "--rack", "a")

        cluster.cli.run("cluster", "rebalance", "-y")
        wait_until(lambda: cluster.warnings() == "", "all moves", 2 * TIMEOUT_S)
        assert cluster.dependent_raft_groups() == 0
        for count, rack in enumerate("abc", start=1):
            cluster.cli.run("cluster", "can-stop", "--rack", rack, "--wait", "1m")
            for broker in cluster.in_rack(rack):
                cluster.brokers[broker].kill()
            wait_until(lambda: cluster.health()["status"] == "degraded", "new leaders")
            with closing(Rdkafka(cluster.bootstrap)) as rdkafka:
                for partition in range(4):
                    rdkafka.produce(topic, numbered(1, start=count - 1), partition)
                    assert len(rdkafka.consume(topic, count, partition)) == count
                rdkafka.commit("billing", topic, count)
            cluster.cli.run("topic", "config", topic, "--set", f"retention.ms={count}000000", "-y")
            for broker in cluster.in_rack(rack):
                cluster.start(broker)
            cluster.wait_until_healthy()


def test_a_topic_from_a_rack_outage_is_spread_again_by_itself(pytestconfig, tmp_path):
    with Racked(tmp_path, pytestconfig.getoption("binary"), "abca", 4, "10s") as cluster:
        cluster.brokers[3].kill()
        wait_until(lambda: cluster.health().get("dead_brokers") == [3], "the outage")
        cluster.cli.run("topic", "create", "orders", "-p", 20)
        cluster.cli.run("produce", "orders", "-p", 0, stdin="kept\n")
        assert 'rack "a" would stop orders/0, ' in cluster.warnings()
        assert "and 15 more" in cluster.warnings()
        assert cluster.dependent_raft_groups() == 20
        cluster.start(3)
        wait_until(lambda: cluster.warnings() == "", "the moves", 2 * TIMEOUT_S)
        cluster.cli.run("cluster", "can-stop", "--rack", "a", "--wait", "1m")
        assert cluster.cli.run("consume", "orders", "--from", "start", "--until", "end") == "kept\n"


def test_a_missing_or_unknown_rack_is_named(pytestconfig, tmp_path):
    with Racked(tmp_path, pytestconfig.getoption("binary"), "ab-", 3, "10m") as cluster:
        assert cluster.warnings() == "only some brokers have a rack: set rack on broker 3"
        refused = run([*cluster.cli.command, "cluster", "can-stop", "--rack", "x"], check=False)
        assert 'no broker is in rack x: the racks are {"a", "b"}' in refused.stderr
