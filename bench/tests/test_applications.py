"""The loads with compression, several consumers, TLS and queues, and the chart of their ratios."""

import sys
import tomllib
import unittest
import xml.etree.ElementTree as xml
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest import mock

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from tidebench import options, perf_test, ratios
from tidebench.counters import Counters
from tidebench.peers import NAMES, contenders
from tidebench.peers.tidelog import TidelogKafkaCluster
from tidebench.processes import Failed
from tidebench.session import Session
from tidebench.workloads import WORKLOADS

REPORT = (
    "id: test, time 2.000 s, sent: {0} msg/s, confirmed: {0} msg/s, nacked: 0 msg/s, received: {1} "
    "msg/s, min/median/75th/95th/99th/max consumer latency: 1/2000/3/4/9000/10000 µs, "
    "confirm latency: 5/6/7/8/9/10 µs"
)


def results_of(*runs):
    session = Session(options.parse([]), Path())
    session.runs = [
        {"contender": name, "figure": figure, "values": values} for name, figure, values in runs
    ]
    described = {name: {"label": name} for name, _, _ in runs}
    return {"contenders": described, "summary": session.summary()}


class Loads(unittest.TestCase):
    def test_each_load_has_its_own_title_and_so_its_own_warm_up(self):
        self.assertEqual(len({load.title() for load in WORKLOADS.values()}), len(WORKLOADS))

    def test_no_system_runs_a_load_without_its_flags(self):
        special = {name for name, load in WORKLOADS.items() if load.needs_kafka_protocol}
        self.assertLessEqual({"fetch", "group-tls", "group-lz4", "three-groups"}, special)
        having = [it.name for it in contenders(NAMES, options.parse([])) if special & {*it.figures}]
        self.assertEqual(having, ["tidelog-kafka", "kafka", "kafka-flush"])

    def test_a_secured_cluster_requires_tls_from_clients_and_brokers(self):
        data = Path(self.enterContext(TemporaryDirectory()))
        with mock.patch("tidebench.peers.tidelog.run_tool", return_value="0" * 64):
            TidelogKafkaCluster(Path("tidelog"), data, data, is_secured=True)
        config = tomllib.loads((data / "2.toml").read_text())
        for tls in (config["tls"], config["listener"]["internal"]["tls"]):
            self.assertEqual(tls["mode"], "require")
            self.assertIn("BEGIN CERTIFICATE", Path(tls["cert"]).read_text())
        self.assertEqual(config["security"]["authorization"], "enforce")


class Counting(unittest.TestCase):
    def test_bytes_count_per_replica_when_written_and_once_when_read(self):
        before, after = Counters(100, 10, 0, 0), Counters(300, 60, 6144, 1536)
        self.assertEqual(
            after.since(before, WORKLOADS["rate-100"], 1),
            {"idle_percent": 25, "written_per_byte": 2},
        )
        self.assertEqual(
            after.since(before, WORKLOADS["fetch"], 1), {"idle_percent": 25, "read_per_byte": 1.5}
        )


class Queues(unittest.TestCase):
    def test_only_messages_that_were_confirmed_and_delivered_count(self):
        lines = ["starting consumer", REPORT.format(500, 100), REPORT.format(500, 300)]
        found = perf_test.summarize(list(perf_test.parse(lines)), cpu_s=0.4)
        self.assertEqual(found, {"records_per_s": 200, "cpu_us": 1000, "p50_ms": 2, "p99_ms": 9})

    def test_a_worker_alone_counts_its_deliveries_while_the_backlog_lasts(self):
        def report(received):
            return "id: test, time 2.000 s, " + REPORT[REPORT.index("received") :].format(
                0, received
            )

        found = perf_test.summarize(list(perf_test.parse([report(100), report(300)])), cpu_s=0.4)
        self.assertEqual(found, {"records_per_s": 200, "cpu_us": 1000})
        with self.assertRaises(Failed):
            perf_test.summarize(list(perf_test.parse([report(100), report(0)])), cpu_s=1)

    def test_a_load_without_deliveries_fails(self):
        with self.assertRaises(Failed):
            perf_test.summarize(list(perf_test.parse([REPORT.format(500, 0)])), cpu_s=1)


class Ratios(unittest.TestCase):
    def test_more_throughput_and_less_latency_are_both_above_one(self):
        results = results_of(
            ("tidelog-kafka", "saturated-8", {"records_per_s": 300}),
            ("kafka", "saturated-8", {"records_per_s": 100}),
            ("tidelog-kafka", "group", {"p99_ms": 10}),
            ("kafka", "group", {"p99_ms": 20}),
            ("tidelog-amqp", "queue", {"records_per_s": 50}),
            ("rabbitmq", "queue", {"records_per_s": 100}),
        )
        pairs = [("saturated-8", "kafka"), ("group", "kafka"), ("queue", "rabbitmq")]
        bars = [ratios.bar_of(results, *pair) for pair in pairs]
        self.assertEqual([bar.median for bar in bars], [3, 2, 0.5])
        self.assertEqual(results["summary"]["queue"]["records_per_s"]["rabbitmq"]["ratio"], 2)
        xml.fromstring(ratios.chart(results))

    def test_a_lead_and_a_loss_point_away_from_one(self):
        results = results_of(
            ("tidelog-kafka", "saturated-8", {"records_per_s": 200}),
            ("kafka", "saturated-8", {"records_per_s": 100}),
            ("tidelog-kafka", "fetch", {"records_per_s": 50}),
            ("kafka", "fetch", {"records_per_s": 100}),
        )
        bars = xml.fromstring(ratios.chart(results)).findall("{*}rect")
        (lead_x, lead), (loss_x, loss) = [
            (float(bar.get("x")), float(bar.get("width"))) for bar in bars
        ]
        self.assertEqual((loss_x + loss, loss), (lead_x, lead))

    def test_a_system_alone_has_no_chart(self):
        self.assertIsNone(ratios.chart(results_of(("tidelog", "group", {"p99_ms": 10}))))
