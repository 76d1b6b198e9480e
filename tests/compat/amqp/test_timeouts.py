"""The time within which a client must ack or commit. RabbitMQ checks it only once a minute."""

from contextlib import closing

import pytest
from harness.amqp import Pika, WithTimeout, closes, declare, get, ready, send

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


def test_an_abandoned_transaction_times_out(pytestconfig, tmp_path):
    cluster = WithTimeout(tmp_path, pytestconfig.getoption("binary"), "500ms")
    with cluster, closing(Pika(cluster)) as clients:
        tx = clients.channel()
        queue = declare(tx)
        tx.tx_select()
        with closes(tx, 406, "not committed within 500 ms"):
            send(tx, queue, b"abandoned")
        assert ready(clients.channel(), queue) == 0
