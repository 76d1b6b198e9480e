"""An export has a topic's records, offsets, schemas and dead letters, and an import restores them."""

import json
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness.processes import TIMEOUT_S, wait_until
from routes.brokers import owner_of

pytestmark = pytest.mark.tidelog_only


@pytest.fixture(autouse=True)
def orders(east):
    east.run("topic create orders -p 1")


def export(site, line="orders"):
    return site.run(f"topic export {line} --to -")


def produce_typed(site, field):
    """Registers a schema, writes a record with it, and returns its id."""
    schema_id = site.register("orders-value", field)
    site.produce("orders", [json.dumps({field: 1})], "--schema")
    return schema_id


def test_an_export_waits_for_a_transaction_and_skips_no_output(east, west, tmp_path):
    east.run("topic create invoices payments -p 1")
    east.produce("orders", "ab")
    east.commit("job", "orders", 1)
    producer = east.transact("invoices", "open")
    east.produce("invoices", ["acked"])
    folder = tmp_path / "backups"
    with ThreadPoolExecutor(1) as pool:
        exported = pool.submit(east.run, f"topic export invoices orders --to {folder}")
        wait_until(lambda: list(folder.glob(".tidelog-export-*")), "the start of the export")
        # A file that is already written would lack the output of this progress.
        east.commit("job", "orders", 2)
        producer.commit_transaction(TIMEOUT_S)
        exported.result()
    west.run(*(f"topic import {file}" for file in folder.iterdir()))
    assert west.consume("invoices") == ["open", "acked"]
    assert west.committed("job", "orders") == 1


def test_an_export_fails_if_a_transaction_stays_open(east, tmp_path):
    east.transact("orders", "open")
    error = east.error(f"topic export orders --to {tmp_path}/file --wait 1s")
    assert "orders/0 has an open transaction at offset 0" in error
    assert not (tmp_path / "file").exists()


@pytest.mark.parametrize("name", ["orders", "renamed"])
def test_an_import_registers_the_schemas_under_their_ids(east, west, name):
    east.register("unrelated", "skipped")
    ids = [produce_typed(east, field) for field in ("deleted", "cents")]
    east.run("schema delete orders-value --version 1")
    east.run("schema config orders-value --compatibility full")
    west.run(f"topic import - --into {name}", stdin=export(east))
    assert west.register("users-value", "age") > max(ids)
    assert west.run(f"consume {name} --until end").split() == ['{"deleted":1}', '{"cents":1}']
    assert west.registry(f"/subjects/{name}-value/versions") == [2]
    assert west.registry(f"/config/{name}-value") == {"compatibilityLevel": "FULL"}


def test_a_renamed_import_into_the_same_cluster_can_be_decoded(east):
    for field in ("deleted", "cents"):
        produce_typed(east, field)
    east.run("schema delete orders-value --version 1")
    east.run("topic import - --into renamed", stdin=export(east))
    assert east.run("consume renamed --until end").split() == ['{"deleted":1}', '{"cents":1}']


@pytest.mark.parametrize("is_subject_deleted", [False, True])
def test_a_copy_decodes_the_records_of_deleted_versions(east, is_subject_deleted):
    for field in ("deleted", "cents"):
        produce_typed(east, field)
    east.run("schema delete orders-value" + ("" if is_subject_deleted else " --version 1"))
    east.run("topic copy orders copy --partitions 1 --partitioner murmur2")
    assert east.run("consume copy --until end").split() == ['{"deleted":1}', '{"cents":1}']
    if is_subject_deleted:
        assert "copy-value" not in east.registry("/subjects")
    else:
        assert east.registry("/subjects/copy-value/versions") == [1]


def test_an_import_registers_referenced_schemas_first(east, west):
    east.register("shared", "cents")
    schema = {"type": "record", "name": "Order", "fields": [{"name": "event", "type": "Event"}]}
    references = [{"name": "Event", "subject": "shared", "version": 1}]
    body = {"schema": json.dumps(schema), "references": references}
    east.registry("/subjects/orders-value/versions", body)
    east.produce("orders", ['{"event":{"cents":1}}'], "--schema")
    west.run("topic import -", stdin=export(east))
    assert west.run("consume orders --until end") == '{"event":{"cents":1}}\n'


def test_an_id_that_names_another_schema_needs_consent(east, west, tmp_path):
    produce_typed(east, "cents")
    west.register("users-value", "age")
    east.run(f"topic export orders --to {tmp_path}/file")
    assert "--ignore-schemas" in west.error(f"topic import {tmp_path}/file")
    assert "orders" not in west.names("topic")
    west.run(f"topic import {tmp_path}/file --ignore-schemas")


def test_only_an_administrator_imports_a_new_id(east, west):
    schema_id = produce_typed(east, "cents")
    done = west.new_user(owner_of("orders")).run("topic import -", export(east), check=False)
    assert done.returncode and "--ignore-schemas" in done.stderr
    assert west.field(schema_id) is None


def test_a_failed_export_with_dead_letters_can_be_repeated(east, tmp_path):
    east.run("queue create jobs --partitions 1", "queue send jobs poison")
    east.reject("jobs")
    wait_until(lambda: east.consume("jobs.dlq"), "the dead letter")
    producer = east.transact("jobs", "open")
    line = f"topic export jobs --to {tmp_path}/backups/"
    assert "raise --wait" in east.error(f"{line} --wait 1s")
    assert not list(tmp_path.glob("backups/*"))
    producer.commit_transaction(TIMEOUT_S)
    east.run(line)
    assert len(list(tmp_path.glob("backups/*"))) == 2


def test_dead_letters_get_a_file_or_need_consent(east, west, tmp_path):
    east.run("queue create jobs", "queue send jobs poison")
    export(east, "jobs")
    east.reject("jobs")
    wait_until(lambda: east.consume("jobs.dlq"), "the dead letter")
    assert "--dead-letters=false" in east.error("topic export jobs --to -")
    export(east, "jobs --dead-letters=false")
    east.run(f"topic export jobs --to {tmp_path}/backups/")
    west.run(*(f"topic import {file}" for file in sorted(tmp_path.glob("backups/*"))))
    assert (west.receive("jobs"), west.receive("jobs.dlq")) == ([], ["poison"])
