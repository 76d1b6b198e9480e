"""States that random histories avoid, because they block later steps or depend on time."""

import json

import pytest
from harness.processes import wait_until

from . import groups, queues, records, schemas, script, topics
from .experiment import in_parallel
from .paths import ClusterExport, ClusterRestore, TopicCopy, TopicImport, TopicRestore

pytestmark = [pytest.mark.tidelog_only, pytest.mark.slow]


def lower_the_size_limit(tenant, _rng, role):
    tenant.call(
        "ProduceRecords",
        topic=tenant.name(role),
        partition=0,
        records=[{"value": b"large" + b" " * 9000}],
    )
    topics.set_configs(tenant, role, {"max.message.bytes": "3000"})


def refuse_the_existing_records(tenant, _rng, role):
    rules = {
        "value.schema.validation": "full",
        "record.format": "cloudevents",
        "message.timestamp.before.max.ms": "1000",
    }
    topics.set_configs(tenant, role, rules)


def compact_records_without_keys(tenant, _rng, role):
    tenant.call("ProduceRecords", topic=tenant.name(role), partition=0, records=[{"value": b"v"}])
    configs = {"cleanup.policy": "compact", "min.compaction.lag.ms": str(queues.HOUR_MS)}
    topics.set_configs(tenant, role, configs | {"queue.protection": "false"})


def trim_after_the_upload(tenant, rng, role):
    topics.upload(tenant, rng, role)
    records.trim_everything(tenant, rng, role)


def trim_versions(tenant, _rng, role):
    topics.set_configs(tenant, role, {"cleanup.policy": None})
    for partition, log in enumerate(records.read(tenant, role)):
        if log:
            item = {
                "topic": tenant.name(role),
                "partition": partition,
                "before_offset": log[-1].offset,
            }
            tenant.call("TrimPartitions", items=[item], force=True)


def stop_before_an_aborted_transaction(tenant, rng, role):
    for partition in topics.partitions(tenant, role):
        end = records.look_up(tenant, role, partition, records.LATEST).offset
        groups.commit_at(tenant, "billing", role, partition, end)
    producer = records.begin(tenant)
    records.write_in_transaction(tenant, rng, role, producer)
    tenant.call("EndTransaction", transactional_id=tenant.name("payer"), producer=producer)


def set_a_job_aside(tenant, rng, role):
    topics.make_read_only(tenant, rng, f"{role}.dlq")
    queues.call(tenant, "Send", role, records=[{"value": b"poison"}])
    (delivery,) = queues.lease(tenant, role, 1)
    queues.call(
        tenant, "Settle", role, settlements=[{"receipt": delivery.receipt, **queues.REJECT}]
    )
    wait_until(lambda: queues.wait_until_idle(tenant, role)[0].set_aside_count, "a set-aside job")


def dead_letter_to_an_exchange(tenant, _rng, role):
    target = {"dead_letter_exchange": tenant.name("front"), "dead_letter_routing_key": "order.new"}
    queues.change(tenant, role, target)


def refer_to_a_later_version(tenant, _rng, role):
    """The referenced version is 2, and version 1 is deleted."""
    part = tenant.name("part")
    for default in (0, 1):
        fields = [{"name": "id", "type": "int", "default": default}]
        schema = json.dumps({"type": "record", "name": "Part", "fields": fields})
        tenant.site.registry("POST", f"/subjects/{part}/versions", {"schema": schema})
    tenant.site.registry("DELETE", f"/subjects/{part}/versions/1")
    subject = schemas.subject(tenant, role)
    tenant.site.registry("PUT", f"/config/{subject}", {"compatibility": "NONE"})
    body = {"schema": '["null", "Part"]'}
    body["references"] = [{"name": "Part", "subject": part, "version": 2}]
    assert "id" in tenant.site.registry("POST", f"/subjects/{subject}/versions", body)


CORNERS = [
    *script.steps(lower_the_size_limit, "log", "topic-configs"),
    *script.steps(refuse_the_existing_records, "log ledger", "topic-configs"),
    *script.steps(compact_records_without_keys, "log", "topic-configs"),
    *script.steps(records.trim_everything, "log jobs", "records"),
    *script.steps(trim_after_the_upload, "log", "records"),
    *script.steps(trim_versions, "ledger", "key-versions"),
    *script.steps(stop_before_an_aborted_transaction, "log", "group-offsets"),
    *script.steps(set_a_job_aside, "jobs", "queue-progress"),
    *script.steps(topics.make_read_only, "jobs", "write-modes"),
    *script.steps(dead_letter_to_an_exchange, "tap", "queues"),
    *script.steps(refer_to_a_later_version, "log", "schemas"),
]


@pytest.mark.parametrize(
    "path", [ClusterRestore, TopicRestore, TopicImport, TopicCopy, ClusterExport]
)
def test_unusual_states_survive_a_move(experiment, path):
    """The seed of each history is its index in `CORNERS`."""
    # The inventory declares that an import delivers a set-aside job again.
    declared = (
        script.steps(set_a_job_aside, "jobs", "queue-progress") if path is TopicImport else []
    )
    experiment.start([seed for seed, corner in enumerate(CORNERS) if corner not in declared])
    with experiment.comparing():
        in_parallel(
            lambda tenant: script.play(tenant, "corner", [CORNERS[tenant.seed]], may_fail=False),
            experiment.moved + experiment.twins,
        )
        experiment.move(path())
        experiment.play("closing", script.steps(queues.drain, "jobs tap", "queue-progress"))
