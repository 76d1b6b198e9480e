"""Apache Kafka 3.9.2 as a source. It has older request versions, and no share groups."""

import pytest
from confluent_kafka import TopicPartition
from harness.logins import Login
from harness.processes import TIMEOUT_S
from harness.rdkafka import result
from harness.records import numbered, varied

from .kafka_acls import Rule, decisions, set_acls
from .secured import SecuredSource, SingleSecuredSite
from .sites import GAP

pytestmark = [pytest.mark.jvm, pytest.mark.tidelog_only]


@pytest.fixture(scope="module")
def kafka(installed, tmp_path_factory):
    java = installed.java("kafka3-broker")
    with SecuredSource(tmp_path_factory.mktemp("kafka"), java) as started:
        yield started


@pytest.fixture
def site(pytestconfig, tmp_path):
    with SingleSecuredSite(tmp_path, pytestconfig.getoption("binary")) as started:
        yield started


@pytest.mark.parametrize(("action", "gap"), [("promote", 0), ("failover", GAP)])
def test_records_offsets_configs_and_acls_move_without_consent(kafka, site, group, action, gap):
    topic = kafka.rdkafka.create_topic(config={"retention.ms": "-1"})
    for codec in ("none", "gzip", "snappy", "lz4", "zstd"):
        kafka.rdkafka.produce(topic, varied(), compression_type=codec)
    result(kafka.rdkafka.admin.delete_records([TopicPartition(topic, 0, 2)]))
    kafka.transact(topic, "aborted").abort_transaction(TIMEOUT_S)
    kafka.transact(topic, "committed").commit_transaction(TIMEOUT_S)
    kafka.rdkafka.commit(group, topic, 7)
    grant = Rule("User:shop", "all", "topic", "topic", "prefixed")
    set_acls(kafka, [grant, Rule("User:*", "delete", "topic", topic, permission="deny")])

    mirror = site.add_source(kafka.file_for("admin"))
    mirror.run("create", "--topics", topic, "--groups", ".*", "--acls")
    kafka.rdkafka.produce(topic, numbered(1))
    # Each transaction has a record and a marker.
    end = 5 * len(varied()) + 4 + 1
    mirror.wait_for_end(topic, end)
    records = kafka.records(topic)
    assert [found["equal"] for found in mirror.run("verify")] == [len(records)]
    mirror.run(action, "--all")

    assert site.records(topic) == records
    assert site.rdkafka.committed(group, topic) == {0: 7}
    assert site.rdkafka.topic_config(topic)["retention.ms"].value == "-1"
    assert site.rdkafka.produce(topic, numbered(1))[0].offset() == end + gap
    shop = Login("User:shop", site.client, "PLAIN", "shop", "a-new-shop-secret")
    site.security("CreateUser", name=shop.user, password=shop.secret)
    found = decisions(site, shop, [topic])
    assert found["write", "topic", topic]
    assert not found["delete", "topic", topic]


def test_a_dry_run_names_what_will_behave_differently(kafka, site):
    plain, busy = (kafka.rdkafka.create_topic() for _ in range(2))
    config = {"unclean.leader.election.enable": "true", "max.message.bytes": "20000000"}
    odd = kafka.rdkafka.create_topic(config={**config, "min.insync.replicas": "2"})
    kafka.rdkafka.produce(plain, numbered(3))
    kafka.transact(busy, "committed").commit_transaction(TIMEOUT_S)
    mirror = site.add_source(kafka.file_for("admin"))
    preview = mirror.run("create", "--topics", f"{plain}|{busy}|{odd}", "--dry-run")
    notes = [note.split(":")[0] for note in preview["notes"] if note.startswith("in topic")]
    assert notes == [
        f"in topic {odd}, max.message.bytes=20000000 will not apply",
        f"in topic {odd}, min.insync.replicas=2 will not apply",
        f"in topic {busy}, producers use transactions",
        f"in topic {odd}, unclean.leader.election.enable=true will not apply",
    ]
