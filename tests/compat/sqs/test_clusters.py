"""Tests that need clusters of their own."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from harness.clusters import Tidelog
from harness.rdkafka import Rdkafka

from .clients import Queue, bodies, connect

pytestmark = [pytest.mark.tidelog_only, pytest.mark.slow]


@pytest.fixture
def own_cluster(pytestconfig: pytest.Config, tmp_path: Path) -> Iterator[Tidelog]:
    with Tidelog(tmp_path, pytestconfig.getoption("binary"), ["sqs"]) as started:
        yield started


def test_receipts_order_and_deduplication_survive_the_leader(
    own_cluster: Tidelog, protocol: str
) -> None:
    addresses = own_cluster.listeners["sqs"]
    queue = Queue(connect(addresses[1]), FifoQueue="true", ContentBasedDeduplication="true")
    sent = {body: queue.send(body, MessageGroupId=body[0]) for body in ["a1", "b1", "a2"]}
    (held,) = queue.receive(VisibilityTimeout=600)
    queue.delete(queue.receive()[0])
    with closing(Rdkafka(own_cluster.bootstrap)) as rdkafka:
        rdkafka.wait_for_topic(queue.name, partitions=1)
        leader = rdkafka.leader(queue.name)
    own_cluster.brokers[leader].kill()

    # The client does not retry, so the broker must hide the failover.
    queue.sqs = connect(addresses[leader % 3 + 1])
    assert queue.send("b1", MessageGroupId="b")["MessageId"] == sent["b1"]["MessageId"]
    queue.send("b2", MessageGroupId="b")
    assert bodies(queue.poll(MaxNumberOfMessages=10, WaitTimeSeconds=20)) == ["b2"]
    queue.delete(held)
    assert bodies(queue.receive()) == ["a2"]
    assert queue.counts() == (0, 2, 0)


def test_another_cluster_has_other_message_ids(own_cluster: Tidelog, tmp_path: Path) -> None:
    def first_id(cluster: Tidelog) -> str:
        return Queue(connect(cluster.listeners["sqs"][1]), "jobs").send("job")["MessageId"]

    (tmp_path / "other").mkdir()
    with Tidelog(tmp_path / "other", own_cluster.binary, ["sqs"]) as other:
        assert first_id(own_cluster) != first_id(other)
