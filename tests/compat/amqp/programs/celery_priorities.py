"""A Celery application with task priorities. Celery reads the broker from CELERY_BROKER_URL."""

import os

from celery import Celery

app = Celery("celery_priorities")
app.conf.update(
    task_acks_late=True,
    task_default_queue=os.environ["QUEUE"],
    task_queue_max_priority=10,
    worker_prefetch_multiplier=1,
    broker_transport_options={"confirm_publish": True},
)


@app.task(name="note")
def note(text: str) -> None:
    with open(os.environ["NOTES"], "a") as notes:
        print(text, file=notes)


if __name__ == "__main__":
    note.apply_async(["countdown"], countdown=int(os.environ["COUNTDOWN_S"]))
    for priority in (0, 9, 5, 0, 9):
        note.apply_async([f"priority {priority}"], priority=priority)
