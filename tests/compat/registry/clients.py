"""Clients of the registry, and the schemas that they submit."""

import json
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient, SchemaRegistryError
from confluent_kafka.serialization import MessageField, SerializationContext
from harness.clusters import Tidelog
from harness.logins import Login

ID = {"name": "id", "type": "int"}
ITEM = {"name": "item", "type": "string"}
NOTE = {"name": "note", "type": "string", "default": "none"}


def connect(cluster: Tidelog, broker: int = 1, login: Login | None = None) -> SchemaRegistryClient:
    """With a `login`, the client uses TLS. Otherwise only its URL is configured."""
    config = {"url": f"{'https' if login else 'http'}://{cluster.listeners['registry'][broker]}"}
    if login:
        config["ssl.ca.location"] = str(login.tls.ca.cert)
        if login.mechanism:
            config["basic.auth.user.info"] = f"{login.user}:{login.secret}"
    return SchemaRegistryClient(config)


@contextmanager
def fails(code: int, *phrases: str) -> Iterator[None]:
    """Expects this error code, its first three digits as the HTTP status, and each phrase."""
    with pytest.raises(SchemaRegistryError) as caught:
        yield
    error = caught.value
    assert (error.http_status_code, error.error_code) == (int(str(code)[:3]), code), error
    for phrase in phrases:
        assert phrase in error.error_message


def value_of(topic: str) -> SerializationContext:
    return SerializationContext(topic, MessageField.VALUE)


def avro(*fields: object) -> Schema:
    return Schema(json.dumps({"type": "record", "name": "Order", "fields": fields}), "AVRO")


def json_schema(**types: str) -> Schema:
    """Returns the schema of an object that may also have other properties."""
    properties = {name: {"type": kind} for name, kind in types.items()}
    schema = {"title": "Order", "type": "object", "properties": properties}
    return Schema(json.dumps(schema), "JSON")


def protobuf(body: str) -> Schema:
    return Schema(f'syntax = "proto3"; package shop; message Order {{ {body} }}', "PROTOBUF")
