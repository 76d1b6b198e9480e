"""Confluent's serializers, `tidelog consume`, and the broker's validation of records."""

import json
import subprocess
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from urllib.request import Request, urlopen

import grpc
import pytest
from confluent_kafka import KafkaError
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import Deserializer, Serializer
from harness.cli import Cli
from harness.clusters import Tidelog
from harness.rdkafka import Rdkafka, raises, unique
from harness.records import BASE_TIME_MS, Record

from .clients import ID, ITEM, NOTE, avro, fails, json_schema, value_of

pytestmark = pytest.mark.tidelog_only

order_pb = grpc.protos("registry/order.proto")

ORDER = {"id": 7, "item": "thé"}
LINE = {"item": "tea", "price": {"currency": "EUR", "cents": 250}}
USE_LATEST = {"auto.register.schemas": False, "use.latest.version": True}
# The magic byte and the schema's ID.
PREFIX_BYTES = 5


@dataclass(frozen=True)
class Format:
    serializer: Callable[..., Serializer]
    deserializer: Callable[[SchemaRegistryClient], Deserializer]
    order: object
    # What follows the prefix in a record that does not match the schema.
    mismatch: bytes


FORMATS = {
    "AVRO": Format(
        lambda client, conf=None: AvroSerializer(client, avro(ID, ITEM), conf=conf),
        AvroDeserializer,
        ORDER,
        b"\x0e\x02\xff",  # The item is not UTF-8.
    ),
    "JSON": Format(
        lambda client, conf=None: JSONSerializer(
            json_schema(id="integer", item="string").schema_str, client, conf=conf
        ),
        lambda client: JSONDeserializer(None, schema_registry_client=client),
        ORDER,
        b'{"id": 7, "item": 8}',
    ),
    "PROTOBUF": Format(
        lambda client, conf=None: ProtobufSerializer(order_pb.Order, client, conf),
        lambda client: ProtobufDeserializer(order_pb.Order, schema_registry_client=client),
        order_pb.Order(**ORDER),
        b"\x00\x08\x07\x12\x01\xff",  # The item is not UTF-8.
    ),
}
each_format = pytest.mark.parametrize("form", FORMATS.values(), ids=list(FORMATS))


def produce(rdkafka: Rdkafka, topic: str, *values: bytes | None) -> list[int]:
    """Returns the offsets."""
    records = [Record(0, BASE_TIME_MS, None, value) for value in values]
    # Without idempotence, the producer does not wait half a second for its ID.
    return [message.offset() for message in rdkafka.produce(topic, records, acks="all")]


def round_trip(rdkafka: Rdkafka, topic: str, *values: bytes) -> list[bytes | None]:
    produce(rdkafka, topic, *values)
    return [record.value for record in rdkafka.consume(topic, len(values))]


def printed(cli: Cli, topic: str) -> list[object]:
    return [json.loads(line) for line in cli.run("consume", topic, "--until", "end").splitlines()]


def serialize(registry: SchemaRegistryClient, topic: str, form: Format) -> bytes:
    return form.serializer(registry)(form.order, value_of(topic))


@each_format
def test_a_consumer_reads_what_a_producer_serialized(
    rdkafka: Rdkafka,
    registry: SchemaRegistryClient,
    reader: SchemaRegistryClient,
    topic: str,
    form: Format,
) -> None:
    (value,) = round_trip(rdkafka, topic, serialize(registry, topic, form))
    assert form.deserializer(reader)(value, value_of(topic)) == form.order
    assert reader.get_versions(f"{topic}-value") == [1]


@pytest.mark.parametrize("name", FORMATS)
def test_the_rust_client_reads_and_writes_the_same_format(
    cluster: Tidelog, rdkafka: Rdkafka, registry: SchemaRegistryClient, topic: str, name: str
) -> None:
    form, copies = FORMATS[name], unique("copies")
    cluster.cli.run("topic", "create", copies, "-p", "1", "-c", "value.schema.validation=full")
    produce(rdkafka, topic, serialize(registry, topic, form))
    example = cluster.binary.parent / "examples/schema_registry"
    environment = {"TIDELOG_BOOTSTRAP": ",".join(cluster.listeners["client"].values())}
    subprocess.run([example, name.lower(), topic, copies], env=environment, check=True, timeout=60)
    (copy,) = rdkafka.consume(copies, 1)
    expected = type(form.order)(**{**ORDER, "id": 8})
    assert form.deserializer(registry)(copy.value, value_of(copies)) == expected


def test_consume_decodes_only_with_the_subjects_of_the_topic(
    cluster: Tidelog, rdkafka: Rdkafka, registry: SchemaRegistryClient, topic: str
) -> None:
    value = AvroSerializer(registry, avro(ID))({"id": 7}, value_of(topic))
    other = rdkafka.create_topic()
    origin = (("dlq.original.topic", topic.encode()),)
    rdkafka.produce(other, [Record(0, BASE_TIME_MS, None, value, h) for h in ((), origin)])
    rdkafka.produce(topic, [Record(0, BASE_TIME_MS, value, value)])

    def shown(name: str, template: str, *flags: str) -> list[bytes]:
        command = [*cluster.cli.command, "consume", name, "--until", "end", "-f", template, *flags]
        return subprocess.run(command, capture_output=True, check=True).stdout.split(b"|")[:-1]

    decoded = b'{"id":7}'
    assert shown(topic, "%k|%v|") == [value, decoded]
    assert shown(other, "%v|") == [value, decoded]
    assert shown(other, "%v|", "--any-subject") == [decoded, decoded]


def test_a_reader_schema_reads_older_and_newer_records(
    rdkafka: Rdkafka, registry: SchemaRegistryClient, reader: SchemaRegistryClient, topic: str
) -> None:
    old, new, context = avro(ID, ITEM), avro(ID, ITEM, NOTE), value_of(topic)
    noted = {**ORDER, "note": "gift"}
    first = AvroSerializer(registry, old)(ORDER, context)
    values = round_trip(rdkafka, topic, first, AvroSerializer(registry, new)(noted, context))
    assert [AvroDeserializer(reader, old)(it, context) for it in values] == [ORDER, ORDER]
    with_default = {**ORDER, "note": "none"}
    assert [AvroDeserializer(reader, new)(it, context) for it in values] == [with_default, noted]


def test_a_protobuf_import_becomes_a_reference(
    rdkafka: Rdkafka, registry: SchemaRegistryClient, reader: SchemaRegistryClient, topic: str
) -> None:
    invoice = order_pb.Invoice(lines=[LINE], due={"seconds": 86_400})
    sent = ProtobufSerializer(order_pb.Invoice, registry)(invoice, value_of(topic))
    (value,) = round_trip(rdkafka, topic, sent)
    deserialize = ProtobufDeserializer(order_pb.Invoice, schema_registry_client=reader)
    assert deserialize(value, value_of(topic)) == invoice

    latest = reader.get_latest_version(f"{topic}-value")
    assert [it.subject for it in latest.schema.references] == ["registry/money.proto"]
    assert 'import "registry/money.proto";' in latest.schema.schema_str
    assert latest.schema_id in reader.get_referenced_by("registry/money.proto", 1)
    with fails(42206):
        registry.delete_subject("registry/money.proto")


def test_message_indexes_select_a_nested_message(
    rdkafka: Rdkafka, registry: SchemaRegistryClient, reader: SchemaRegistryClient, cli: Cli
) -> None:
    topic = rdkafka.create_topic(config={"value.schema.validation": "full"})
    line = order_pb.Invoice.Line(**LINE)
    sent = ProtobufSerializer(order_pb.Invoice.Line, registry)(line, value_of(topic))
    # The length 2 and the path [1, 1], as zigzag varints.
    assert sent[PREFIX_BYTES:].startswith(b"\x04\x02\x02")
    (value,) = round_trip(rdkafka, topic, sent)
    deserialize = ProtobufDeserializer(order_pb.Invoice.Line, schema_registry_client=reader)
    assert deserialize(value, value_of(topic)) == line
    assert printed(cli, topic) == [LINE]


@each_format
def test_use_latest_version_needs_a_registered_schema(
    registry: SchemaRegistryClient, reader: SchemaRegistryClient, form: Format
) -> None:
    topic = unique("topic")
    serialize_latest = form.serializer(reader, USE_LATEST)
    with fails(40401):
        serialize_latest(form.order, value_of(topic))
    expected = serialize(registry, topic, form)
    assert serialize_latest(form.order, value_of(topic)) == expected


def test_use_latest_version_writes_with_the_newest_schema(
    rdkafka: Rdkafka, registry: SchemaRegistryClient, reader: SchemaRegistryClient, topic: str
) -> None:
    for schema in (avro(ID, ITEM), avro(ID, ITEM, NOTE)):
        registry.register_schema(f"{topic}-value", schema)
    sent = FORMATS["AVRO"].serializer(registry, USE_LATEST)(ORDER, value_of(topic))
    (value,) = round_trip(rdkafka, topic, sent)
    assert AvroDeserializer(reader)(value, value_of(topic)) == {**ORDER, "note": "none"}
    assert reader.get_versions(f"{topic}-value") == [1, 2]


def test_the_command_line_prints_each_format_as_json(
    rdkafka: Rdkafka, registry: SchemaRegistryClient, cli: Cli, topic: str
) -> None:
    registry.set_compatibility(f"{topic}-value", "NONE")
    values = [serialize(registry, topic, form) for form in FORMATS.values()]
    produce(rdkafka, topic, *values, b'"no schema"')
    assert printed(cli, topic) == [ORDER, ORDER, ORDER, "no schema"]
    # `produce --json` must be able to restore the records.
    assert [record.value for record in cli.consume(topic)] == [*values, b'"no schema"']


def test_avro_bytes_and_logical_types_are_validated_and_printed(
    rdkafka: Rdkafka, registry: SchemaRegistryClient, cli: Cli
) -> None:
    topic = rdkafka.create_topic(config={"value.schema.validation": "full"})
    registry.set_compatibility(f"{topic}-value", "NONE")
    money = {"type": "bytes", "logicalType": "decimal", "precision": 30, "scale": 2}
    moment = {"type": "long", "logicalType": "timestamp-micros"}
    schema = avro({"name": "total", "type": money}, {"name": "at", "type": moment})
    total = "-12345678901234567890.05"
    order = {"total": Decimal(total), "at": datetime(2024, 2, 29, 12, 0, 0, 5, UTC)}
    raw = AvroSerializer(registry, '"bytes"')(b"hello", value_of(topic))
    produce(rdkafka, topic, raw, AvroSerializer(registry, schema)(order, value_of(topic)))
    assert printed(cli, topic) == [
        "aGVsbG8=",
        {"total": total, "at": "2024-02-29T12:00:00.000005Z"},
    ]


@pytest.mark.parametrize("validation", ["id", "full"])
def test_validation_needs_an_id_from_the_subject_of_the_topic(
    rdkafka: Rdkafka, registry: SchemaRegistryClient, validation: str
) -> None:
    topic = rdkafka.create_topic(config={"value.schema.validation": validation})
    good = serialize(registry, topic, FORMATS["AVRO"])
    of_other_topic = serialize(registry, unique("topic"), FORMATS["JSON"])
    unknown = b"\x00\x7f\xff\xff\xff" + good[PREFIX_BYTES:]
    for bad in (b"no schema", of_other_topic, unknown):
        with raises(KafkaError.INVALID_RECORD):
            produce(rdkafka, topic, bad)
    assert produce(rdkafka, topic, good, None) == [0, 1]


def test_id_validation_ignores_the_payload(
    rdkafka: Rdkafka, registry: SchemaRegistryClient
) -> None:
    topic, form = rdkafka.create_topic(config={"value.schema.validation": "id"}), FORMATS["AVRO"]
    prefix = serialize(registry, topic, form)[:PREFIX_BYTES]
    assert produce(rdkafka, topic, prefix + form.mismatch) == [0]


@each_format
def test_full_validation_refuses_a_payload_that_does_not_match(
    rdkafka: Rdkafka, registry: SchemaRegistryClient, form: Format
) -> None:
    topic = rdkafka.create_topic(config={"value.schema.validation": "full"})
    good = serialize(registry, topic, form)
    with raises(KafkaError.INVALID_RECORD):
        produce(rdkafka, topic, good[:PREFIX_BYTES] + form.mismatch)
    assert produce(rdkafka, topic, good) == [0]


@each_format
def test_produce_encodes_json_for_confluents_deserializers(
    form, registry, reader, rdkafka, cli, topic
):
    form.serializer(registry)(form.order, value_of(topic))
    cli.run("topic", "config", topic, "--set", "value.schema.validation=full")
    lines = json.dumps(ORDER) + '\n{"id": 7, "item": 8}\n'
    assert "line 2: the value does not match" in cli.error(
        "produce", topic, "--schema", stdin=lines
    )
    [record] = rdkafka.consume(topic, 1)
    assert form.deserializer(reader)(record.value, value_of(topic)) == form.order


def test_produce_encodes_a_key_a_nested_message_and_a_tombstone(registry, cli, topic):
    line = order_pb.Invoice.Line
    value = ProtobufSerializer(line, registry)(line(**LINE), value_of(topic))
    key = AvroSerializer(registry, '"long"')(7, value_of(f"{topic}-id"))
    flags = ("--json", "--schema", "--message", "Invoice.Line", f"--key-schema={topic}-id-value:1")
    cli.run(
        "produce", topic, *flags, stdin=json.dumps([{"key": 7, "value": it} for it in (LINE, None)])
    )
    assert [(record.key, record.value) for record in cli.consume(topic)] == [
        (key, value),
        (key, None),
    ]


def test_a_request_may_start_with_a_byte_order_mark(cluster, subject):
    url = f"http://{cluster.listeners['registry'][1]}/subjects/{subject}/versions"
    body = json.dumps({"schema": '"int"'}).encode("utf-8-sig")
    assert json.load(urlopen(Request(url, body, {"content-type": "application/json"})))["id"]
