"""Kafka's wire protocol, driven by the message definitions in Kafka's own jars.

A message is a dict with the definitions' field names. Encoding ignores the fields that a version
lacks, and gives the missing ones their defaults.
"""

import io
import json
import re
import socket
import struct
import zipfile
from functools import cache

from .processes import TIMEOUT_S

NUMBERS = {
    "bool": "?",
    "int8": "b",
    "int16": "h",
    "uint16": "H",
    "int32": "i",
    "int64": "q",
    "float64": "d",
}
API_VERSIONS = 18


@cache
def versions(text):
    first, _, last = text.partition("-")
    if text == "none":
        return range(0)
    return (
        range(int(first[:-1]), 1000) if "+" in text else range(int(first), int(last or first) + 1)
    )


class Definitions:
    """The messages of several releases. The first release that has a version defines it."""

    def __init__(self, *folders):
        self._releases = [_load(next(folder.glob("kafka-clients-*.jar"))) for folder in folders]
        self.names = {
            message["apiKey"]: name.removesuffix("Request")
            for release in reversed(self._releases)
            for name, message in release.items()
            if message["type"] == "request"
        }

    def codec(self, name, version):
        found = (release[name] for release in self._releases if name in release)
        return Codec(next(it for it in found if version in versions(it["validVersions"])), version)


def _load(jar):
    with zipfile.ZipFile(jar) as archive:
        names = [name for name in archive.namelist() if re.match(r"common/message/.*json", name)]
        texts = [re.sub(r"(?m)^\s*//.*$", "", archive.read(name).decode()) for name in names]
    return {message["name"]: message for message in map(json.loads, texts)}


class Codec:
    """One version of one message."""

    def __init__(self, message, version):
        self.key, self.fields, self._version = message["apiKey"], message["fields"], version
        self.is_flexible = version in versions(message["flexibleVersions"])
        self._structs = {it["name"]: it["fields"] for it in message.get("commonStructs", [])}

    def encode(self, fields, value):
        unknown = set(value) - {field["name"] for field in fields}
        assert unknown <= OTHER_RELEASES, f"no such fields: {unknown}"
        parts = [
            self._encode(field, field["type"], value.get(field["name"], self._default(field)))
            for field in fields
            if self._has(field) and not self._has(field, "taggedVersions")
        ]
        return b"".join(parts) + b"\0" * self.is_flexible

    def decode(self, fields, source):
        fields = [field for field in fields if self._has(field)]
        tagged = {it["tag"]: it for it in fields if self._has(it, "taggedVersions")}
        value = {
            field["name"]: self._default(field)
            if field in tagged.values()
            else self._decode(field, field["type"], source)
            for field in fields
        }
        for _ in range(_read_varint(source) if self.is_flexible else 0):
            field, part = tagged.get(_read_varint(source)), source.read(_read_varint(source))
            if field:
                value[field["name"]] = self._decode(field, field["type"], io.BytesIO(part))
        return value

    def _has(self, field, key="versions"):
        return self._version in versions(field.get(key, "none"))

    def _nested(self, field, kind):
        return field.get("fields") or self._structs[kind]

    def _default(self, field):
        kind, text = field["type"], str(field.get("default", "")).lower()
        if text == "null":
            return None
        if kind in NUMBERS:
            return text == "true" if kind == "bool" else int(text or "0", 0)
        empty = {"string": "", "uuid": bytes(16), "bytes": b"", "records": b""}
        return [] if kind.startswith("[]") else empty.get(kind, {})

    def _encode(self, field, kind, value):
        if kind in NUMBERS:
            return struct.pack(">" + NUMBERS[kind], value)
        if kind == "uuid":
            return value
        if kind[0].isupper():
            marker = b"\xff" if value is None else b"\1" * self._has(field, "nullableVersions")
            return marker + (
                b"" if value is None else self.encode(self._nested(field, kind), value)
            )
        value = value.encode() if isinstance(value, str) else value
        length = -1 if value is None else len(value)
        plain = struct.pack(">h" if kind == "string" else ">i", length)
        prefix = _varint(length + 1) if self.is_flexible else plain
        if kind.startswith("[]"):
            item = {**field, "nullableVersions": "none"}
            return prefix + b"".join(self._encode(item, kind[2:], it) for it in value or [])
        return prefix + (value or b"")

    def _decode(self, field, kind, source):
        if kind in NUMBERS:
            return _unpack(NUMBERS[kind], source)
        if kind == "uuid":
            return source.read(16)
        if kind[0].isupper():
            is_null = self._has(field, "nullableVersions") and _unpack("b", source) < 0
            return None if is_null else self.decode(self._nested(field, kind), source)
        plain = "h" if kind == "string" else "i"
        length = _read_varint(source) - 1 if self.is_flexible else _unpack(plain, source)
        if length < 0:
            return None
        if kind.startswith("[]"):
            item = {**field, "nullableVersions": "none"}
            return [self._decode(item, kind[2:], source) for _ in range(length)]
        return source.read(length).decode() if kind == "string" else source.read(length)


# The fields that requests set, but that only some releases define.
OTHER_RELEASES = {"TopicId"}


class Connection:
    def __init__(self, definitions, address, client_id="wire"):
        host, port = address.split(":")
        self._definitions, self._client_id = definitions, client_id.encode()
        self._socket = socket.create_connection((host, int(port)), TIMEOUT_S)
        self._incoming = self._socket.makefile("rb")

    def close(self):
        self._incoming.close()
        self._socket.close()

    def call(self, api, version, request):
        """Returns the response, or None if the broker closes the connection."""
        codec = self._definitions.codec(f"{api}Request", version)
        header = struct.pack(">hhih", codec.key, version, 1, len(self._client_id)) + self._client_id
        frame = header + b"\0" * codec.is_flexible + codec.encode(codec.fields, request)
        self._socket.sendall(struct.pack(">i", len(frame)) + frame)
        if not (size := self._incoming.read(4)):
            return None
        source = io.BytesIO(self._incoming.read(int.from_bytes(size)))
        source.read(4 + (codec.is_flexible and codec.key != API_VERSIONS))
        codec = self._definitions.codec(f"{api}Response", version)
        response = codec.decode(codec.fields, source)
        assert not source.read(), f"{api} v{version}: bytes follow the response"
        return response


def _unpack(code, source):
    return struct.unpack(">" + code, source.read(struct.calcsize(code)))[0]


def _varint(number):
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + _varint(number >> 7)


def _read_varint(source):
    byte = source.read(1)[0]
    return byte if byte < 128 else byte & 127 | _read_varint(source) << 7
