"""Follows docs/kafka-migration.md, with the file and the commands on that page."""

import shutil
from contextlib import closing

import pytest
from confluent_kafka import KafkaError
from harness.logins import Login
from harness.processes import run, wait_until
from harness.rdkafka import Rdkafka, poll, raises, to_record
from harness.records import numbered

from .secured import SecuredSite, SecuredSource, shell
from .sites import Mirror, code_blocks

pytestmark = [pytest.mark.jvm, pytest.mark.tidelog_only]


@pytest.fixture(scope="module")
def site(pytestconfig, tmp_path_factory):
    with SecuredSite(tmp_path_factory.mktemp("site"), pytestconfig.getoption("binary")) as started:
        yield started


@pytest.fixture(scope="module")
def kafka(installed, kafka_bin, site, tmp_path_factory):
    """Has the topic `orders`, which the user `shop` may write and read."""
    with SecuredSource(tmp_path_factory.mktemp("kafka"), installed.java("kafka4")) as started:
        started.rdkafka.create_topic(
            1, {"retention.ms": "86400000", "preallocate": "false"}, "orders"
        )
        admin = started.admin.java(site.folder).rename(site.folder / "admin.properties")
        grant = (
            "--add --allow-principal User:shop --producer --consumer --topic orders --group billing"
        )
        run(
            [
                kafka_bin / "kafka-acls.sh",
                "--bootstrap-server",
                started.bootstrap,
                "--command-config",
                admin,
                *grant.split(),
            ]
        )
        shutil.copy(started.certificates.root.cert, site.folder / "old-ca.pem")
        yield started


@pytest.mark.parametrize(
    ("ca", "login", "cause"),
    [
        (None, None, "[tls] section"),
        ("root.crt", None, "certificate"),
        ("old-ca.pem", None, "[sasl] section"),
        ("old-ca.pem", "PLAIN shop wrong", "Invalid username or password"),
        ("old-ca.pem", "SCRAM-SHA-512 shop wrong", "invalid credentials"),
        ("old-ca.pem", "SCRAM-SHA-256 shop shop-secret", "SCRAM-SHA-512"),
    ],
)
def test_a_refused_connection_names_its_cause(kafka, site, ca, login, cause):
    text = kafka.source_file() + (f"[tls]\nca = '{ca}'\n" if ca else "")
    if login:
        text += "[sasl]\nmechanism = '{}'\nusername = '{}'\npassword = '{}'".format(*login.split())
    assert cause in site.add_source(text).error("create", "--topics", "orders", "--dry-run")


def test_the_page_moves_a_topic_a_group_and_their_acls(kafka, site, kafka_bin):
    user, file, create, users, check, promote, revoke, clean_up = code_blocks(
        "kafka-migration.md", {"kafka-1:9093": kafka.bootstrap}
    )
    env = {
        "PATH": str(kafka_bin),
        "MIRROR_PASSWORD": "mirror-secret",
        "TIDELOG_BOOTSTRAP": site.cli.bootstrap,
        "TIDELOG_TLS_CA": "root.crt",
        "TIDELOG_TOKEN_FILE": "token",
    }
    follow = lambda block: shell(site.folder, site.binary, block, **env)
    (site.folder / "old.toml").write_text(file)
    (site.folder / "old.password").write_text("mirror-secret\n")
    (site.folder / "shop.password").write_text("a-new-shop-secret\n")
    kafka.rdkafka.produce("orders", numbered(100))

    follow(user)
    preview = Mirror(site, "old").run("create", "--topics", "orders", "--acls", "--dry-run")
    assert "shop" in preview["users_to_create"]
    assert preview["notes"] == ["Tidelog lacks these topic configs: preallocate"]
    follow(create + users)
    Mirror(site, "old").wait_for_end("orders", 100)
    assert "orders/0\t100" in follow(check)
    kafka.rdkafka.produce("orders", numbered(100, start=100))
    kafka.rdkafka.commit("billing", "orders", 170)
    # The page's commands run in one shell, which keeps the variable from step 1.
    follow(user.splitlines(keepends=True)[0] + promote + revoke)
    with (
        closing(Rdkafka(kafka.bootstrap, kafka.login("shop").rdkafka())) as clients,
        raises(KafkaError.TOPIC_AUTHORIZATION_FAILED),
    ):
        clients.produce("orders", numbered(1), acks="all")
    follow(clean_up)

    shop = Login("User:shop", site.client, "PLAIN", "shop", "a-new-shop-secret")
    with closing(Rdkafka(site.bootstrap, shop.rdkafka())) as clients:
        clients.produce("orders", numbered(1, start=200))
        billing = clients.consumer("billing")
        billing.subscribe(["orders"])
        assert [to_record(message) for message in poll(billing, 31)] == numbered(31, start=170)
    assert site.rdkafka.topic_config("orders")["retention.ms"].value == "86400000"
    assert kafka.rdkafka.topics().keys() == {"orders", "__consumer_offsets"}
    logs = "".join(broker.stderr() for broker in site.brokers.values())
    audit = lambda: site.cli.run("consume", "__audit", "--until", "end")
    for action in ("CreateMirror", "PromoteMirror", "DeleteMirror"):
        wait_until(lambda action=action: action in audit(), action)
    assert "mirror-secret" not in logs
