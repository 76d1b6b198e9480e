"""A share group moves from Apache Kafka with its backlog and its configs."""

import pytest
from confluent_kafka import AcknowledgeType
from confluent_kafka.admin import ConfigResource, NewPartitions
from harness.processes import run, wait_until
from harness.rdkafka import result, unique
from harness.records import numbered
from test_share_groups import configure, settle, share_consumer, start_at_earliest

from .kafka_acls import CLUSTER, Rule, set_acls
from .reports import attempt, last_error, pending
from .secured import SecuredSource
from .sites import Site

pytestmark = [pytest.mark.jvm, pytest.mark.tidelog_only]


class ShareSource(SecuredSource):
    def _overrides(self, broker):
        return f"""{super()._overrides(broker)}\
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
share.coordinator.state.topic.num.partitions=1
group.share.min.heartbeat.interval.ms=500
group.share.heartbeat.interval.ms=500
"""

    def work(self, group, topic, count):
        """Lets the group finish `count` records. It would skip a backlog if it lost its offsets."""
        start_at_earliest(self.rdkafka, group)
        assert len(receive(self, group, topic, count)) == count
        configure(self.rdkafka, group, "share.auto.offset.reset", "latest")


@pytest.fixture(scope="module")
def kafka(installed, tmp_path_factory):
    with ShareSource(tmp_path_factory.mktemp("kafka"), installed.java("kafka4")) as started:
        yield started


@pytest.fixture
def site(pytestconfig, tmp_path):
    with Site(tmp_path, pytestconfig.getoption("binary"), size=1) as started:
        yield started


@pytest.fixture
def topic(kafka, group):
    """The group has finished its 5 records in partition 0. Partition 1 is empty."""
    name = kafka.rdkafka.create_topic(2)
    kafka.rdkafka.produce(name, numbered(5))
    kafka.work(group, name, 5)
    return name


def start_mirror(kafka, site, topic, *flags, user="admin"):
    mirror = site.add_source(kafka.file_for(user))
    mirror.run("create", "--topics", topic, *flags)
    mirror.wait_for(topic, lambda status: all(found["log"] for found in status["partitions"]))
    return mirror


def receive(cluster, group, topic, count):
    with share_consumer(cluster.bootstrap, group, topic, **cluster.client_config) as consumer:
        messages = settle(consumer, count, AcknowledgeType.ACCEPT)
    return sorted((message.partition(), message.offset()) for message in messages)


@pytest.fixture
def from_start(kafka, installed, group, topic):
    """Lists the records from the start offsets that Kafka's tool shows, up to the given ends.

    Kafka stores a start offset only with the next ack, so those include some finished records.
    """

    def list_records(*ends):
        tool = "org.apache.kafka.tools.consumer.group.ShareGroupCommand"
        login = ["--command-config", kafka.admin.java(kafka.folder)]
        command = [*installed.java("kafka4"), tool, "--bootstrap-server", kafka.bootstrap, *login]
        rows = map(str.split, run([*command, "--group", group, "--describe"]).stdout.splitlines())
        starts = {int(row[2]): row[3] for row in rows if row[:2] == [group, topic]}
        return [
            (partition, offset)
            for partition, end in enumerate(ends)
            for offset in range(int(starts.get(partition, "0").replace("-", "0")), end)
        ]

    return list_records


@pytest.mark.parametrize("action", ["promote", "failover"])
def test_a_group_continues_at_its_start_offsets(kafka, site, topic, group, from_start, action):
    mirror = start_mirror(kafka, site, topic, "--groups", group)
    mirror.run("verify")
    kafka.rdkafka.produce(topic, numbered(2))
    kafka.rdkafka.produce(topic, numbered(1), partition=1)
    kafka.work(group, topic, 3)
    for partition in (0, 1):
        kafka.rdkafka.produce(topic, numbered(2), partition)
    if action == "failover":
        wait_until(lambda: len(site.records(topic)) == 12, "the records")
        mirror.run("verify")
    mirror.run(action, "--all")
    expected = from_start(9, 3)
    assert {(0, 7), (0, 8), (1, 1), (1, 2)} <= set(expected) and (0, 0) not in expected
    assert receive(site, group, topic, len(expected)) == expected


def test_a_partition_that_the_group_never_read_starts_where_its_config_says(
    kafka, site, topic, group, from_start
):
    start_at_earliest(kafka.rdkafka, group)
    result(kafka.rdkafka.admin.create_partitions([NewPartitions(topic, 3)]))
    kafka.rdkafka.wait_for_topic(topic, 3)
    for partition in (1, 2):
        kafka.rdkafka.produce(topic, numbered(1), partition)
    start_mirror(kafka, site, topic, "--groups", group).run("promote", "--all")
    expected = [*from_start(5), (1, 0), (2, 0)]
    assert receive(site, group, topic, len(expected)) == expected
    assert receive(kafka, group, topic, 2) == [(1, 0), (2, 0)]


def test_a_groups_configs_are_followed(kafka, site, topic, group):
    configs = {
        "share.auto.offset.reset": "by_duration:PT1H",
        "share.delivery.count.limit": "7",
        "share.isolation.level": "read_committed",
        "share.record.lock.duration.ms": "45000",
    }
    configure(kafka.rdkafka, group, "share.record.lock.duration.ms", 20_000)
    mirror = start_mirror(kafka, site, topic, "--groups", group)
    mirror.run("verify")
    # Tidelog lacks the last config, which must not keep the others from being copied.
    for name, value in [*configs.items(), ("share.session.timeout.ms", 50_000)]:
        configure(kafka.rdkafka, group, name, value)
    mirror.run("promote", "--all")
    copied = result(site.rdkafka.admin.describe_configs([ConfigResource("group", group)]))
    assert {name: copied[name].value for name in configs} == configs


def test_a_group_that_is_not_selected_needs_consent(kafka, site, topic, group):
    uncopied = kafka.rdkafka.create_topic()
    kafka.rdkafka.produce(uncopied, numbered(1))
    kafka.work(unique("unrelated"), uncopied, 1)
    mirror = start_mirror(kafka, site, topic, "--groups", "other")
    item = f"group:{group}"
    for action in ("promote", "failover"):
        assert item in last_error(mirror, action, "--all")
    assert pending(mirror).keys() == {item}
    done = attempt(mirror, "promote", "--all", "--accept", item)
    assert done.returncode == 0, done.stderr
    assert group in done.stderr


def test_a_group_needs_consent_until_the_user_may_describe_it(
    kafka, site, topic, group, from_start
):
    kafka.rdkafka.produce(topic, numbered(1))
    # The offsets must arrive even without DescribeConfigs on the group.
    grants = [
        Rule("User:audit", "read", "topic", topic),
        Rule("User:audit", "describe_configs", "topic", topic),
        Rule("User:audit", "describe", "cluster", CLUSTER),
        Rule("User:audit", "describe", "group", "*"),
    ]
    set_acls(kafka, [*grants, grants[-1]._replace(name=group, permission="deny")])
    mirror = start_mirror(kafka, site, topic, "--groups", group, user="audit")
    assert f"group:{group}" in last_error(mirror, "promote", "--all")
    set_acls(kafka, grants)
    done = attempt(mirror, "promote", "--all")
    assert done.returncode == 0, done.stderr
    expected = from_start(6)
    assert receive(site, group, topic, len(expected)) == expected
    assert any(group in line and "config" in line for line in done.stderr.splitlines())
