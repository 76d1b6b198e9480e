"""The Celery application of test_celery.py. Celery reads the broker from CELERY_BROKER_URL."""

import os

from celery import Celery, Task

app = Celery("celery_tasks", backend="rpc://")
app.conf.update(
    task_acks_late=True,
    task_default_queue=os.environ["QUEUE"],
    task_default_queue_type=os.environ["QUEUE_TYPE"],
    task_default_exchange_type="topic",
    broker_transport_options={"confirm_publish": True},
)


@app.task
def add(left: int, right: int) -> int:
    return left + right


@app.task(bind=True)
def succeed_on_third_attempt(task: Task) -> int:
    if task.request.retries < 2:
        raise task.retry(countdown=1)
    return task.request.retries


if __name__ == "__main__":
    sums = [add.delay(number, number) for number in range(20)]
    print("sums", sum(result.get(timeout=120) for result in sums))
    print("chain", (add.s(1, 2) | add.s(4))().get(timeout=60))
    print("retries", succeed_on_third_attempt.delay().get(timeout=60))
    print("ping", app.control.ping(timeout=60, limit=1))
