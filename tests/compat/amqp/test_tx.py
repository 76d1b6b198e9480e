"""Transactions: `tx.select`, `tx.commit` and `tx.rollback`."""

import pytest
from harness.amqp import (
    Channel,
    Inbox,
    Pika,
    bodies,
    closes,
    declare,
    declare_exchange,
    drain,
    get,
    numbers,
    ready,
    send,
)
from harness.processes import wait_until


@pytest.fixture
def tx(clients: Pika) -> Channel:
    """A transactional channel to broker 2."""
    opened = clients.channel(2)
    opened.tx_select()
    return opened


def test_only_committed_messages_arrive(channel: Channel, tx: Channel, queue: str) -> None:
    send(tx, queue, b"rolled back")
    tx.tx_rollback()
    tx.tx_commit()
    send(tx, queue, *numbers(20))
    tx.tx_select()
    assert ready(tx, queue) == 0
    tx.tx_commit()
    assert ready(channel, queue) == 20
    send(tx, queue, b"abandoned")
    tx.close()
    assert drain(channel, queue) == numbers(20)


def test_only_committed_acks_count(channel: Channel, tx: Channel, queue: str) -> None:
    send(channel, queue, *numbers(5))
    tags = [message.tag for message in Inbox(tx, queue).wait(5)]
    tx.basic_ack(tags[3], multiple=True)
    tx.tx_rollback()
    assert ready(tx, queue) == 0
    tx.basic_ack(tags[1], multiple=True)
    tx.basic_ack(tags[3])
    tx.tx_commit()
    tx.basic_ack(0, multiple=True)
    tx.close()
    wait_until(lambda: ready(channel, queue) == 2, "the unacked messages to return")
    assert drain(channel, queue) == [b"2", b"4"]


def test_nacks_wait_for_the_commit_and_a_later_multiple_ack_leaves_them_alone(
    channel: Channel, tx: Channel, queue: str
) -> None:
    work = declare(channel, {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": queue})
    send(channel, work, b"requeued", b"dead", b"acked")
    requeued, dead, acked = (get(tx, work).tag for _ in range(3))
    tx.basic_nack(requeued)
    tx.basic_reject(dead, requeue=False)
    tx.basic_ack(acked, multiple=True)
    assert (ready(tx, work), ready(tx, queue)) == (0, 0)
    tx.tx_commit()
    assert (get(channel, work).body, get(channel, queue).body) == (b"requeued", b"dead")
    tx.close()
    assert drain(channel, work) == []


def test_an_uncommitted_ack_still_counts_against_the_prefetch(
    channel: Channel, tx: Channel, queue: str
) -> None:
    send(channel, queue, *numbers(2))
    tx.basic_qos(prefetch_count=1)
    inbox = Inbox(tx, queue)
    tx.basic_ack(inbox.wait(1)[0].tag)
    assert ready(tx, queue) == 1
    tx.tx_commit()
    assert bodies(inbox.wait(2)) == numbers(2)


def test_recover_requeues_at_once_what_the_transaction_has_not_settled(
    channel: Channel, tx: Channel, queue: str
) -> None:
    send(channel, queue, b"acked", b"recovered")
    tx.basic_ack(get(tx, queue).tag)
    get(tx, queue)
    tx.basic_recover(requeue=True)
    assert get(channel, queue).body == b"recovered"
    tx.tx_commit()
    tx.close()
    assert drain(channel, queue) == []


def test_a_mandatory_message_is_returned_by_its_commit(tx: Channel, queue: str) -> None:
    returned = []
    tx.add_on_return_callback(lambda *message: returned.append(message[-1]))

    def returns() -> list[bytes]:
        ready(tx, queue)
        tx.connection.process_data_events()
        return returned

    tx.basic_publish("amq.direct", "nowhere", b"rolled back", mandatory=True)
    tx.tx_rollback()
    tx.basic_publish("amq.direct", "nowhere", b"stray", mandatory=True)
    assert returns() == []
    tx.tx_commit()
    assert returns() == [b"stray"]


def test_a_message_is_routed_when_it_is_published(channel: Channel, tx: Channel) -> None:
    exchange = declare_exchange(channel, "fanout")
    unbound, late = declare(channel), declare(channel)
    tx.queue_bind(unbound, exchange)
    tx.basic_publish(exchange, "", b"routed")
    tx.queue_unbind(unbound, exchange)
    tx.queue_bind(late, exchange)
    tx.tx_commit()
    assert (drain(channel, unbound), drain(channel, late)) == ([b"routed"], [])


def test_an_ack_for_a_deleted_queue_does_not_fail_the_commit(
    channel: Channel, tx: Channel, queue: str
) -> None:
    deleted = declare(channel)
    send(channel, deleted, b"input")
    tx.basic_ack(get(tx, deleted).tag)
    send(tx, queue, b"output")
    channel.queue_delete(deleted)
    tx.tx_commit()
    assert drain(channel, queue) == [b"output"]


def test_an_invalid_publish_discards_the_whole_transaction(
    channel: Channel, tx: Channel, queue: str
) -> None:
    send(tx, queue, b"valid")
    with closes(tx, 404):
        tx.basic_publish("none", "", b"invalid")
        tx.tx_commit()
    assert drain(channel, queue) == []


def test_a_commit_fails_if_a_full_queue_rejects_a_message(channel: Channel, tx: Channel) -> None:
    full = declare(channel, {"x-max-length": 1, "x-overflow": "reject-publish"})
    send(channel, full, b"in the way")
    send(tx, full, b"output")
    with closes(tx, 406):
        tx.tx_commit()
    assert drain(channel, full) == [b"in the way"]


@pytest.mark.tidelog_only
def test_a_failed_commit_acks_nothing(channel: Channel, tx: Channel, queue: str) -> None:
    full = declare(channel, {"x-max-length": 1, "x-overflow": "reject-publish"})
    send(channel, full, b"in the way")
    send(channel, queue, b"input")
    tx.basic_ack(get(tx, queue).tag)
    send(tx, full, b"output")
    with closes(tx, 406, full):
        tx.tx_commit()
    assert get(channel, queue).body == b"input"


@pytest.mark.tidelog_only
def test_the_memory_of_open_transactions_is_limited(
    clients: Pika, channel: Channel, queue: str
) -> None:
    def hold(mebibytes: int) -> Channel:
        opened = clients.channel()
        opened.tx_select()
        send(opened, queue, *[bytes(1 << 20)] * mebibytes)
        opened.basic_qos()
        return opened

    first, second, third = hold(31), hold(31), hold(0)
    send(channel, queue, bytes(3 << 20))
    with closes(third, 506, "the broker's uncommitted messages"):
        send(third, queue, bytes(3 << 20))
    first.tx_rollback()
    hold(31)
    with closes(second, 506, "half of limits.receive_bytes"):
        send(second, queue, bytes(2 << 20))
    assert ready(channel, queue) == 1
