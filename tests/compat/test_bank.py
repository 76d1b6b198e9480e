"""Bank transfers under SIGKILL, with each transactional client.

A worker consumes a transfer, `NUMBER PAYER PAYEE AMOUNT`, and in one transaction commits its offset
and writes a debit and a credit to the ledger. It aborts 10 % of its transactions on purpose, and
prints the outcome of each. It exits on any error that its client does not retry.
"""

import random
import sys
from collections import Counter
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest
from harness.clusters import Cluster, Tidelog
from harness.installed import Installed
from harness.processes import TIMEOUT_S, Command, Process, wait_until
from harness.rdkafka import Rdkafka
from harness.transactions import has_open_transaction, read_all

WORKERS = 4
ACCOUNTS = 100
GROUP = "tellers"


class Workers:
    """Keeps one process running for each transactional id, as a supervisor would."""

    def __init__(self, command: Command, folder: Path) -> None:
        self._command, self._folder = command, folder
        self._processes = [self._start(number) for number in range(WORKERS)]
        self.failures = 0

    def outcomes(self) -> Counter[str]:
        """Restarts the workers that have exited, and counts the transactions so far."""
        for number, process in enumerate(self._processes):
            if process.has_exited():
                self.failures += 1
                self.kill_and_restart(number)
        return Counter(line for process in self._processes for line in process.lines())

    def kill_and_restart(self, number: int) -> None:
        self._processes[number].kill()
        self._processes[number] = self._start(number)

    def close(self) -> None:
        for process in self._processes:
            process.kill()

    def _start(self, number: int) -> Process:
        name = f"teller-{number}"
        return Process([*self._command, name], self._folder / name)


def worker_command(client: str, installed: Installed, cluster: Cluster) -> Command:
    if client == "librdkafka":
        return [
            sys.executable,
            "-P",
            Path(__file__).parent / "harness/teller.py",
            cluster.bootstrap,
        ]
    if client == "sarama":
        return [*installed.sarama(), "teller", cluster.bootstrap]
    if client != "rust":
        return [*installed.java(client, "clients"), "Teller", cluster.bootstrap]
    assert isinstance(cluster, Tidelog)
    example = cluster.binary.parent / "examples/teller"
    if not example.exists():
        pytest.skip("needs `cargo build --example teller`")
    return [example, cluster.cli.bootstrap]


def request_transfers(rdkafka: Rdkafka, topic: str, count: int) -> list[tuple[str, str]]:
    """Writes the transfers, and returns the key and value of each expected ledger record."""
    producer, draw, ledger = rdkafka.producer(enable_idempotence=True), random.Random(1), []
    for number in range(count):
        (payer, payee), amount = draw.sample(range(ACCOUNTS), 2), draw.randint(1, 500)
        producer.produce(topic, f"{number} {payer} {payee} {amount}", partition=number % WORKERS)
        ledger += [(str(payer), f"{number} -{amount}"), (str(payee), f"{number} {amount}")]
    assert producer.flush(TIMEOUT_S) == 0
    return ledger


def kill_in_turn(cluster: Cluster, workers: Workers, transfers: int, kills: int) -> None:
    """Kills a worker, and then two brokers, and so on. Each broker leads partitions and
    coordinators. A broker stays down until the workers have made progress without it."""

    def wait_for_commits(count: float) -> None:
        wait_until(lambda: workers.outcomes()["committed"] >= count, "commits", 3 * TIMEOUT_S)

    step = transfers / (kills + 2)
    for kill in range(kills):
        wait_for_commits((kill + 0.5) * step)
        if kill % 3 == 0:
            workers.kill_and_restart(kill % WORKERS)
            continue
        broker = cluster.ids[(kill + kill // 3) % len(cluster.ids)]
        cluster.brokers[broker].kill()
        wait_for_commits((kill + 1) * step)
        cluster.start(broker)
        cluster.wait_until_healthy()


@pytest.mark.parametrize(
    ("client", "transfers", "kills"),
    [
        pytest.param("librdkafka", 500, 3),
        pytest.param("rust", 1_000, 3, marks=pytest.mark.tidelog_only),
        pytest.param("librdkafka", 20_000, 30, marks=pytest.mark.slow),
        pytest.param("rust", 20_000, 30, marks=[pytest.mark.slow, pytest.mark.tidelog_only]),
        pytest.param("kafka4", 20_000, 30, marks=pytest.mark.jvm),
        pytest.param("kafka3", 2_000, 6, marks=pytest.mark.jvm),
        pytest.param("sarama", 2_000, 6, marks=pytest.mark.slow),
    ],
)
def test_each_transfer_is_booked_exactly_once(
    installed: Installed,
    own_cluster: Cluster,
    report: Callable[[str], None],
    tmp_path: Path,
    client: str,
    transfers: int,
    kills: int,
) -> None:
    command = worker_command(client, installed, own_cluster)
    with closing(Rdkafka(own_cluster.bootstrap)) as rdkafka:
        requests, ledger = rdkafka.create_topic(WORKERS), rdkafka.create_topic(6)
        expected = request_transfers(rdkafka, requests, transfers)
        with closing(Workers([*command, requests, ledger, GROUP], tmp_path)) as workers:
            kill_in_turn(own_cluster, workers, transfers, kills)
            at_last_kill = workers.outcomes()["committed"]

            def is_done() -> bool:
                workers.outcomes()
                return sum(rdkafka.committed(GROUP, requests).values()) == transfers

            wait_until(is_done, "the last transfer", 3 * TIMEOUT_S)
            wait_until(lambda: not has_open_transaction(rdkafka, ledger), "the last markers")
            outcomes = workers.outcomes()
        booked = [(it.key().decode(), it.value().decode()) for it in read_all(rdkafka, ledger)]

    assert sum(int(value.split()[1]) for _, value in booked) == 0
    assert sorted(booked) == sorted(expected)
    assert outcomes["aborted"] > 0
    if isinstance(own_cluster, Tidelog):
        unfinished = ("transaction", "list")
        wait_until(lambda: not own_cluster.cli.query(*unfinished), "all transactions to end")
    report(
        f"{client}: {dict(outcomes)}, {kills} kills within the first {at_last_kill} commits, "
        f"{workers.failures} workers exited on an error"
    )
