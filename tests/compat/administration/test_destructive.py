"""The warnings and confirmations before a change deletes data, and the limits of `--prune`."""

import json
import os
import pty
import random
import re
import select
import shlex
import subprocess
import time
from contextlib import suppress
from hashlib import sha256

import pytest
from harness.cli import Cli
from harness.processes import TIMEOUT_S, Process, free_port, run, wait_until
from harness.rdkafka import unique
from harness.single import SingleBroker

from .cluster_files import export, read_folder, to_toml

pytestmark = pytest.mark.tidelog_only

RECORDS = 17
RECORD_COUNT = rf"\b{RECORDS} (\w+ )?records"

FIRST_SEED, END_SEED = map(int, os.environ.get("CONSENT_SEEDS", "1..3").split(".."))
KEEPING = [{}, {"retention.ms": -1}, {"retention.ms": "30d"}, {"cleanup.policy": "compact"}]
CHANGES = [
    *(("retention.ms", value) for value in (1, "1d", -1)),
    *(("retention.bytes", value) for value in (1, "1GiB")),
    *(("cleanup.policy", value) for value in ("delete", "compact,delete")),
]


class Operator:
    """Runs command lines with a user's token."""

    def __init__(self, binary, address, token_file):
        self.cli = Cli(binary, address)
        self.cli.command += ["--token-file", token_file, "--timeout", "1m"]

    def run(self, line, tables=None, code=0):
        """Runs a command as a script does, with `tables` as its file. Returns its warnings."""
        command = [*self.cli.command, *shlex.split(line), *(["-f", "-"] if tables else [])]
        done = run(command, to_toml(tables or {}), check=False)
        assert done.returncode == code, done.stdout + done.stderr
        assert "warning:" not in done.stdout
        return "\n".join(re.findall("^warning: .*", done.stderr, re.MULTILINE))

    def answer(self, line, answer):
        """Runs a command on a terminal, where it must ask. Returns the text up to the prompt."""
        ours, theirs = pty.openpty()
        command = ["setsid", "--ctty", *self.cli.command, "--no-color", *shlex.split(line)]
        child = subprocess.Popen(command, stdin=theirs, stdout=theirs, stderr=theirs)
        os.close(theirs)
        output = b""
        with open(ours, "r+b", buffering=0) as terminal:
            # The read fails once the command has exited.
            with suppress(OSError):
                while select.select([terminal], [], [], TIMEOUT_S)[0]:
                    output += terminal.read(1 << 16)
                    if output.endswith(b"[y/N] "):
                        terminal.write(f"{answer}\n".encode())
            child.wait(TIMEOUT_S)
        assert output.count(b"[y/N]") == 1, output
        assert (child.returncode == 0) == (answer == "y"), output
        return " ".join(output.decode().partition("[y/N]")[0].split())

    def fill(self, topic):
        self.cli.run("produce", topic, "-k", "key", stdin="value\n" * RECORDS)

    def create_topic(self, name, configs=None):
        self.run("apply", topic_file(name, configs or {}))
        self.fill(name)

    def create_queue(self, name):
        self.run(f"queue create {name} --no-dead-letter-queue")
        self.fill(name)

    def state(self):
        return export(self.cli)

    def configs(self, name):
        (topic,) = (topic for topic in self.state()["topic"] if topic["name"] == name)
        return topic.get("configs", {})


def serve(folder, binary):
    token = folder / "token"
    run([binary, "security", "admin-token", token])
    (folder / "remote").mkdir()
    settings = f"""\
security.authorization = "enforce"
security.admin_token_sha256 = ["{sha256(token.read_bytes()).hexdigest()}"]
storage.clean_every = "100ms"
remote.url = "file://{folder}/remote"
"""
    broker = SingleBroker(folder, binary, settings)
    admin = Operator(binary, broker.address, token)
    with broker.start() as process:
        process.wait_until(lambda: admin.cli.succeeds("cluster", "health"), "a healthy broker")
        yield admin


@pytest.fixture(scope="module")
def admin(pytestconfig, tmp_path_factory):
    """The administrator of a shared broker."""
    yield from serve(tmp_path_factory.mktemp("destructive"), pytestconfig.getoption("binary"))


@pytest.fixture
def owner(pytestconfig, tmp_path_factory):
    """The administrator of an empty broker, for a test whose changes reach the whole cluster."""
    yield from serve(tmp_path_factory.mktemp("destructive"), pytestconfig.getoption("binary"))


@pytest.fixture
def name():
    return unique("data")


def topic_file(name, configs):
    return {"topic": [{"name": name, "configs": configs}]}


def queue_file(name, settings):
    return {"queue": [{"name": name, "settings": settings}]}


def assert_previewed(operator, tables, warning, needs_yes=False):
    """Checks that each command that stops short of the change warns, and changes nothing."""
    before = operator.state()
    # A refusal must also stop the harmless changes.
    tables = tables | {"exchange": [{"name": unique("harmless"), "type": "fanout"}]}
    assert re.search(warning, operator.run("diff", tables, code=4))
    assert re.search(warning, operator.run("apply --dry-run", tables))
    assert re.search(warning, operator.run("apply --non-destructive -y", tables, code=1))
    if needs_yes:
        assert re.search(warning, operator.run("apply", tables, code=2))
    assert operator.state() == before


@pytest.mark.parametrize("command", ["apply", "topic config"])
@pytest.mark.parametrize(
    ("old", "new", "warning", "needs_yes"),
    [
        ({}, {"retention.ms": "1"}, RECORD_COUNT, True),
        ({}, {"retention.ms": "86400000"}, "none now", False),
        ({}, {"retention.bytes": "1"}, "none now", False),
        ({}, {"cleanup.policy": "compact"}, "compact", True),
        ({"deletion.protection": "true"}, {"deletion.protection": "false"}, "protection", False),
        ({"queue.protection": "true"}, {"queue.protection": "false"}, "queue.protection", True),
        ({"value.schema.validation": "id"}, {"value.schema.validation": "none"}, "valid", False),
        (
            {"remote.storage.enable": "true"},
            {"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"},
            "remote.log.delete.on.disable",
            True,
        ),
    ],
    ids=["retention", "later", "size", "compaction", "deletion", "queue", "validation", "remote"],
)
def test_a_script_needs_yes_only_if_a_config_puts_records_at_risk(
    admin, name, command, old, new, warning, needs_yes
):
    admin.create_topic(name)
    admin.run("apply --non-destructive", topic_file(name, old))
    yes = " -y" if needs_yes else ""
    if command == "apply":
        assert_previewed(admin, topic_file(name, new), warning, needs_yes)
        warnings = admin.run(f"apply{yes}", topic_file(name, new))
    else:
        line = f"topic config {name}" + "".join(f" --set {key}={new[key]}" for key in new)
        assert re.search(warning, admin.run(f"{line} --dry-run"))
        if needs_yes:
            admin.run(line, code=2)
        assert admin.configs(name) == old
        warnings = admin.run(line + yes)
    assert re.search(f"{name}.*{warning}", warnings)
    assert admin.configs(name) == new


@pytest.mark.parametrize("config", [{"retention.ms": "-1"}, {"cleanup.policy": "compact"}], ids=str)
def test_an_omitted_config_needs_yes_even_if_the_records_are_recent(admin, name, config):
    admin.create_topic(name, config)
    assert_previewed(admin, topic_file(name, {}), RECORD_COUNT, needs_yes=True)
    admin.run(f"topic config {name} --delete {next(iter(config))}", code=2)
    assert admin.configs(name) == config


@pytest.mark.parametrize(
    ("ahead_s", "retention", "deleted"), [(1800, 1, True), (-7200, "1h", False)]
)
def test_the_preview_goes_by_append_times(admin, name, ahead_s, retention, deleted):
    admin.run(f"topic create {name}")
    line = json.dumps({"value": "v", "timestamp": int((time.time() + ahead_s) * 1000)})
    admin.cli.run("produce", name, "--json", stdin=f"{line}\n" * RECORDS)
    change = f"topic config {name} --set retention.ms={retention}"
    warnings = admin.run(change, code=2 if deleted else 0)
    assert re.search(RECORD_COUNT if deleted else "none now", warnings)


def test_resuming_retention_needs_yes_if_it_deletes_records(admin, name):
    admin.create_topic(name)
    admin.run(f"topic mode {name} --read-only -y")
    admin.run(f"topic config {name} --set retention.ms=1 -y")
    assert re.search(RECORD_COUNT, admin.run(f"topic mode {name} --writable", code=2))
    assert len(admin.cli.consume(name)) == RECORDS


def test_a_standalone_broker_keeps_the_records_of_its_earlier_run(pytestconfig, tmp_path):
    binary, file = pytestconfig.getoption("binary"), tmp_path / "topics.toml"
    address = f"127.0.0.1:{free_port()}"
    env = {"TIDELOG_LISTENER_CLIENT_BIND": address}
    for listener in ("KAFKA", "AMQP", "SQS", "CONSOLE", "REGISTRY", "HTTP"):
        env[f"TIDELOG_LISTENER_{listener}_BIND"] = f"127.0.0.1:{free_port()}"
    command = [binary, "standalone", "--dir", tmp_path / "data", "--apply", file]
    cli = Cli(binary, address)
    file.write_text(to_toml(topic_file("ledger", {"retention.ms": -1})))
    with Process(command, tmp_path / "first", env) as broker:
        broker.wait_until(lambda: cli.succeeds("topic", "describe", "ledger"), "the topic")
        cli.run("produce", "ledger", stdin="entry\n")
        broker.stop()
    file.write_text(to_toml(topic_file("ledger", {})))
    refused = run(command, check=False, env=env)
    assert refused.returncode == 2 and "pass -y" in refused.stderr, refused.stderr


@pytest.mark.parametrize("seed", range(FIRST_SEED, END_SEED))
def test_no_record_is_deleted_without_consent(owner, seed):
    """A script changes random configs in every way, and never passes -y."""
    rng = random.Random(seed)
    topics = {f"topic-{n}": rng.choice(KEEPING) for n in range(3)} | {"empty": {}}
    owner.create_topic("canary", {"retention.ms": 1, "cleanup.policy": "delete"})
    for topic, configs in topics.items():
        owner.run("apply", topic_file(topic, {"segment.bytes": 4096} | configs))
        for _ in range(3 if topic != "empty" else 0):
            owner.cli.run("produce", topic, "-k", unique("key"), stdin=f"{'x' * 4096}\n")
    for _ in range(20):
        topic, (key, value) = rng.choice(list(topics)), rng.choice(CHANGES)
        line, tables = rng.choice(
            [
                (f"topic config {topic} --set {key}={value}", {}),
                (f"topic config {topic} --delete {key}", {}),
                (f"topic defaults --set {key}={value}", {}),
                ("apply -f -", topic_file(topic, {key: value})),
                ("apply -f -", {"defaults": {"topic_configs": {key: value}}}),
            ]
        )
        before = owner.state()
        done = run([*owner.cli.command, *shlex.split(line)], to_toml(tables), check=False)
        print(line, tables, done.returncode, done.stderr)
        if done.returncode != 0:
            assert done.returncode == 2 and "pass -y" in done.stderr
            assert owner.state() == before
            assert "empty" not in f"{line} {tables}", "a topic without records needs no consent"
        # Deleting a new record takes two passes of retention, which reach every topic.
        owner.fill("canary")
        wait_until(lambda: not owner.cli.consume("canary"), "a retention pass")
        for topic in topics.keys() - {"empty"}:
            assert len(owner.cli.consume(topic)) == 3, topic


def test_an_omitted_guard_counts_as_lifted(admin, name):
    admin.create_topic(name, {"deletion.protection": True})
    assert_previewed(admin, topic_file(name, {}), "deletion.protection")
    assert "deletion.protection" in admin.run(f"topic config {name} --delete deletion.protection")


def test_harmless_changes_have_no_warning(admin, name):
    admin.create_queue(name)
    assert admin.run(f"topic config {name} --set retention.ms=30d") == ""
    assert admin.run(f"queue config {name} --set lease=1m") == ""
    configs = admin.configs(name) | {"retention.ms": -1, "deletion.protection": True}
    tables = topic_file(name, configs) | queue_file(name, {"lease": "2m"})
    assert admin.run("apply --non-destructive", tables) == ""
    assert admin.run("diff", tables) == ""


def test_a_terminal_shows_the_warning_and_asks(owner, tmp_path):
    for topic in ("configured", "declared", "inheriting"):
        owner.create_topic(topic)
    owner.create_queue("jobs")
    (tmp_path / "topic.toml").write_text(to_toml(topic_file("declared", {"retention.ms": 1})))
    for line, subject in [
        ("topic config configured --set retention.ms=1", "configured"),
        (f"apply -f {tmp_path}", "declared"),
        ("topic defaults --set retention.ms=1", "inheriting"),
        ("queue config jobs --set length_max=1", "jobs"),
    ]:
        before = owner.state()
        assert re.search(f"warning: .*{subject}", owner.answer(line, "n"))
        assert owner.state() == before
        owner.answer(line, "y")
        assert owner.state() != before


def test_a_shorter_default_needs_yes_if_it_reaches_an_undeclared_topic(owner):
    owner.create_topic("ledger")
    owner.create_topic("pinned", {"retention.ms": -1})
    warnings = owner.run("topic defaults --set retention.ms=1 --dry-run")
    assert re.search(f"ledger.*{RECORD_COUNT}", warnings) and "pinned" not in warnings
    shorter = {"defaults": {"topic_configs": {"retention.ms": 1}}}
    assert_previewed(owner, shorter, f"ledger.*{RECORD_COUNT}", needs_yes=True)
    assert len(owner.cli.consume("ledger")) == RECORDS
    owner.run("apply -y", shorter)
    wait_until(lambda: not owner.cli.consume("ledger"), "retention")
    assert len(owner.cli.consume("pinned")) == RECORDS


def test_a_shorter_default_is_harmless_if_the_files_pin_every_topic(owner):
    owner.create_topic("ledger")
    tables = topic_file("ledger", {"retention.ms": "7d"})
    tables["defaults"] = {"topic_configs": {"retention.ms": 1}}
    assert owner.run("apply --non-destructive", tables) == ""
    assert len(owner.cli.consume("ledger")) == RECORDS


@pytest.mark.parametrize(
    ("setting", "value"), [("length_max", 2), ("ttl", "1ms"), ("expires", "1h")]
)
def test_a_queue_setting_that_removes_messages_needs_yes(admin, name, setting, value):
    admin.create_queue(name)
    tables = queue_file(name, {setting: value})
    assert_previewed(admin, tables, f"{name}.*{setting}", needs_yes=True)
    admin.run(f"queue config {name} --set {setting}={value}", code=2)
    assert setting in admin.run(f"queue config {name} --set {setting}={value} -y")
    assert admin.run("diff", tables) == ""


def test_a_queue_limit_that_removes_no_message_needs_no_yes(admin, name):
    admin.create_queue(name)
    admin.run("apply", queue_file(name, {"length_max": RECORDS, "ttl": "1d"}))
    admin.run("apply", queue_file(name, {"length_max": 1, "overflow": "reject"}))


def test_a_new_expiring_queue_needs_yes_to_own_a_topic_with_records(admin, name):
    admin.create_topic(name)
    tables = {"queue": [{"name": name, "owns_topic": True, "settings": {"expires": "1h"}}]}
    assert_previewed(admin, tables, f"{name}.*expires", needs_yes=True)
    admin.run("apply -y", tables)
    admin.run("diff", tables)


@pytest.mark.parametrize(
    ("ordered", "partitions", "key_hash"), [(False, 2, None), (True, 1, None), (True, 2, "murmur2")]
)
def test_a_new_topic_protects_the_queue_of_its_name(admin, name, ordered, partitions, key_hash):
    tables = queue_file(name, {"ordered": ordered})
    tables["topic"] = [{"name": name, "partitions": partitions}]
    assert admin.run("apply", tables) == ""
    configs = admin.configs(name)
    assert (configs.get("queue.protection"), configs.get("key.hash")) == ("true", key_hash)
    assert admin.cli.query("queue", "describe", name)["unprotected_reason"] is None
    assert admin.run("diff", tables) == ""


def test_a_new_unprotected_queue_gets_a_warning(admin, name):
    tables = {"queue": [{"name": f"{name}-jobs", "topic": name}]}
    admin.create_topic(name, {"retention.ms": "1d"})
    assert "protect" in admin.run("apply", tables)
    assert list(admin.configs(name)) == ["retention.ms"]


def test_a_first_limit_on_the_topic_of_a_queue_needs_yes(admin, name):
    admin.create_topic(name)
    assert admin.run("apply", {"queue": [{"name": f"{name}-jobs", "topic": name}]}) == ""
    assert "unfinished" in admin.run(f"topic config {name} --set retention.ms=30d", code=2)


def test_stray_defaults_are_pruned_only_on_request(owner):
    owner.run("topic defaults --set retention.ms=-1 --set segment.ms=1d -y")
    owner.create_topic("ledger")
    tables = {"defaults": {"topic_configs": {"segment.ms": "1d"}}}
    assert owner.run("diff", tables) == ""
    assert "retention.ms" in owner.run("diff --prune acls", tables)
    assert "retention.ms" in owner.run("apply --prune acls -y", tables)
    assert "ledger" in owner.run("diff --prune defaults", tables, code=4)
    owner.run("apply --prune defaults", tables, code=2)
    owner.run("apply --prune defaults --non-destructive -y", tables, code=1)
    assert "retention.ms" in owner.state()["defaults"]["topic_configs"]
    owner.run("apply --prune defaults -y", tables)
    assert list(owner.state()["defaults"]["topic_configs"]) == ["segment.ms"]


def test_a_prefix_or_a_principal_limits_pruning(owner):
    names = ["pay-app", "shop-app"]
    bare = {"exchange": [{"name": "events", "type": "fanout"}]}
    full = {
        "queue": [{"name": name} for name in names],
        "exchange": [bare["exchange"][0] | {"bindings": [{"queue": name} for name in names]}],
        "quota": [{"user": name, "max_connections": 5} for name in names],
        "acl": [read_acl(f"User:{user}", topic) for user in names for topic in names],
    }

    def left_after(flags):
        owner.run("apply", full)
        owner.run(f"apply -y --prune acls,bindings,quotas {flags}", bare)
        state = owner.state()
        return (
            {(acl["principal"], acl["name"]) for acl in state["acl"]},
            [quota["user"].removeprefix("User:") for quota in state["quota"]],
            [binding["queue"] for binding in state["exchange"][0].get("bindings", [])],
        )

    on_shop = {(f"User:{user}", "shop-app") for user in names}
    assert left_after("--prune-prefix pay-") == (on_shop, ["shop-app"], ["shop-app"])
    of_shop = {("User:shop-app", topic) for topic in names}
    assert left_after("--prune-principal pay-app") == (of_shop, ["shop-app"], names)


def read_acl(principal, topic):
    return {"principal": principal, "operations": ["read"], "resource": "topic", "name": topic}


def test_pruning_the_acl_of_the_monitor_warns(admin, name):
    admin.run("acl grant User:CN=monitor --operation describe --cluster")
    tables = topic_file(name, {})
    assert "CN=monitor" in admin.run("diff --prune acls", tables, code=4)
    assert admin.run("diff --prune acls --prune-principal other", tables, code=4) == ""
    assert "CN=monitor" in admin.run("apply --prune acls -y", tables)


def test_an_acl_may_name_a_bare_user_and_warns_of_an_unknown_one(admin, name):
    tables = {
        "user": [{"name": "alice"}],
        "acl": [read_acl("alice", name), read_acl("alcie", name)],
    }
    warnings = admin.run("apply", tables)
    assert "alcie" in warnings and "alice" not in warnings
    assert admin.run("diff", {"acl": [read_acl("User:alice", name)]}) == ""


@pytest.mark.parametrize("topic", ["orders ", "orders\u00a0", "orders;payments"])
def test_an_acl_that_can_match_no_topic_is_refused(admin, name, topic):
    before = admin.state()
    assert "orders" in admin.cli.error("acl", "deny", "alice", "--consume", topic)
    admin.run("apply", topic_file(name, {}) | {"acl": [read_acl("alice", topic)]}, code=1)
    assert admin.state() == before


def test_a_flag_replaces_the_replication_factor_of_the_files(admin, name):
    tables = {"topic": [{"name": name, "replication_factor": 3}]}
    admin.run("apply", tables, code=1)
    admin.run("apply --replication-factor 1", tables)
    admin.run("diff --replication-factor 1", tables)
    admin.run("diff", tables, code=4)


def test_an_ordinary_user_exports_what_it_may_describe(admin, name, pytestconfig, tmp_path):
    admin.create_topic(name, {"retention.ms": -1})
    admin.create_queue(unique("hidden"))
    admin.run(f"user create {name} --no-password")
    admin.run(f"acl grant {name} --operation all --topic {name}")
    token = tmp_path / "token"
    token.touch(0o600)
    token.write_text(admin.cli.run("token", "create", name))
    user = Operator(pytestconfig.getoption("binary"), admin.cli.bootstrap, token)
    assert "acl" in user.run(f"cluster export {tmp_path}/files").lower()
    tables = read_folder(tmp_path / "files")
    topics = {topic["name"]: topic["configs"] for topic in tables["topic"]}
    assert topics == {name: {"retention.ms": "-1"}}
    assert not tables.keys() & {"queue", "user", "acl"}
    user.run(f"diff -f {tmp_path}/files")


def test_an_export_refreshes_its_own_folder(owner, tmp_path):
    owner.create_topic("orders")
    owner.create_queue("jobs")
    line = f"cluster export {tmp_path}"
    owner.run(line)
    foreign = tmp_path / "notes.toml"
    foreign.write_text("# ours")
    owner.run("queue delete jobs -y")
    owner.run(line)
    assert not (tmp_path / "queues.toml").exists()
    assert read_folder(tmp_path) == owner.state()

    topics = tmp_path / "topics.toml"
    exported = topics.read_text()
    topics.write_text(f"{exported}# edited")
    owner.run(line, code=2)
    assert topics.read_text().endswith("# edited")
    owner.run(f"{line} -y")
    assert topics.read_text() == exported
    assert foreign.read_text() == "# ours"


def test_an_export_refuses_a_foreign_folder(admin, tmp_path):
    (tmp_path / "topics.toml").write_text("# ours")
    admin.run(f"cluster export {tmp_path} -y", code=2)
    assert [path.read_text() for path in tmp_path.iterdir()] == ["# ours"]
