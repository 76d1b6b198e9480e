"""The examples in examples/streaming, while their worker and a broker are killed."""

import random
import shutil
import threading
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource
from harness.clusters import Cluster
from harness.processes import TIMEOUT_S, Process, run, wait_until
from harness.rdkafka import Rdkafka, result
from harness.transactions import has_open_transaction, read_all, values

pytestmark = pytest.mark.jvm

RUN = Path(__file__).parents[2] / "examples/streaming/run"
CARDS = 50
LONG_TIMEOUT_S = 3 * TIMEOUT_S
# A static member takes over at once after a SIGKILL, instead of after the session timeout.
STATIC_MEMBER = "group.instance.id=worker"


def suspicious(payments: list[str]) -> list[str]:
    """The payments that are at least the fourth of their card within 60 s."""
    times: defaultdict[str, list[int]] = defaultdict(list)
    found = []
    for payment in payments:
        _, card, time_ms = payment.split()
        times[card].append(int(time_ms))
        if sum(int(time_ms) - earlier < 60_000 for earlier in times[card][-10:]) > 3:
            found.append(payment)
    return found


def receipts(payments: list[str]) -> list[str]:
    return [f"receipt for {payment.split()[0]}" for payment in payments]


class Pipeline:
    """One example, with payments that arrive until `finish`."""

    def __init__(self, cluster: Cluster, folder: Path) -> None:
        self.cluster, self.folder = cluster, folder
        self.rdkafka = Rdkafka(cluster.bootstrap)
        self.input, self.output = self.rdkafka.create_topic(4), self.rdkafka.create_topic(2)
        self.worker: Process | None = None
        self._payments: list[str] = []
        self._stop = threading.Event()
        self._payer = threading.Thread(target=self._pay)
        self._payer.start()

    def start(self, engine: str, *settings: str) -> Process:
        """Starts the example, and waits until it has committed something."""
        run([RUN, engine], timeout=10 * TIMEOUT_S)
        command = [RUN, engine, self.cluster.bootstrap, self.input, self.output, *settings]
        self.worker = Process(command, self.folder / engine)
        self.wait_for_progress()
        return self.worker

    def wait_for_progress(self) -> None:
        assert self.worker
        before = len(read_all(self.rdkafka, self.output))
        grew = lambda: len(read_all(self.rdkafka, self.output)) > before + 100
        self.worker.wait_until(grew, "more output", LONG_TIMEOUT_S)

    def kill_worker(self) -> None:
        """Kills the worker, most likely in the middle of a transaction."""
        assert self.worker
        wait_until(lambda: has_open_transaction(self.rdkafka, self.output), "a transaction")
        self.worker.kill()

    def kill_a_leader(self) -> None:
        broker = self.rdkafka.leader(self.output)
        self.cluster.brokers[broker].kill()
        self.wait_for_progress()
        self.cluster.start(broker)
        self.cluster.wait_until_healthy()

    def move(self, cluster: Cluster, promote: Callable[[], object]) -> None:
        """Pauses the payments for `promote`, and continues them in `cluster`."""
        self.close()
        promote()
        self.cluster = cluster
        self.rdkafka = Rdkafka(cluster.bootstrap)
        self._stop.clear()
        self._payer = threading.Thread(target=self._pay)
        self._payer.start()

    def finish(self, rule: Callable[[list[str]], list[str]]) -> str:
        """Stops the payments, and compares the committed output with the offline answer."""
        assert self.worker
        self._stop.set()
        self._payer.join()
        assert values(self.rdkafka, self.input) == sorted(self._payments)
        expected = sorted(rule(self._payments))
        has_all = lambda: set(expected) <= set(values(self.rdkafka, self.output))
        self.worker.wait_until(has_all, "the last output", LONG_TIMEOUT_S)
        wait_until(lambda: not has_open_transaction(self.rdkafka, self.output), "the last markers")
        assert values(self.rdkafka, self.output) == expected
        aborted = len(read_all(self.rdkafka, self.output, "read_uncommitted")) - len(expected)
        return f"{len(self._payments)} payments, {len(expected)} committed, {aborted} aborted"

    def close(self) -> None:
        self._stop.set()
        self._payer.join()
        if self.worker:
            self.worker.kill()
        self.rdkafka.close()

    def _pay(self) -> None:
        producer, draw = self.rdkafka.producer(enable_idempotence=True), random.Random(1)
        while not self._stop.wait(0.005):
            number, card = len(self._payments), f"card-{draw.randrange(CARDS)}"
            self._payments.append(f"payment-{number} {card} {number * 400}")
            producer.produce(self.input, self._payments[-1], card)
        producer.flush(TIMEOUT_S)


@pytest.fixture
def pipeline(own_cluster: Cluster, tmp_path: Path) -> Iterator[Pipeline]:
    if not (shutil.which("mvn") and shutil.which("javac")):
        pytest.skip("needs a JDK and Maven")
    with closing(Pipeline(own_cluster, tmp_path)) as started:
        yield started


def test_flink_resumes_from_a_checkpoint_and_a_savepoint(
    pipeline: Pipeline, report: Callable[[str], None]
) -> None:
    pipeline.start("flink")
    pipeline.kill_worker()
    worker = pipeline.start("flink")
    pipeline.kill_a_leader()
    worker.send("stop")
    worker.wait_for_success(LONG_TIMEOUT_S)
    worker = pipeline.start("flink")
    resumed = [line.split("-")[0] for line in worker.lines()]
    assert resumed == ["resuming from chk", "resuming from savepoint"]
    report(f"Flink: {pipeline.finish(suspicious)}")


def test_streams_restores_from_its_compacted_changelog(
    pipeline: Pipeline, report: Callable[[str], None]
) -> None:
    rdkafka, changelog = pipeline.rdkafka, f"{pipeline.output}-streams-history-changelog"
    pipeline.start("streams", STATIC_MEMBER, "state.dir=first")
    eager = {"segment.ms": "1000", "min.cleanable.dirty.ratio": "0"}
    set_to = AlterConfigOpType.SET
    entries = [ConfigEntry(*entry, incremental_operation=set_to) for entry in eager.items()]
    resource = ConfigResource("topic", changelog, incremental_configs=entries)
    result(rdkafka.admin.incremental_alter_configs([resource]))
    pipeline.kill_a_leader()

    def is_compacted() -> bool:
        return all(message.offset() > 0 for message in read_all(rdkafka, changelog))

    wait_until(is_compacted, "the changelog's compaction", LONG_TIMEOUT_S)
    pipeline.kill_worker()
    pipeline.start("streams", STATIC_MEMBER, "state.dir=second")
    report(f"Kafka Streams: {pipeline.finish(suspicious)}")


def test_pekko_writes_one_receipt_per_payment(
    pipeline: Pipeline, report: Callable[[str], None]
) -> None:
    pipeline.start("pekko", STATIC_MEMBER)
    pipeline.kill_worker()
    pipeline.start("pekko", STATIC_MEMBER)
    pipeline.kill_a_leader()
    report(f"Pekko: {pipeline.finish(receipts)}")
