"""What the commands change, as clients of other projects see it."""

import pika
import pytest
from confluent_kafka import KafkaError
from harness.amqp import bodies, declare, drain, get, ready, send
from harness.cli import Cli
from harness.processes import run, wait_until
from harness.rdkafka import Member, poll_until, raises, result, unique
from harness.records import numbered
from pika.exceptions import AMQPConnectionError, NackError

pytestmark = pytest.mark.tidelog_only

ROLLING_RESTART = "../../deploy/rolling-restart"


def settings(cli, queue, *changes):
    listed = cli.query("queue", "config", queue, "-y", *(f"--set={change}" for change in changes))
    return {setting["name"]: setting["value"] for setting in listed}


def test_new_settings_apply_to_a_running_amqp_queue(cli, amqp):
    channel = amqp.channel()
    channel.confirm_delivery()
    queue = declare(channel)
    send(channel, queue, b"a", b"b")
    settings(cli, queue, "length-max=2", "overflow=reject")
    with pytest.raises(NackError):
        send(channel, queue, b"c")
    changed = settings(cli, queue, "ttl=0.1s", f"dead_letter_queue={queue}.late")
    assert (changed["ttl"], changed["length_max"]) == ("100ms", "2")
    assert bodies(get(channel, f"{queue}.late") for _ in "ab") == [b"a", b"b"]
    settings(cli, queue, "ttl=none", "length_max=none")
    send(channel, queue, b"c", b"d", b"e")
    assert drain(channel, queue) == [b"c", b"d", b"e"]


def test_a_new_dead_letter_exchange_keeps_the_routing_key(cli, amqp):
    arguments = {"x-dead-letter-exchange": "a", "x-dead-letter-routing-key": "failed"}
    queue = declare(amqp.channel(), arguments)
    assert settings(cli, queue, "dead_letter_exchange=b")["dead_letter_routing_key"] == "failed"
    assert "dead_letter_routing_key" not in settings(
        cli, queue, "dead_letter_exchange=b", "dead_letter_queue="
    )


def test_a_deduplication_window_can_be_added_and_removed(cli):
    queue = unique("jobs")
    cli.run("queue", "create", queue)
    for window in ("none", "1h", "none"):
        settings(cli, queue, f"dedup_window={window}")
        for _ in range(2):
            cli.run("queue", "send", queue, window, "--id", window)
    assert cli.run("consume", queue, "--until", "end").split() == [
        "none",
        "none",
        "1h",
        "none",
        "none",
    ]
    assert "lease\t30s" in cli.run("queue", "describe", queue)


def test_a_bad_setting_is_named_and_changes_nothing(cli):
    queue = unique("jobs")
    cli.run("queue", "create", queue)
    before = settings(cli, queue)
    for change, cause in {
        "leas=1s": "unknown setting",
        "lease=30": "a duration such as 30s",
        "ttl=0": "none to remove",
        "lease=13h": "must be from",
        "ordered=true": "ordered cannot change",
        "dead_letter_routing_key=k": "needs dead_letter_exchange",
        f"dead_letter_queue={queue}": "its own dead-letter queue",
    }.items():
        assert cause in cli.error("queue", "config", queue, "--set=ttl=1d", "--set", change)
    assert "ttl\t1d" in cli.run("queue", "config", queue, "--set=ttl=24h", "--dry-run")
    assert settings(cli, queue) == before


def test_the_command_line_and_amqp_share_exchanges_and_bindings(cli, amqp):
    channel = amqp.channel(2)
    channel.confirm_delivery()
    queue, exchange = declare(channel), unique("events")
    cli.run("exchange", "create", exchange, "--type", "headers")
    channel.exchange_declare(exchange, "headers", durable=True)
    assert "another type" in cli.error("exchange", "create", exchange)
    assert "reserved" in cli.error("exchange", "create", "amq.mine")
    cli.run("exchange", "bind", exchange, "--queue", queue, "-H", "size=7", "-H", "urgent")
    channel.queue_bind(queue, exchange, "", {"x-match": "any", "kind": "bill"})
    assert len(cli.query("exchange", "describe", exchange)["bindings"]) == 2
    unbind = ("exchange", "unbind", exchange, "--queue", queue, "-H", "kind=bill")
    assert "no binding" in cli.error(*unbind)
    cli.run(*unbind, "--match-any")
    for body, headers in {
        b"yes": {"size": 7, "urgent": 1},
        b"no": {"size": 7, "kind": "bill"},
    }.items():
        channel.basic_publish(exchange, "", body, pika.BasicProperties(headers=headers))
    assert drain(channel, queue) == [b"yes"]
    assert "with 1 binding" in cli.error("exchange", "delete", exchange)
    cli.run("exchange", "delete", exchange, "-y")
    assert exchange not in cli.run("exchange", "list")


def test_closing_a_connection_returns_its_unacked_messages(cluster, amqp):
    cli = Cli(cluster.binary, cluster.listeners["client"][1])
    channel = amqp.channel(3, client_properties={"connection_name": "mail\ter\x1b[2J"})
    queue = declare(channel)
    send(channel, queue, b"job")
    next(channel.consume(queue))
    [worker] = cli.query("connection", "consumers", queue)
    connection = worker["connection"]
    assert (worker["kind"], connection["broker"], connection["listener"]) == ("queue", 3, "amqp")
    assert connection["received_bytes"] and connection["sent_bytes"]
    assert r"mail\ter" in cli.run("connection", "list", queue)
    cli.run("connection", "close", connection["id"], "-y")
    with pytest.raises(AMQPConnectionError):
        wait_until(channel.connection.process_data_events, "the disconnect")
    other = amqp.channel()
    wait_until(lambda: ready(other, queue) == 1, "the returned message")
    assert "is not open" in cli.error("connection", "close", connection["id"], "-y")


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_a_member_is_listed_and_lags_before_its_first_commit(cli, rdkafka, topic, group, protocol):
    rdkafka.produce(topic, numbered(7))
    member = Member(rdkafka.consumer(group, client_id="billing", group_protocol=protocol), topic)
    poll_until([member], member.partitions, "an assignment")
    [lag] = cli.query("group", "describe", group, "--lag")
    assert (lag["committed"], lag["lag_records"]) == (None, 7)
    listed = lambda: cli.query("connection", "consumers", group)
    [first] = listed()
    assert (first["member_id"], first["connection"]["client_id"]) == (lag["member"], "billing")
    cli.run("connection", "close", first["connection"]["id"], "-y")
    poll_until([member], listed, "a new connection")
    assert listed()[0]["connection"]["id"] != first["connection"]["id"]


def test_a_protected_topic_survives_every_kind_of_deletion(cli, rdkafka, amqp):
    channel = amqp.channel()
    channel.confirm_delivery()
    queue = declare(channel)
    send(channel, queue, b"kept")
    cli.run("topic", "alter-config", queue, "--set", "deletion.protection=true")
    assert "deletion.protection=false" in cli.error("topic", "delete", queue, "-y")
    with raises(KafkaError.POLICY_VIOLATION):
        result(rdkafka.admin.delete_topics([queue]))
    channel.queue_delete(queue)
    assert [record.value for record in cli.consume(queue)] == [b"kept"]
    cli.run("topic", "config", queue, "--set", "deletion.protection=false")
    cli.run("topic", "delete", queue, "-y")


def test_the_habits_of_kcat_and_rpk_users_work_or_get_a_hint(cli, cluster, topic, group):
    cli.run("produce", topic, "-K", r"\t", stdin="a\tb\n")
    cli.run("produce", topic, "-K", r"\\t", stdin="a\\tb\n")
    assert [(record.key, record.value) for record in cli.consume(topic, "-g", group)] == [
        (b"a", b"b")
    ] * 2
    assert "use --from" in cli.error("topic", "consume", topic, "-o", "start")
    assert "is a Kafka listener" in Cli(cluster.binary, cluster.addresses[1]).error("topic", "list")
    own = sum(len(listed["partitions"]) for listed in cli.query("topic", "list"))
    assert f" {own} partitions and " in run([*cli.command, "cluster", "health"], check=False).stdout


def test_a_rolling_restart_can_name_the_host(cli, cluster):
    env = {"TIDELOG_BINARY": str(cluster.binary), "TIDELOG_BOOTSTRAP": cli.bootstrap}
    skip = f"echo {{}}@{{host}}; {cluster.binary} cluster can-stop {{}} --release"
    assert "3@127.0.0.1\n" in run([ROLLING_RESTART, skip], env=env).stdout


def test_a_rolling_restart_ends_before_two_brokers_could_stop(cli, cluster):
    env = {"TIDELOG_BINARY": str(cluster.binary), "TIDELOG_BOOTSTRAP": cli.bootstrap}
    for command, wait, error in [
        ("true {}", "1m30s", "WAIT must be"),
        ("exit 7 # {}", "30s", "broker 1 exited with 7"),
        (f"{ROLLING_RESTART} 'true {{''}}' # {{}}", "30s", "another rolling restart"),
    ]:
        ended = run([ROLLING_RESTART, command], env={**env, "WAIT": wait}, check=False)
        cli.run("cluster", "can-stop", 1, "--release")
        assert ended.returncode != 0
        assert error in ended.stderr


@pytest.mark.scale
def test_a_rolling_restart_waits_for_the_reservation_of_a_skipped_broker(cli, cluster):
    env = {"TIDELOG_BINARY": str(cluster.binary), "TIDELOG_BOOTSTRAP": cli.bootstrap, "WAIT": "10s"}
    # The command may only have scheduled the restart of broker 1.
    command = f"[ {{}} = 1 ] || {cluster.binary} cluster can-stop {{}} --release"
    ended = run([ROLLING_RESTART, command], env=env, timeout=150)
    assert "broker 1 has reserved a stop" in ended.stderr
    assert "restarting broker 3" in ended.stdout
