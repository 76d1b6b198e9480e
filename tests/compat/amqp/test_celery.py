"""Celery, with its results, retries, events and remote control all over AMQP."""

import sys
from pathlib import Path

import pytest
from harness.amqp import Pika
from harness.processes import TIMEOUT_S, Process, run
from harness.rdkafka import unique

pytestmark = pytest.mark.slow

PROGRAMS = Path(__file__).parent / "programs"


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
