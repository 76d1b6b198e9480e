"""Debezium's PostgreSQL connector in Kafka Connect, while a broker and the worker are killed."""

import json
import random
import threading
from collections import defaultdict
from collections.abc import Callable, Iterable
from contextlib import closing
from pathlib import Path

import pytest
from harness.clusters import Cluster
from harness.connect import Connect
from harness.installed import Installed
from harness.postgres import USER, Postgres
from harness.processes import TIMEOUT_S, Process
from harness.rdkafka import Rdkafka
from harness.transactions import read_all

pytestmark = pytest.mark.jvm

TOPIC = "shop.public.orders"
PARTITIONS = 3
SNAPSHOT_ROWS = 100
JSON_CONVERTER = "org.apache.kafka.connect.json.JsonConverter"

# Debezium's operation code, the row's id, and its version. No two changes are equal.
Change = tuple[str, int, int]


class Orders:
    """A table that changes from `start` until `close`. `changes` lists the committed changes."""

    def __init__(self, postgres: Postgres) -> None:
        postgres.execute(f"""
            create table orders (id int primary key, version int not null);
            alter table orders replica identity full;
            insert into orders select generate_series(1, {SNAPSHOT_ROWS}), 0;
        """)
        self._postgres = postgres
        self._versions = dict.fromkeys(range(1, SNAPSHOT_ROWS + 1), 0)
        self.changes: list[Change] = [("r", row, 0) for row in self._versions]
        self._draw = random.Random(1)
        self._stop = threading.Event()
        self._writer = threading.Thread(target=self._write)

    def start(self) -> None:
        self._writer.start()

    def close(self) -> None:
        self._stop.set()
        if self._writer.is_alive():
            self._writer.join()

    def _write(self) -> None:
        while not self._stop.wait(0.2):
            statements = "".join(self._next_statement() for _ in range(20))
            self._postgres.execute(f"{statements} begin; delete from orders; rollback;")

    def _next_statement(self) -> str:
        operation = self._draw.choice("ccuuud")
        row = self._draw.choice(list(self._versions))
        if operation == "c":
            row = len(self.changes) + 1
            self._versions[row] = 0
            statement = f"insert into orders values ({row}, 0);"
        elif operation == "u":
            self._versions[row] += 1
            statement = f"update orders set version = version + 1 where id = {row};"
        else:
            statement = f"delete from orders where id = {row};"
        self.changes.append((operation, row, self._versions[row]))
        if operation == "d":
            del self._versions[row]
        return statement


def delivered(rdkafka: Rdkafka) -> list[Change]:
    """The committed change events, without the tombstones that follow deletions."""
    events = [json.loads(each.value()) for each in read_all(rdkafka, TOPIC) if each.value()]
    rows = [event["after"] or event["before"] for event in events]
    return [(event["op"], row["id"], row["version"]) for event, row in zip(events, rows)]


def by_row(changes: Iterable[Change]) -> dict[int, list[Change]]:
    histories = defaultdict(list)
    for change in changes:
        histories[change[1]].append(change)
    return histories


def connector(postgres: Postgres, exactly_once: bool) -> dict[str, str]:
    return {
        "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
        "plugin.name": "pgoutput",
        "database.hostname": "127.0.0.1",
        "database.port": str(postgres.port),
        "database.user": USER,
        "database.dbname": "postgres",
        "topic.prefix": "shop",
        "topic.creation.default.partitions": str(PARTITIONS),
        "topic.creation.default.replication.factor": "3",
        "key.converter": JSON_CONVERTER,
        "value.converter": JSON_CONVERTER,
        "value.converter.schemas.enable": "false",
        "exactly.once.support": "required" if exactly_once else "requested",
    }


@pytest.mark.parametrize("exactly_once", [False, True], ids=["at-least-once", "exactly-once"])
def test_every_change_arrives_across_a_broker_kill_and_a_worker_restart(
    installed: Installed,
    kafka_bin: Path,
    own_cluster: Cluster,
    report: Callable[[str], None],
    tmp_path: Path,
    exactly_once: bool,
) -> None:
    plugins = tmp_path / "plugins"
    plugins.mkdir()
    (plugins / "debezium").symlink_to(installed.jars("debezium"))
    settings = f"""\
plugin.path={plugins}
exactly.once.source.support={"enabled" if exactly_once else "disabled"}
scheduled.rebalance.max.delay.ms=0
"""
    connect = Connect(kafka_bin, own_cluster.bootstrap, "connect", tmp_path, settings)
    with (
        closing(Rdkafka(own_cluster.bootstrap)) as rdkafka,
        Postgres() as postgres,
        closing(Orders(postgres)) as orders,
    ):

        def catch_up(worker: Process) -> None:
            """Waits for every change so far."""
            expected = set(orders.changes)
            has_all = lambda: expected <= set(delivered(rdkafka))
            worker.wait_until(has_all, f"{len(expected)} changes", 3 * TIMEOUT_S)

        def wait_for_new_changes(worker: Process) -> None:
            count = len(orders.changes) + 100
            worker.wait_until(lambda: len(orders.changes) >= count, "more changes to the table")
            catch_up(worker)

        with connect.start_worker() as worker:
            connect.create(worker, "orders", connector(postgres, exactly_once))
            rdkafka.wait_for_topic(TOPIC, PARTITIONS)
            catch_up(worker)
            orders.start()
            wait_for_new_changes(worker)
            broker = rdkafka.leader(TOPIC)
            own_cluster.brokers[broker].kill()
            wait_for_new_changes(worker)
            own_cluster.start(broker)
            own_cluster.wait_until_healthy()

        with connect.start_worker() as worker:
            wait_for_new_changes(worker)
            orders.close()
            catch_up(worker)
        changes = delivered(rdkafka)

    # A restarted connector repeats the changes after its last stored position.
    first_deliveries = changes if exactly_once else dict.fromkeys(changes)
    assert by_row(first_deliveries) == by_row(orders.changes)
    report(f"Debezium: {len(orders.changes)} changes, {len(changes)} events")
