"""Topics move from Apache Kafka one at a time, and the operator revokes access after each."""

from contextlib import closing

import pytest
from harness.logins import Login
from harness.processes import TIMEOUT_S
from harness.rdkafka import Rdkafka, unique
from harness.records import numbered

from .kafka_acls import Rule, decisions, set_acls
from .reports import attempt
from .secured import SecuredSource, SingleSecuredSite

pytestmark = [pytest.mark.jvm, pytest.mark.tidelog_only]

SHOP = "User:shop"
APPLICATION = [Rule(SHOP, "read", "group", "app"), Rule(SHOP, "write", "transactional_id", "app")]


@pytest.fixture(scope="module")
def kafka(installed, tmp_path_factory):
    with SecuredSource(tmp_path_factory.mktemp("kafka"), installed.java("kafka4")) as started:
        yield started


class Migration:
    """A mirror of the topics `first` and `second`, whose names start with `pay`."""

    def __init__(self, kafka, site):
        self.kafka = kafka
        self.site = site
        self.topics = [kafka.rdkafka.create_topic(name=unique("pay")) for _ in range(2)]
        self.first, self.second = self.topics
        self.shop = Login(SHOP, site.client, "PLAIN", "shop", "a-new-shop-secret")
        site.security("CreateUser", name="shop", password=self.shop.secret)
        set_acls(kafka, [])
        self.mirror = site.add_source(kafka.file_for("admin"))
        self.mirror.run("create", "--topics", "|".join(self.topics), "--acls")
        for topic in self.topics:
            self.mirror.wait_for_end(topic, 0)

    def copy_acls(self, rules):
        set_acls(self.kafka, rules)
        self.mirror.run("verify")

    def writable(self):
        """The topics that the ACLs here let `shop` write, including some that don't exist yet."""
        names = [*self.topics, f"{self.first}.new", "other"]
        found = decisions(self.site, self.shop, names)
        return {name for name in names if found["write", "topic", name]}


@pytest.fixture
def migration(kafka, pytestconfig, tmp_path):
    with SingleSecuredSite(tmp_path, pytestconfig.getoption("binary")) as site:
        yield Migration(kafka, site)


def writes(name, pattern="literal", permission="allow"):
    return Rule(SHOP, "write", "topic", name, pattern, permission)


def test_each_stage_keeps_its_producers_after_the_revocation(migration):
    first, second = migration.topics
    migration.copy_acls([writes(first), writes(second), *APPLICATION])
    for topic, remaining in [(first, [writes(second)]), (second, [])]:
        done = attempt(migration.mirror, "promote", topic)
        assert done.returncode == 0, done.stderr
        assert "no ACL allows writing" not in done.stderr
        migration.copy_acls(remaining)
        with closing(Rdkafka(migration.site.bootstrap, migration.shop.rdkafka())) as clients:
            producer = clients.producer(transactional_id="app")
            producer.init_transactions(TIMEOUT_S)
            producer.begin_transaction()
            producer.produce(topic, "moved")
            producer.commit_transaction(TIMEOUT_S)
    migration.mirror.run("delete")
    assert migration.writable() == {first, second}
    assert decisions(migration.site, migration.shop, ["app"])["read", "group", "app"]


@pytest.mark.parametrize("pattern", [("pay", "prefixed"), ("*", "literal")], ids=["prefix", "all"])
@pytest.mark.parametrize("change", ["revocation", "denial"])
def test_a_broad_change_spares_only_the_promoted_topic(migration, pattern, change):
    migration.copy_acls([writes(*pattern)])
    migration.mirror.run("promote", migration.first)
    migration.copy_acls([writes(*pattern), writes(*pattern, "deny")] if change == "denial" else [])
    assert migration.writable() == {migration.first}


def test_a_denial_from_before_the_promotion_outlives_the_cleanup_at_the_source(migration):
    migration.copy_acls([writes("pay", "prefixed"), writes(migration.first, permission="deny")])
    migration.mirror.run("promote", migration.first)
    migration.copy_acls([])
    assert migration.writable() == set()


def test_a_revocation_before_the_promotion_is_followed_with_a_warning(migration):
    migration.copy_acls(map(writes, migration.topics))
    set_acls(migration.kafka, [writes(migration.second)])
    done = attempt(migration.mirror, "promote", "--all")
    assert done.returncode == 0, done.stderr
    (warning,) = (line for line in done.stderr.splitlines() if "no ACL allows writing" in line)
    assert migration.first in warning
    assert migration.second not in warning
    assert migration.writable() == {migration.second}


def test_verify_finds_a_late_record_of_an_earlier_stage(migration):
    migration.mirror.run("promote", migration.first)
    for topic in migration.topics:
        migration.kafka.rdkafka.produce(topic, numbered(1))
    done = attempt(migration.mirror, "verify")
    assert done.returncode == 1
    assert migration.first in done.stderr
    migration.mirror.run("verify", migration.second)
