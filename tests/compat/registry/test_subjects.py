"""`SchemaRegistryClient`: versions, compatibility, deletion, limits and access control."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from harness.cli import Cli
from harness.logins import Login
from harness.rdkafka import unique
from harness.secured import SecuredTidelog, acl

from .clients import ID, ITEM, NOTE, avro, connect, fails, json_schema, protobuf, value_of

pytestmark = pytest.mark.tidelog_only

V1, V2 = avro(ID), avro(ID, NOTE)
INCOMPATIBLE = avro(ID, ITEM)


@pytest.fixture
def ids(clients: dict[int, SchemaRegistryClient], subject: str) -> list[int]:
    """Registers `V1` and `V2`, with a client whose cache the test does not see."""
    return [clients[3].register_schema(subject, schema) for schema in (V1, V2)]


def test_a_schema_is_found_by_version_id_and_content(
    registry: SchemaRegistryClient, reader: SchemaRegistryClient, subject: str, ids: list[int]
) -> None:
    assert subject in registry.get_subjects()
    assert registry.get_subjects(subject_prefix=subject) == [subject]
    assert registry.get_versions(subject) == [1, 2]
    assert json.loads(registry.get_schema(ids[0]).schema_str) == json.loads(V1.schema_str)
    assert subject in registry.get_subjects_by_schema_id(ids[0])
    assert (subject, 2) in [(it.subject, it.version) for it in registry.get_schema_versions(ids[1])]
    found = [registry.get_version(subject, 1), registry.get_latest_version(subject)]
    assert [(it.version, it.schema_id) for it in found] == [(1, ids[0]), (2, ids[1])]
    assert reader.get_schema_by_guid(found[1].guid) == found[1].schema
    looked_up = reader.lookup_schema(subject, V1)
    assert (looked_up.version, looked_up.schema_id) == (1, ids[0])


def test_an_equivalent_schema_keeps_its_id(
    registry: SchemaRegistryClient, subject: str, ids: list[int]
) -> None:
    indented = Schema(json.dumps(json.loads(V1.schema_str), indent=2), "AVRO")
    assert registry.register_schema(subject, indented) == ids[0]
    assert registry.register_schema(unique("subject"), V1) == ids[0]
    assert registry.get_versions(subject) == [1, 2]


@pytest.mark.usefixtures("ids")
def test_errors_say_what_is_missing(registry: SchemaRegistryClient, subject: str) -> None:
    for call in (registry.get_versions, registry.get_latest_version, registry.delete_subject):
        with fails(40401, "missing"):
            call("missing")
    with fails(40401, "missing"):
        registry.lookup_schema("missing", V1)
    for call in (registry.get_version, registry.delete_version):
        with fails(40402, subject, "version 3"):
            call(subject, 3)
    with fails(40402, subject, "version 3"):
        registry.test_compatibility(subject, V1, 3)
    with fails(40403, subject):
        registry.lookup_schema(subject, INCOMPATIBLE)
    with fails(40403, "999999"):
        registry.get_schema(999_999)


def test_a_subject_is_deleted_softly_and_then_permanently(
    registry: SchemaRegistryClient, reader: SchemaRegistryClient, subject: str
) -> None:
    # No other subject may have this schema, or its ID would outlive the deletion.
    own = registry.register_schema(subject, avro({**ID, "name": subject.replace("-", "_")}))
    with fails(40405):
        registry.delete_subject(subject, permanent=True)
    assert registry.delete_subject(subject) == [1]
    assert subject not in registry.get_subjects()
    assert subject in registry.get_subjects(deleted=True)
    with fails(40401):
        registry.get_versions(subject)
    with fails(40404):
        registry.delete_subject(subject)
    assert reader.get_schema(own).schema_type == "AVRO"

    assert registry.delete_subject(subject, permanent=True) == [1]
    assert subject not in registry.get_subjects(deleted=True)
    with fails(40403):
        registry.get_schema(own)


@pytest.mark.usefixtures("ids")
def test_a_version_is_deleted_softly_and_then_permanently(
    registry: SchemaRegistryClient, subject: str
) -> None:
    with fails(40407):
        registry.delete_version(subject, 2, permanent=True)
    assert registry.delete_version(subject, 2) == 2
    assert registry.get_latest_version(subject).version == 1
    assert registry.get_versions(subject, deleted=True) == [1, 2]
    with fails(40402):
        registry.get_version(subject, 2)
    assert registry.delete_version(subject, 2, permanent=True) == 2
    assert registry.get_versions(subject, deleted=True) == [1]


def test_a_subject_overrides_the_default_compatibility(
    registry: SchemaRegistryClient, reader: SchemaRegistryClient, subject: str
) -> None:
    with fails(40408):
        reader.get_compatibility(subject)
    assert registry.set_compatibility(subject, "FULL") == {"compatibility": "FULL"}
    assert (reader.get_compatibility(subject), reader.get_compatibility()) == ("FULL", "BACKWARD")
    with fails(42203, "SIDEWAYS"):
        registry.set_compatibility(subject, "SIDEWAYS")
    registry.delete_config(subject)
    with fails(40408):
        reader.get_compatibility(subject)


@pytest.mark.usefixtures("ids")
def test_a_compatibility_test_registers_nothing(
    registry: SchemaRegistryClient, subject: str
) -> None:
    requires_note = avro(ID, {"name": "note", "type": "string"})
    assert registry.test_compatibility(subject, requires_note)
    assert not registry.test_compatibility(subject, requires_note, version=1)
    assert not registry.test_compatibility(subject, INCOMPATIBLE)
    assert registry.get_versions(subject) == [1, 2]


@pytest.mark.parametrize(
    ("old", "new", "rule"),
    [
        (V1, INCOMPATIBLE, "READER_FIELD_MISSING_DEFAULT_VALUE"),
        (avro(ITEM), avro({**ITEM, "type": "int"}), "TYPE_MISMATCH"),
        (json_schema(item="string"), json_schema(item="integer"), "TYPE_CHANGED"),
        (
            json_schema(id="integer"),
            json_schema(id="integer", item="string"),
            "PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL",
        ),
        (protobuf("string item = 1;"), protobuf("int32 item = 1;"), "FIELD_SCALAR_KIND_CHANGED"),
    ],
    ids=["AVRO-added", "AVRO-type", "JSON-type", "JSON-added", "PROTOBUF-type"],
)
def test_a_conflict_names_the_field_and_the_rule(
    registry: SchemaRegistryClient, subject: str, old: Schema, new: Schema, rule: str
) -> None:
    registry.register_schema(subject, old)
    with fails(409, subject, "BACKWARD", f"item: {rule}"):
        registry.register_schema(subject, new)
    assert registry.get_versions(subject) == [1]


A, B = {"name": "a", "type": "int"}, {"name": "b", "type": "int"}
OPTIONAL_A, OPTIONAL_B = {**A, "default": 0}, {**B, "default": 0}
# Version 1 requires `a` and lacks `b`. Version 2 is fully compatible with it.
HISTORY = [avro(ID, A), avro(ID, OPTIONAL_A, OPTIONAL_B)]
CHANGES = {
    "add optional": avro(ID, A, OPTIONAL_B, NOTE),
    "add required": avro(ID, A, OPTIONAL_B, ITEM),
    "remove required": avro(A, OPTIONAL_B),
    "change type": avro({**ID, "type": "string"}, A, OPTIONAL_B),
    # Only version 1 conflicts with these two.
    "require b": avro(ID, A, B),
    "remove a": avro(ID, OPTIONAL_B),
}
ALLOWED = {
    "NONE": set(CHANGES),
    "BACKWARD": {"add optional", "remove required", "require b", "remove a"},
    "BACKWARD_TRANSITIVE": {"add optional", "remove required", "remove a"},
    "FORWARD": {"add optional", "add required", "require b", "remove a"},
    "FORWARD_TRANSITIVE": {"add optional", "add required", "require b"},
    "FULL": {"add optional", "require b", "remove a"},
    "FULL_TRANSITIVE": {"add optional"},
}


@pytest.mark.parametrize("level", ALLOWED)
def test_each_compatibility_level_allows_its_changes(
    registry: SchemaRegistryClient, subject: str, level: str
) -> None:
    registry.set_compatibility(subject, level)
    for schema in HISTORY:
        registry.register_schema(subject, schema)
    for name, schema in CHANGES.items():
        is_allowed = name in ALLOWED[level]
        assert registry.test_compatibility_all_versions(subject, schema) == is_allowed, name
        if is_allowed:
            added = registry.register_schema_full_response(subject, schema)
            registry.delete_version(subject, added.version)
        else:
            with fails(409, level):
                registry.register_schema(subject, schema)


@pytest.mark.parametrize(
    "schema",
    [avro({**ID, "type": "nmber"}), json_schema(id="nmber"), protobuf("nmber id = 1;")],
    ids=lambda schema: schema.schema_type,
)
def test_an_invalid_schema_is_refused_with_its_mistake(
    registry: SchemaRegistryClient, subject: str, schema: Schema
) -> None:
    with fails(42201, "nmber"):
        registry.register_schema(subject, schema)


def test_an_invalid_default_is_refused_unless_it_is_already_registered(
    registry: SchemaRegistryClient, reader: SchemaRegistryClient, subject: str
) -> None:
    flawed = avro(ID, {**NOTE, "default": None})
    for call in (registry.register_schema, registry.test_compatibility):
        with fails(42201, "note", "default null"):
            call(subject, flawed)
    registry.update_mode(subject, "IMPORT")
    body = {"schema": flawed.schema_str, "id": 500_000, "version": 1}
    registry._rest_client.post(f"subjects/{subject}/versions", body=body)
    registry.update_mode(subject, "READWRITE")
    assert registry.lookup_schema(subject, flawed).schema_id == 500_000
    assert reader.test_compatibility(subject, flawed)
    assert reader.register_schema(subject, flawed) == 500_000
    assert reader.register_schema_full_response(subject, V2).version == 2


def test_a_config_without_a_level_keeps_the_level(
    registry: SchemaRegistryClient, subject: str
) -> None:
    put, path = registry._rest_client.put, f"config/{subject}"
    put(path, body={"compatibility": "FULL", "validateFields": False, "defaultRuleSet": {}})
    assert put(path, body={"normalize": True}) == {"compatibility": "FULL"}
    for name, value in [("validateFields", True), ("defaultMetadata", {"sensitive": ["a"]})]:
        with fails(42205, name):
            put(path, body={"compatibility": "NONE", name: value})
    assert registry.get_compatibility(subject) == "FULL"


def test_only_empty_metadata_and_rules_are_accepted(
    registry: SchemaRegistryClient, subject: str
) -> None:
    post, path = registry._rest_client.post, f"subjects/{subject}/versions"
    empty = {"metadata": {"tags": {}, "sensitive": []}, "ruleSet": {"domainRules": None}}
    assert post(path, body={"schema": V1.schema_str, **empty})["version"] == 1
    for content in ({"metadata": {"properties": {"a": ""}}}, {"ruleSet": {"domainRules": [{}]}}):
        with fails(42205, "ruleSet or metadata"):
            post(path, body={"schema": V1.schema_str, **content})


@pytest.mark.usefixtures("ids")
def test_the_command_line_says_that_a_subject_does_not_exist(
    cli: Cli, subject: str, tmp_path: Path
) -> None:
    file = tmp_path / "order.avsc"
    file.write_text(V2.schema_str)
    assert "misspelt does not exist" in cli.run("schema", "check", "misspelt", str(file))
    assert not cli.succeeds("schema", "check", "misspelt", str(file), "--must-exist")
    assert cli.query("schema", "check", subject, str(file), "--must-exist")["subject_exists"]


@pytest.mark.parametrize(("mib", "code", "limit"), [(1, 42201, "1048576"), (4, 413, "3145728")])
def test_an_oversized_schema_is_refused_with_the_limit(
    registry: SchemaRegistryClient, subject: str, mib: int, code: int, limit: str
) -> None:
    with fails(code, limit):
        registry.register_schema(subject, avro({**ID, "doc": "x" * (mib << 20)}))


@pytest.mark.parametrize("depth", [300, 20_000])
@pytest.mark.parametrize("kind", ["AVRO", "JSON", "PROTOBUF"])
def test_a_deeply_nested_schema_is_refused_with_the_limit(
    registry: SchemaRegistryClient, subject: str, kind: str, depth: int
) -> None:
    opening, innermost = {
        "AVRO": ('{"type": "array", "items": ', '"int"'),
        "JSON": ('{"type": "array", "items": ', "{}"),
        "PROTOBUF": ("message M { ", ""),
    }[kind]
    with fails(42201, "nested more than", "levels deep"):
        registry.register_schema(subject, Schema(opening * depth + innermost + "}" * depth, kind))


@pytest.fixture(scope="module")
def secured(
    pytestconfig: pytest.Config, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[SecuredTidelog]:
    folder = tmp_path_factory.mktemp("secured")
    cluster = SecuredTidelog(folder, pytestconfig.getoption("binary"), ["registry"])
    with cluster.provider, cluster:
        yield cluster


def new_user(secured: SecuredTidelog, operation: str, topic: str) -> Login:
    login = secured.new_login("PLAIN password")
    secured.security("CreateAcls", acls=[acl(login.principal, operation, "topic", topic)])
    return login


@pytest.mark.slow
def test_serializers_work_over_tls_with_basic_authentication(secured: SecuredTidelog) -> None:
    topic = unique("topic")
    with connect(secured, login=new_user(secured, "write", topic)) as producer:
        value = AvroSerializer(producer, V1)({"id": 7}, value_of(topic))
    with connect(secured, login=new_user(secured, "read", topic)) as consumer:
        assert AvroDeserializer(consumer)(value, value_of(topic)) == {"id": 7}


@pytest.mark.slow
def test_a_wrong_or_missing_password_gets_401(secured: SecuredTidelog) -> None:
    for login in (secured.new_login("PLAIN password").mistyped(), secured.anonymous):
        with connect(secured, login=login) as client, fails(40101):
            client.get_subjects()


@pytest.mark.slow
def test_the_acls_of_a_topic_govern_its_subjects(secured: SecuredTidelog) -> None:
    topic = unique("topic")
    with (
        connect(secured, login=new_user(secured, "write", topic)) as producer,
        connect(secured, login=new_user(secured, "read", topic)) as consumer,
        connect(secured, login=new_user(secured, "all", unique("topic"))) as outsider,
    ):
        for subject in (f"{topic}-key", f"{topic}-value"):
            schema_id = producer.register_schema(subject, V1)
            assert consumer.get_versions(subject) == [1]
            for client in (consumer, outsider):
                with fails(40301, topic):
                    client.register_schema(subject, V2)
            with fails(40301, topic):
                producer.delete_subject(subject)
            with fails(40301, topic):
                outsider.get_versions(subject)
            with fails(40301):
                outsider.get_schema(schema_id)
        assert outsider.get_subjects() == []


@pytest.mark.slow
def test_only_a_cluster_administrator_chooses_an_id(secured: SecuredTidelog) -> None:
    topic = unique("topic")
    body = {"schema": V1.schema_str, "id": 2**31 - 1, "version": 1}
    with connect(secured, login=new_user(secured, "all", topic)) as owner:
        owner.update_mode(f"{topic}-value", "IMPORT")
        with fails(40301, "AlterConfigs"):
            owner._rest_client.post(f"subjects/{topic}-value/versions", body=body)
