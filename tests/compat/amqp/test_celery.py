"""Celery, with its results, retries, events and remote control all over AMQP."""

import os
import sys
from contextlib import closing
from pathlib import Path

import pytest
from harness.amqp import Pika, WithTimeout
from harness.processes import TIMEOUT_S, Process, run
from harness.rdkafka import unique

pytestmark = pytest.mark.slow

PROGRAMS = Path(__file__).parent / "programs"

# Set this above 1800 to outlast the default consumer timeout.
COUNTDOWN_S = int(os.environ.get("CELERY_COUNTDOWN_S", "30"))


# With quorum queues, Celery delays a retry in a chain of 28 queues that dead-letter to each other.
@pytest.mark.parametrize("queue_type", ["classic", "quorum"])
def test_a_worker_runs_tasks_from_another_broker(
    clients: Pika, tmp_path: Path, queue_type: str
) -> None:
    env = {"PYTHONPATH": str(PROGRAMS), "QUEUE": unique("tasks"), "QUEUE_TYPE": queue_type}
    command = [sys.executable, "-m", "celery", "--app", "celery_tasks", "worker", "--task-events"]
    command += ["--pool", "threads", "--hostname", f"{queue_type}@test", "--loglevel", "info"]
    worker_env = env | {"CELERY_BROKER_URL": clients.url(1)}
    with Process(command, tmp_path / "worker", worker_env) as worker:
        worker.wait_until(lambda: " ready." in worker.stderr(), "the worker", 2 * TIMEOUT_S)
        caller = [sys.executable, PROGRAMS / "celery_tasks.py"]
        output = run(caller, env=env | {"CELERY_BROKER_URL": clients.url(2)}).stdout
        assert "Traceback" not in worker.stderr()
    pong = [{f"{queue_type}@test": {"ok": "pong"}}]
    assert output.splitlines() == ["sums 380", "chain 7", "retries 2", f"ping {pong}"]


@pytest.mark.tidelog_only
@pytest.mark.parametrize("timeout", ["4h", "1s"])
def test_tasks_run_by_priority_and_a_countdown_needs_the_consumer_timeout(
    pytestconfig: pytest.Config, tmp_path: Path, timeout: str
) -> None:
    notes = tmp_path / "notes"
    notes.touch()
    env = {"PYTHONPATH": str(PROGRAMS), "QUEUE": "tasks", "NOTES": str(notes)}
    command = [sys.executable, "-m", "celery", "--app", "celery_priorities", "worker"]
    command += ["--pool", "threads", "--concurrency", "1"]
    cluster = WithTimeout(tmp_path, pytestconfig.getoption("binary"), timeout)
    with cluster, closing(Pika(cluster)) as clients:
        env |= {"CELERY_BROKER_URL": clients.url(), "COUNTDOWN_S": str(COUNTDOWN_S)}
        run([sys.executable, PROGRAMS / "celery_priorities.py"], env=env)
        with Process(command, tmp_path / "worker", env) as worker:
            if timeout == "1s":
                worker.wait_until(lambda: "within 1000 ms" in worker.stderr(), "the timeout")
                return
            worker.wait_until(
                lambda: "countdown" in notes.read_text(), "the task", COUNTDOWN_S + 2 * TIMEOUT_S
            )
            assert "Traceback" not in worker.stderr()
    priorities = [f"priority {priority}" for priority in (9, 9, 5, 0, 0)]
    assert notes.read_text().splitlines() == [*priorities, "countdown"]
