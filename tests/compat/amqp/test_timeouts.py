"""The time within which a consumer must ack. RabbitMQ checks it only once a minute."""

import pytest
from harness.amqp import closes, declare, get, send

pytestmark = pytest.mark.tidelog_only


def test_each_queue_has_its_own_timeout(channel, clients):
    patient, unlimited, hasty = [
        declare(channel, {"x-consumer-timeout": ms}) for ms in (2**62, 0, 200)
    ]
    for queue in (patient, unlimited, hasty):
        send(channel, queue, b"kept")
    consumer = clients.channel(2)
    get(consumer, patient)
    get(consumer, unlimited)
    with closes(consumer, 406, "delivery 3 timed out"):
        get(consumer, hasty)
    assert get(channel, hasty, auto_ack=True).method.redelivered


def test_an_invalid_timeout_is_refused(channel):
    with closes(channel, 406, "x-consumer-timeout"):
        declare(channel, {"x-consumer-timeout": "long"})
