"""Compaction compares bytes, so equal keys must have one encoding."""

import json

import pytest
from harness.processes import wait_until
from harness.rdkafka import COMPACT

pytestmark = pytest.mark.tidelog_only


def test_a_tombstone_deletes_its_key_however_the_json_is_written(operator, cli, rdkafka):
    topic = rdkafka.create_topic(config=COMPACT | {"key.schema.validation": "full"})
    fields = [{"name": "row", "type": "int"}, {"name": "seat", "type": "int", "default": 1}]
    schema = json.dumps({"type": "record", "name": "Seat", "fields": fields})
    cli.run("schema", "register", f"{topic}-key", "-", "--type", "avro", stdin=schema)
    produce = ["produce", topic, "--key-schema", "-k"]
    cli.run(*produce, '{"seat": 1, "row": 7}', stdin="cancelled")
    cli.run(*produce, '{"seat": 2, "row": 7}', stdin="sold")
    cli.run(*produce, '{"row":7}', "--tombstone")

    def is_compacted():
        cli.run(*produce, '{"row": 8}', stdin="later")
        return operator.log_start(topic) > 0

    wait_until(is_compacted, "compaction")
    assert {record.value for record in cli.consume(topic)} == {b"sold", None, b"later"}
