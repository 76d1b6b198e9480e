"""Consumers with a rack read from the replica in it, and `leader.racks` places the leaders."""

import signal
import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from threading import Event

import pytest
from confluent_kafka import OFFSET_END, TopicPartition
from harness.processes import TIMEOUT_S, wait_until
from harness.rdkafka import Rdkafka, unique
from harness.records import numbered
from harness.relay import Relay
from harness.tails import CLIENTS, Tail
from test_racks import Racked

pytestmark = pytest.mark.tidelog_only

FETCHED = "tidelog_fetch_bytes_total"


@pytest.fixture(scope="module")
def cluster(pytestconfig, tmp_path_factory):
    with Racked(
        tmp_path_factory.mktemp("racks"), pytestconfig.getoption("binary"), "abc", 3, "0ms"
    ) as started:
        yield started


class Relayed(Racked):
    """The other brokers reach broker 4, in rack `d`, through a relay."""

    def __init__(self, folder, binary):
        super().__init__(folder, binary, "abcd", 4, "0ms")
        self.relay = Relay(self.listeners["internal"][4])

    def _settings(self, broker):
        advertised = f'\nlistener.internal.advertised = "{self.relay.address}"'
        return super()._settings(broker) + (advertised if broker == 4 else "")


def topic_led_by_broker_1(rdkafka):
    topic = rdkafka.create_topic(config={"leader.racks": "a"})
    wait_until(lambda: rdkafka.leader(topic) == 1, "the leader")
    return topic


@pytest.mark.parametrize("protocol", ["kafka", "grpc"])
def test_a_follower_serves_the_same_records(cluster, rdkafka, topic, protocol):
    rdkafka.produce(topic, numbered(3))
    served = lambda: cluster.metric("tidelog_follower_fetch_bytes_total")
    before = served()

    def read_in_each_rack():
        for rack in "abc":
            if protocol == "kafka":
                assert rdkafka.consume(topic, 3, client_rack=rack) == numbered(3)
            else:
                assert cluster.cli.consume(topic, "--rack", rack) == numbered(3)
        return served() > before

    wait_until(read_in_each_rack, "a read from a follower")


@pytest.mark.slow
@pytest.mark.parametrize("client", CLIENTS)
def test_a_consumer_reads_from_its_own_rack(cluster, rdkafka, installed, group, client):
    topic = topic_led_by_broker_1(rdkafka)
    rdkafka.produce(topic, numbered(1_000))
    cluster.wait_until_healthy()
    rdkafka.commit(group, topic, 0)
    before = {broker: cluster.metric(FETCHED, broker) for broker in cluster.ids}
    with Tail(installed, client, cluster, topic, group, "c") as tail:
        tail.expect(list(range(1_000)))
        rdkafka.produce(topic, numbered(1_000))
        tail.expect(list(range(2_000)))
    served = {broker: cluster.metric(FETCHED, broker) - before[broker] for broker in cluster.ids}
    assert served[3] > 0.99 * sum(served.values()), served


def test_a_rack_without_a_replica_reads_from_the_leader(rdkafka, topic):
    rdkafka.produce(topic, numbered(3))
    assert rdkafka.consume(topic, 3, client_rack="elsewhere") == numbered(3)


def transact(rdkafka, topic, committed, stop):
    """Commits and aborts in turn, and adds the committed offsets to the list."""
    producer = rdkafka.producer(transactional_id=unique("id"))
    producer.init_transactions(TIMEOUT_S)
    reports = []
    while not stop.wait(0.02):
        for end in (producer.abort_transaction, producer.commit_transaction):
            producer.begin_transaction()
            producer.produce(topic, b"value", on_delivery=lambda _, it: reports.append(it))
            producer.flush(TIMEOUT_S)
            end(TIMEOUT_S)
        committed.append(reports[-1].offset())


@pytest.mark.jvm
@pytest.mark.parametrize("fault", ["killed", "frozen", "isolated", "moved"])
def test_consumers_continue_exactly_after_their_follower_is(
    pytestconfig, installed, tmp_path, report, fault
):
    with ExitStack() as stack:
        cluster = stack.enter_context(Relayed(tmp_path, pytestconfig.getoption("binary")))
        stack.callback(cluster.relay.close)
        rdkafka = stack.enter_context(closing(Rdkafka(cluster.addresses[1], {"log_level": 0})))
        topic = rdkafka.create_topic(config={"leader.racks": "a"})
        move = lambda brokers: cluster.cli.run(
            "partition", "move", f"{topic}/0:{brokers}", "-y", "--wait", "1m"
        )
        # With four brokers, the first placement may leave broker 1 out.
        move("1,2,4")
        wait_until(lambda: rdkafka.leader(topic) == 1, "the leader")
        tails = {}
        for client in ("kafka4", "kafka3", "librdkafka", "tidelog"):
            rdkafka.commit(client, topic, 0)
            tails[client] = stack.enter_context(
                Tail(installed, client, cluster, topic, client, "d")
            )
        committed, stop = [], Event()
        writer = stack.enter_context(ThreadPoolExecutor()).submit(
            transact, rdkafka, topic, committed, stop
        )
        stack.callback(stop.set)

        def read_only_from_the_follower():
            before, goal = cluster.metric(FETCHED, 1, 2), len(committed) + 30
            wait_until(lambda: all(len(tail.lines()) > goal for tail in tails.values()), "records")
            return cluster.metric(FETCHED, 1, 2) == before

        wait_until(read_only_from_the_follower, "the redirects")

        start = time.monotonic()
        {
            "killed": cluster.brokers[4].kill,
            "frozen": lambda: cluster.brokers[4].signal(signal.SIGSTOP),
            "isolated": cluster.relay.is_open.clear,
            "moved": lambda: move("1,2,3"),
        }[fault]()
        goal, resumed = len(committed) + 5, {}

        def have_resumed():
            for client, tail in tails.items():
                if len(tail.lines()) > goal:
                    resumed.setdefault(client, round(time.monotonic() - start, 1))
            return resumed.keys() == tails.keys()

        wait_until(have_resumed, "the consumers", 2 * TIMEOUT_S)
        report(f"{fault}: resumed after {resumed} s")
        cluster.relay.is_open.set()
        cluster.brokers[4].signal(signal.SIGCONT)
        goal = len(committed) + 50
        wait_until(lambda: len(committed) > goal, "more records")
        stop.set()
        writer.result()
        for tail in tails.values():
            tail.expect(committed)


@pytest.mark.slow
def test_leaders_follow_the_order_of_their_racks(pytestconfig, tmp_path, report):
    with Racked(tmp_path, pytestconfig.getoption("binary"), "abc", 3, "0ms") as cluster:

        def leaders():
            (topic,) = cluster.cli.query("topic", "describe", "orders")
            return [(it["leader"], it["leader_epoch"]) for it in topic["partitions"]]

        def wait_for(broker):
            start = time.monotonic()
            wait_until(
                lambda: {it for it, _ in leaders()} == {broker}, "the leaders", 4 * TIMEOUT_S
            )
            report(f"100 leaders on broker {broker} after {time.monotonic() - start:.0f} s")

        cluster.cli.run("topic", "create", "orders", "-p", 100)
        cluster.wait_until_healthy()
        cluster.cli.run("topic", "config", "orders", "--set", "leader.racks=a,b", "-y")
        wait_for(1)
        cluster.brokers[1].kill()
        wait_for(2)
        cluster.start(1)
        wait_for(1)
        settled = leaders()
        cluster.cli.run("cluster", "rebalance", "-y")
        with pytest.raises(TimeoutError):
            wait_until(lambda: leaders() != settled, "a transfer", 45)


@pytest.mark.measure
def test_latency_through_a_follower(rdkafka, report):
    """1,000 records/s for 10 s, through the leader and a follower in turn."""
    topic = topic_led_by_broker_1(rdkafka)
    producer = rdkafka.producer(linger_ms=0, enable_idempotence=True)

    def produce(stop):
        due = time.monotonic()
        while not stop.wait(max(0, (due := due + 0.001) - time.monotonic())):
            producer.produce(topic, str(time.monotonic()))
            producer.poll(0)

    for rack in "acacac":
        consumer, stop = rdkafka.consumer(client_rack=rack), Event()
        consumer.assign([TopicPartition(topic, 0, OFFSET_END)])
        with ThreadPoolExecutor() as pool, ExitStack() as stack:
            stack.callback(stop.set)
            pool.submit(produce, stop)
            sent = (float(consumer.poll(TIMEOUT_S).value()) for _ in range(12_000))
            delays = [1000 * (time.monotonic() - at) for at in sent][2_000:]
        consumer.unassign()
        report(
            f"{'leader' if rack == 'a' else 'follower'}: median {statistics.median(delays):.2f} ms"
        )
