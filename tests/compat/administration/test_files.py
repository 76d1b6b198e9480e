"""`cluster export`, `apply` and `diff`."""

import json
import shlex
from contextlib import closing

import pytest
from harness.amqp import Pika, get
from harness.processes import run
from harness.rdkafka import unique
from pika import PlainCredentials
from sqs.clients import Queue, connect

pytestmark = pytest.mark.tidelog_only

ODD = 'a "b"\t<ü>'
SETUP = """
topic defaults --set retention.ms=30d -y
topic create orders -p 3 -c deletion.protection=true -c cleanup.policy=delete,compact -c queue.protection=false
topic create seats -c key.versions=true -c key.partition.delimiter=00
queue create emails -p 2 --ordered --dedup-window 1h
queue create audit --topic orders --no-dead-letter-queue
queue create reports --priority-max 9 --ttl 90s
exchange create other --namespace vhost:test --alternate amq.fanout
exchange bind amq.topic --queue reports -k order.#
user create robot --no-password
acl grant alice --consume orders --group billing --produce orders
acl deny alice --operation all --topic pay. --prefix --host 10.0.0.1
acl grant Group:oidc:ops --operation describe --cluster
quota set alice --producer-byte-rate 10MiB
quota set --default --max-connections 100
schema config --compatibility none
"""


def register(cli, subject, name, kind, *flags):
    schema = {"type": "record", "name": name, "fields": [{"name": "a", "type": kind}]}
    cli.run("schema", "register", subject, "-", "--type", "avro", *flags, stdin=json.dumps(schema))


def open_channel(cluster, amqp):
    return amqp.channel(
        credentials=PlainCredentials("token", (cluster.folder / "token").read_text().strip())
    )


def declare_with_clients(cluster, channel):
    """Fails if a queue or an exchange exists with other arguments."""
    channel.exchange_declare(ODD, "headers")
    arguments = {
        "x-dead-letter-exchange": "",
        "x-dead-letter-routing-key": "reports",
        "x-max-length-bytes": 1000,
        "x-message-ttl": 10**15,
        "x-queue-type": "quorum",
    }
    channel.queue_declare(ODD, durable=True, arguments=arguments)
    sqs = connect(cluster.listeners["sqs"][1])
    dead = Queue(sqs, "z-dead.fifo", FifoQueue="true")
    Queue(sqs, "jobs.fifo", FifoQueue="true", DelaySeconds=3, RedrivePolicy=dead.as_target(2))


def texts(folder):
    return {path.name: path.read_text() for path in folder.rglob("*") if path.is_file()}


def test_the_files_of_a_cluster_rebuild_it(new_broker, tmp_path):
    old, new = new_broker(), new_broker()
    for line in SETUP.strip().splitlines():
        old.cli.run(*shlex.split(line))
    old.cli.run("user", "create", "alice", stdin="correct horse")
    token = old.cli.run("token", "create", "robot").strip()
    # A history with a gap and an incompatible step, and a subject that refers into it.
    for kind in ("boolean", "int", "string"):
        register(old.cli, "z/../Money", "Money", kind)
    register(old.cli, "orders-value", "Order", "Money", "--reference", "Money=z/../Money:3")
    old.cli.run("schema", "delete", "z/../Money", "--version", 1, "-y")
    old.cli.run("schema", "config", "z/../Money", "--compatibility", "full")
    old.cli.run("schema", "register", "money-value", "registry/money.proto")
    with closing(Pika(old)) as amqp:
        channel = open_channel(old, amqp)
        declare_with_clients(old, channel)
        channel.queue_bind(ODD, ODD, "", {"x-match": "any", "raw": b"\xff", "any": None})
        channel.exchange_bind("amq.topic", ODD, "")
        channel.queue_bind(channel.queue_declare("", exclusive=True).method.queue, ODD)
        old.cli.run("cluster", "export", tmp_path / "old")
        everything = ("-f", tmp_path / "old", "--prune", "acls,bindings,quotas")
        assert old.cli.query("diff", *everything) == []
    exported = texts(tmp_path / "old")
    assert not [text for text in (token, "horse", "amq.gen") if text in str(exported)]
    assert "is not empty" in old.cli.error("cluster", "export", tmp_path)

    planned = new.cli.query("apply", *everything, "--dry-run")
    assert {row["kind"] for row in planned} == {
        "defaults",
        "topic",
        "queue",
        "exchange",
        "schema",
        "user",
        "acl",
        "quota",
    }
    assert "orders" not in new.cli.run("topic", "list")
    assert new.cli.query("apply", *everything) == [row | {"applied": True} for row in planned]
    assert new.cli.query("diff", *everything) == []

    new.cli.run("cluster", "export", tmp_path / "new")
    for name, text in texts(tmp_path / "new").items():
        assert name in ("schemas.toml", ".tidelog-export") or text in exported.values(), name
    assert new.cli.query("queue", "describe", "emails")["unprotected_reason"] is None
    new.cli.run("produce", "orders", "-k", "k", "--schema", stdin='{"a": {"a": "EUR"}}')
    with closing(Pika(new)) as amqp:
        channel = open_channel(new, amqp)
        declare_with_clients(new, channel)
        channel.basic_publish(ODD, "order.paid", b"routed")
        assert get(channel, "reports").body == b"routed"


def declarations(name, lease="1m"):
    return f"""
[[queue]]
name = "{name}"
settings.lease = "{lease}"

[[exchange]]
name = "{name}"
type = "topic"
bindings = [{{ queue = "{name}", key = "café.*" }}]
"""


def test_nothing_is_removed_without_prune_and_a_confirmation(new_broker):
    cli = new_broker().cli
    cli.run("apply", "-f", "-", stdin=declarations("jobs") + declarations("other"))
    cli.run("exchange", "bind", "jobs", "--queue", "other")
    cli.run("acl", "grant", "bob", "--produce", "jobs")
    cli.run("quota", "set", "bob", "--max-connections", 1)
    changed = declarations("jobs", "120s")
    assert cli.run("apply", "-f", "-", "-y", stdin=changed) == "queue/jobs\tlease\t1m\t2m\n"
    prune = ("apply", "-f", "-", "--prune", "acls,bindings,quotas")
    assert "this removes the binding" in cli.error(*prune, stdin=changed)
    failing = changed + '[[queue]]\nname = "huge"\npartitions = 1000000'
    assert "not pruned" in cli.error(*prune, "-y", stdin=failing)
    assert len(cli.run(*prune, "-y", stdin=changed).splitlines()) == 3
    assert cli.query("acl", "list") == cli.query("quota", "list") == []
    assert [len(exchange["bindings"]) for exchange in cli.query("exchange", "list")] == [1, 1]


def test_files_read_the_same_as_editors_save_them(cli, tmp_path):
    name = unique("saved")
    files = {
        "a.toml": declarations(name),
        "more/B.TOML": f'[[schema]]\nsubject = "{name}"\nversions = [{{ file = "a.avsc" }}]\n',
        "more/a.avsc": '{"type": "string",\n"doc": "café"}\n',
        ".hidden.toml": "not TOML",
    }
    (tmp_path / "more").mkdir()
    for encoding in ("utf-8", "utf-8-sig", "utf-16"):
        for file, text in files.items():
            (tmp_path / file).write_text(
                text, encoding, newline="\n" if encoding == "utf-8" else "\r\n"
            )
        assert bool(cli.query("apply", "-f", tmp_path)) == (encoding == "utf-8")
    for encoding in ("cp1252", "utf-16-be", "utf-32"):
        (tmp_path / "a.toml").write_text(files["a.toml"], encoding)
        assert "UTF-8" in cli.error("diff", "-f", tmp_path)


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("topics:\n  - name: a", "not YAML"),
        ('[[queue]]\nname = "NAME"', "queue NAME is already declared in"),
        ('[[queue]]\nname = "a"\nlease = "1s"', "line 3: unknown field `lease`"),
        ('[[queue]]\nname = "a"\nsettings.ttl = 5', 'line 1: queue a: ttl is "5"'),
        ('[[exchange]]\nname = "a"\ntype = "fan"', "type must be one of"),
        (
            '[[exchange]]\nname = "a"\ntype = "topic"\nbindings = [{ queue = "typo" }]',
            "does not exist",
        ),
        ('[[schema]]\nsubject = "a"\nversions = [{ file = "a.avsc" }]', "cannot read"),
        ('[[user]]\nname = "a"\npassword = "secret"', "unknown field `password`"),
        ('[[user]]\nname = "a"\npassword_file = "missing"', "No such file"),
        (
            '[[acl]]\nprincipal = "User:a"\noperations = ["read"]\nresource = "topic"\nname = "a*"',
            "not a pattern",
        ),
        ("[[quota]]\nusr = 'a'\nmax_connections = 1", "unknown field `usr`"),
    ],
)
def test_a_mistake_is_named_and_nothing_changes(cli, tmp_path, text, cause):
    name = unique("unchanged")
    (tmp_path / "good.toml").write_text(declarations(name))
    (tmp_path / "bad.toml").write_text(text.replace("NAME", name))
    error = cli.error("apply", "-f", tmp_path / "good.toml", "-f", tmp_path / "bad.toml")
    assert "bad.toml line" in error and cause.replace("NAME", name) in error
    assert name not in cli.run("topic", "list")


def test_an_incompatible_version_differs_but_is_not_applied(cli, tmp_path):
    subject = unique("subject")
    register(cli, subject, "Order", "int")
    (tmp_path / "a.avsc").write_text('"string"')
    (tmp_path / "a.toml").write_text(
        f'[[schema]]\nsubject = "{subject}"\nversions = [{{ file = "a.avsc" }}]'
    )
    assert run([*cli.command, "diff", "-f", tmp_path], check=False).returncode == 4
    assert "incompatible" in cli.error("apply", "-f", tmp_path)


def test_an_open_cluster_refuses_files_with_users_before_any_change(cli):
    name = unique("unchanged")
    text = declarations(name) + '[[user]]\nname = "alice"'
    assert "security.authorization = off" in cli.error("apply", "-f", "-", stdin=text)
    assert name not in cli.run("topic", "list")


def test_a_subject_keeps_its_declared_level_when_the_default_changes(new_broker, tmp_path):
    cli = new_broker().cli
    register(cli, "orders-value", "Order", "int")
    cli.run("cluster", "export", tmp_path)
    (tmp_path / "defaults.toml").write_text('defaults.schema_compatibility = "none"')
    cli.run("apply", "-f", tmp_path)
    assert cli.query("diff", "-f", tmp_path) == []
