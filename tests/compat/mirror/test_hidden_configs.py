"""Apache Kafka lets the mirror's user read a topic, but not its configs."""

import pytest
from harness.processes import wait_until
from harness.rdkafka import COMPACT
from harness.records import Record, numbered

from .kafka_acls import Rule, set_acls
from .reports import attempt
from .secured import SecuredSource
from .sites import Site

pytestmark = [pytest.mark.jvm, pytest.mark.tidelog_only]

READ = Rule("User:audit", "read", "topic", "*")
ONE_DAY = {"retention.ms": "86400000"}


@pytest.fixture(scope="module")
def kafka(installed, tmp_path_factory):
    with SecuredSource(tmp_path_factory.mktemp("kafka"), installed.java("kafka4")) as started:
        yield started


@pytest.fixture(scope="module")
def site(pytestconfig, tmp_path_factory):
    with Site(tmp_path_factory.mktemp("site"), pytestconfig.getoption("binary"), size=1) as started:
        yield started


def describes(topic):
    return READ._replace(operation="describe_configs", name=topic)


def policy(site, topic):
    config = site.rdkafka.topic_config(topic)
    return [config[name].value for name in ("cleanup.policy", "retention.ms", "retention.bytes")]


def test_the_copy_keeps_everything_and_the_commands_say_why(kafka, site):
    hidden = kafka.rdkafka.create_topic(config=COMPACT | ONE_DAY)
    visible = kafka.rdkafka.create_topic(config=ONE_DAY)
    kafka.rdkafka.produce(hidden, numbered(10))
    set_acls(kafka, [READ, describes(visible)])
    mirror = site.add_source(kafka.file_for("audit"))
    for flags in (["--dry-run"], []):
        notes = mirror.run("create", "--topics", f"{hidden}|{visible}", *flags)["notes"]
        assert any("DescribeConfigs" in note for note in notes), notes
    mirror.wait_for_end(hidden, 10)
    done = attempt(mirror, "promote", "--all")
    assert done.returncode == 0, done.stderr
    assert "DescribeConfigs" in done.stderr
    assert policy(site, hidden) == ["delete", "-1", "-1"]
    assert policy(site, visible) == ["delete", "86400000", "-1"]
    assert site.records(hidden) == kafka.records(hidden)


def test_the_configs_arrive_once_the_user_may_describe_them(kafka, site):
    topic = kafka.rdkafka.create_topic(config=COMPACT | ONE_DAY | {"max.message.bytes": "9000000"})
    kafka.rdkafka.produce(topic, [Record(0, 0, b"a", bytes(8 << 20))], message_max_bytes=9_000_000)
    set_acls(kafka, [READ])
    mirror = site.add_source(kafka.file_for("audit"))
    mirror.run("create", "--topics", topic)
    mirror.wait_for_end(topic, 1)
    set_acls(kafka, [READ, describes(topic)])
    mirror.run("verify")
    assert policy(site, topic) == ["compact", "86400000", "-1"]
    assert "DescribeConfigs" not in str(mirror.run("status"))


def test_a_copy_stops_compacting_when_its_configs_become_hidden(kafka, site):
    topics = hidden, control = [kafka.rdkafka.create_topic(config=COMPACT) for _ in range(2)]
    set_acls(kafka, [READ, *map(describes, topics)])
    mirror = site.add_source(kafka.file_for("audit"))
    mirror.run("create", "--topics", "|".join(topics))
    mirror.wait_for_end(hidden, 0)
    set_acls(kafka, [READ, describes(control)])

    def has_compacted_control():
        for topic in topics:
            (sent,) = kafka.rdkafka.produce(topic, [Record(0, 0, b"key", b"value")])
            mirror.wait_for_end(topic, sent.offset() + 1)
        return site.offsets(control)[0] > 2

    wait_until(has_compacted_control, "the compaction of the other copy")
    assert site.offsets(hidden)[:3] == [0, 1, 2]
