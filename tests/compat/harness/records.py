"""Records in a form that no client owns, so that tests can compare them across clients."""

import base64
import time
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Self

CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
# Recent, so that retention keeps the records, and not the current time, which a broker could fake.
BASE_TIME_MS = (int(time.time()) - 3600) * 1000


@dataclass(frozen=True)
class Record:
    offset: int
    timestamp: int
    key: bytes | None
    value: bytes | None
    headers: tuple[tuple[str, bytes | None], ...] = ()

    def to_json(self) -> dict[str, Any]:
        """Returns the form that `tidelog produce --json` reads."""
        return {
            "offset": self.offset,
            "timestamp": self.timestamp,
            "key": _encode(self.key),
            "value": _encode(self.value),
            "headers": [{"name": name, "value": _encode(value)} for name, value in self.headers],
        }

    @classmethod
    def from_json(cls, fields: dict[str, Any]) -> Self:
        """Reads the form that `tidelog consume --json` prints."""
        return cls(
            fields["offset"],
            round(datetime.fromisoformat(fields["timestamp"]).timestamp() * 1000),
            _decode(fields["key"]),
            _decode(fields["value"]),
            tuple((header["name"], _decode(header["value"])) for header in fields["headers"]),
        )


def numbered(count: int, start: int = 0) -> list[Record]:
    """Returns compressible records with consecutive offsets, one second apart."""
    return [
        Record(
            offset,
            BASE_TIME_MS + 1000 * offset,
            b"key-%d" % offset,
            b"value-%d " % offset * 20,
            (("number", b"%d" % offset),),
        )
        for offset in range(start, start + count)
    ]


def varied() -> list[Record]:
    """Returns the records that a conversion is most likely to get wrong, then ordinary ones."""
    unusual = [
        Record(0, BASE_TIME_MS, None, b"no key"),
        Record(1, BASE_TIME_MS + 5, b"tombstone", None),
        Record(2, BASE_TIME_MS - 5, b"", b""),
        Record(3, BASE_TIME_MS, b"\xff\x00", bytes(range(256))),
        Record(4, BASE_TIME_MS, b"k", b"v", (("a", b"1"), ("a", b"\xff"), ("\u00e9", b""))),
        # Longer than a block of snappy (32 KiB) and of LZ4 (64 KiB).
        Record(5, BASE_TIME_MS, b"large", b"0123456789" * 10_000),
    ]
    return unusual + numbered(50, start=len(unusual))


def _encode(data: bytes | None) -> dict[str, str] | None:
    return None if data is None else {"base64": base64.b64encode(data).decode()}


def _decode(field: dict[str, str] | str | None) -> bytes | None:
    if isinstance(field, dict):
        return base64.b64decode(field["base64"])
    return None if field is None else field.encode()
