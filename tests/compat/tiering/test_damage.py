"""Missing, truncated and corrupt objects are named, and never served or skipped."""

import pytest
from confluent_kafka import KafkaError, TopicPartition
from harness.processes import run, wait_until
from harness.records import numbered

pytestmark = pytest.mark.tidelog_only


def damage(file, how):
    data = bytearray(file.read_bytes())
    match how:
        case "missing":
            file.unlink()
        case "empty" | "truncated":
            file.write_bytes(data[: 0 if how == "empty" else len(data) // 2])
        case "flipped" | "footer":
            data[len(data) // 2 if how == "flipped" else -12] ^= 1
            file.write_bytes(data)


@pytest.mark.parametrize("how", ["missing", "empty", "truncated", "flipped"])
def test_a_reader_stops_at_a_damaged_object(site, how):
    topic = site.evicted_topic()
    before, file = site.store.files(site.topic_id(topic), "data")[:2]
    readable = int(before.name.split("-")[0])
    intact = file.read_bytes()
    damage(file, how)

    read = run([*site.cli.command, "consume", topic, "--until", "end", "-f", "%o "], check=False)
    assert read.returncode != 0 and file.name in read.stderr
    assert list(map(int, read.stdout.split())) == list(range(readable))
    consumer = site.rdkafka.consumer()
    consumer.assign([TopicPartition(topic, 0, readable)])
    assert (
        wait_until(lambda: consumer.consume(1, 0.1), "an error")[0].error().code()
        == KafkaError.INVALID_MSG
    )
    consumer.unassign()
    assert file.name in site.cli.error("topic", "export", topic, "--to", f"{site.folder}/")
    (problem,) = site.check(topic, "--read", "--repair")["problems"]
    assert file.name in problem
    wait_until(lambda: file.name in site.warnings(), "the warning")

    file.write_bytes(intact)
    wait_until(lambda: site.cli.succeeds("consume", topic, "--until", "end"), "a new download")
    assert site.cli.consume(topic) == numbered(500)


def test_records_that_another_replica_has_are_not_given_up(new_site, directory):
    with new_site(directory) as site:
        topic = site.topic({"local.retention.bytes": "-2"})
        site.fill(topic, 100)
        site.cli.run("remote", "flush", topic)
        site.configure(topic, {"remote.log.copy.disable": "true"})
        site.fill(topic, 400, 100)
        site.wait_until_healthy()
        topic_id = site.topic_id(topic)

        # Only broker 3 keeps the records that are not uploaded, and it stays down.
        for broker in site.ids:
            site.brokers[broker].kill()
        for broker in (1, 2):
            for file in sorted((site._data_dir(broker) / f"{topic_id}-0").glob("*.log"))[:-1]:
                file.unlink()
            site.start(broker)
        uploaded = directory.files(topic_id, "data")[0]
        intact = uploaded.read_bytes()
        uploaded.unlink()
        wait_until(lambda: site.cli.succeeds("remote", "status", topic), "a quorum")
        status = site.wait_for(topic, lambda it: it["problem"])
        assert status["remote"]["end"] < status["local"]["start"]
        assert "are missing" in status["problem"] and "--accept-loss" not in status["problem"]
        for flag in ("--accept-loss", "--trust-listing"):
            error = site.cli.error("remote", "check", topic, "--repair", flag, "-y")
            assert "another replica may have them" in error

        # Replicas restore only the records that are not uploaded, and any of them may lead.
        uploaded.write_bytes(intact)
        site.start(3)
        site.wait_for(topic, lambda it: it["local"]["start"] <= it["remote"]["end"])
        assert site.check(topic, "--repair")["problems"] == []
        site.configure(topic, {"remote.log.copy.disable": "false", "local.retention.bytes": 1})
        site.wait_for_eviction(topic, 250)
        assert site.cli.consume(topic) == numbered(500)


def test_a_lost_manifest_is_rebuilt_from_the_objects(site):
    topic = site.evicted_topic()
    for file in site.store.files(site.topic_id(topic), "manifests"):
        file.unlink(missing_ok=True)
    site.restart(*site.ids)
    wait_until(lambda: site.cli.succeeds("consume", topic, "--until", "end"), "the repair")
    assert site.check(topic)["problems"] == []
    assert site.cli.consume(topic) == numbered(500)


def test_a_broker_with_another_directory_evicts_nothing(new_site, directory, tmp_path):
    with new_site(directory) as site:
        # The first upload decides which directory is the cluster's store.
        site.cli.run("remote", "flush", site.topic())
        config = site.folder / "broker3.toml"
        config.write_text(config.read_text().replace(str(directory.folder), str(tmp_path)))
        site.restart(3)
        topic = site.topic()
        site.cli.run("partition", "move", f"{topic}/0:1,2,3", "--wait", "1m", "-y")
        wait_until(lambda: site.rdkafka.leader(topic) == 1, "the leader")
        site.fill(topic)
        site.wait_for_eviction(topic)
        site.wait_for_problem(topic, "broker 3: eviction fails")
        site.cli.run("partition", "move", f"{topic}/0:3,1,2", "--wait", "1m", "-y")
        site.wait_for(topic, lambda it: it["local"]["start"] == 0)
        assert site.cli.consume(topic) == numbered(500)
