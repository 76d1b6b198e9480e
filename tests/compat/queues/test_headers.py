"""Headers are the sender's claims, and consumers copy them onto new records."""

from dataclasses import replace

import pytest
from harness.amqp import declare, get, send

pytestmark = pytest.mark.tidelog_only


@pytest.mark.parametrize("change", ["offset", "value"])
def test_a_redrive_sends_a_changed_dead_letter_as_a_new_message(operator, rdkafka, name, change):
    operator.run("queue", "create", name)
    operator.run("queue", "send", name, "acked", "poison")
    operator.take(name, 1)
    operator.take(name, 1, "--then", "reject")
    operator.take(f"{name}.dlq", 1)
    (letter,) = rdkafka.consume(f"{name}.dlq", 1)
    headers = {**dict(letter.headers), "tidelog-id": b"copy"}
    if change == "offset":
        headers["dlq.original.offset"] = b"0"
    copy = replace(letter, value=b"repaired", headers=tuple(headers.items()))
    rdkafka.produce(f"{name}.dlq", [copy])
    operator.run("queue", "redrive", name, "-y")
    assert operator.take_all(name) == ["repaired"]


def test_a_message_that_is_published_again_is_not_a_duplicate(operator, channel, name):
    operator.run("queue", "create", name, "--dedup-window", "1m")
    operator.run("queue", "send", name, "job")
    first = get(channel, name, auto_ack=True)
    channel.basic_publish("", name, b"retry", first.properties)
    assert channel.basic_get(name)[2] == b"retry"


def test_real_headers_win_over_the_stored_properties(channel, rdkafka):
    raw, clean = declare(channel), declare(channel)
    headers = {"stage": 1, "card": "4111", "attempt": 2, "nested": {"a": 1}}
    send(channel, raw, b"v", headers=headers, content_type="text/plain")
    (record,) = rdkafka.consume(raw, 1)
    kept = [header for header in record.headers if header[0] not in ("stage", "card")]
    rdkafka.produce(clean, [replace(record, headers=(*kept, ("stage", b"2"), ("new", b"yes")))])
    properties = get(channel, clean).properties
    assert properties.headers == {"stage": "2", "new": "yes", "attempt": 2, "nested": {"a": 1}}
    assert properties.content_type == "text/plain"


def test_a_repeated_append_cannot_claim_another_writers_record(operator, rdkafka):
    topic = rdkafka.create_topic(config={"key.versions": "true"})
    append = ("key", "append", topic, "ada")
    operator.run(*append, "opened", "--id", "one")
    operator.run(*append, "other", "more", "--id", "two")
    assert "same id" in operator.attempt(*append, "opened", "deposit", "--id", "one").stderr
    assert "same id" in operator.attempt(*append, "other", "--id", "two").stderr
    operator.run(*append, "other", "more", "--id", "two")


def test_an_appended_record_that_is_published_again_is_not_a_duplicate(operator, rdkafka, channel):
    topic = rdkafka.create_topic(config={"key.index": "true"})
    operator.run("queue", "create", topic, "--dedup-window", "1m")
    operator.run("key", "append", topic, "ada", "job")
    first = get(channel, topic, auto_ack=True)
    channel.basic_publish("", topic, b"retry", first.properties)
    assert channel.basic_get(topic)[2] == b"retry"
