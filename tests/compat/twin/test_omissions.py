"""The comparison notices each kind of state that a move leaves out."""

import pytest

from . import exchanges, groups, queues, records, schemas, script, topics, users
from .experiment import in_parallel
from .inventory import CARRIED, kind_of
from .paths import ClusterRestore

pytestmark = [pytest.mark.tidelog_only, pytest.mark.slow]


def reimport(tenant, role="log"):
    """Keeps the records, but not their offsets and append times, the topic id or drop counts."""
    backup = tenant.site.admin.run(f"topic export {tenant.name(role)} --groups --to -").stdout
    topics.delete(tenant, role)
    tenant.site.admin.run("topic import - --overwrite-groups -y", backup)


def drop_versions(tenant):
    logs = records.read(tenant, "ledger")
    topics.delete(tenant, "ledger")
    topics.create_with(tenant, "ledger", len(logs), {"key.index": "true"})
    for record in (stored.record for log in logs for stored in log):
        record.ClearField("headers")
        tenant.call("ProduceRecords", topic=tenant.name("ledger"), records=[record])


def drop_partitions(tenant):
    configs = topics.own_configs(topics.describe(tenant, "log"))
    topics.delete(tenant, "log")
    topics.create_with(tenant, "log", 1, configs)


def drop_deleted_topic(tenant):
    tenant.site.admin.run(f"topic restore {tenant.name('old')} --as {tenant.name('other')} -y")


def drop_progress(tenant):
    queues.call(tenant, "SeekQueue", "jobs", to={"offset": 0})


def drop_schemas(tenant):
    tenant.site.registry("DELETE", f"/subjects/{schemas.subject(tenant, 'log')}")


# The mirrors belong to the whole cluster, so the experiment reports them for its first seed.
OMISSIONS = {
    "mirrors": lambda tenant: tenant.site.admin.run("mirror delete primary -y"),
    "records": lambda tenant: records.trim_everything(tenant, None, "log"),
    "offsets": reimport,
    "append-times": reimport,
    "topic-ids": reimport,
    "queue-history": reimport,
    "key-versions": drop_versions,
    "partitions": drop_partitions,
    "topic-configs": lambda tenant: topics.set_configs(tenant, "log", {"segment.bytes": None}),
    "site-configs": lambda tenant: topics.set_configs(tenant, "log", {"durability": "replicated"}),
    "defaults": lambda tenant: tenant.site.set_defaults({"max.message.bytes": None}),
    "write-modes": lambda tenant: topics.set_mode(tenant, "table", read_only=False),
    "deleted-topics": drop_deleted_topic,
    "group-offsets": lambda tenant: [groups.delete(tenant, None, name) for name in groups.GROUPS],
    "queues": lambda tenant: queues.delete(tenant, "tap"),
    "queue-progress": drop_progress,
    "exchanges": lambda tenant: exchanges.delete(tenant, "front"),
    "schemas": drop_schemas,
    "schema-history": drop_schemas,
    "users": lambda tenant: tenant.call("DeleteUser", name=tenant.name("app")),
    "tokens": lambda tenant: tenant.call("DeleteToken", id=tenant.tokens[0].token.id),
    "acls": lambda tenant: tenant.call("DeleteAcls", filters=[users.acl_filter(tenant, "app")]),
    "quotas": lambda tenant: users.clear_quotas(tenant, None, "app"),
}
HISTORY = [
    *script.steps(topics.add_partition, "log", "partitions"),
    *script.steps(topics.make_read_only, "table", "write-modes"),
]


class LossyRestore(ClusterRestore):
    """Removes one kind of state from each history on the target, except from the last one."""

    def move(self, experiment):
        super().move(experiment)
        in_parallel(lambda omit, tenant: omit(tenant), OMISSIONS.values(), experiment.moved)


def test_leaving_out_any_carried_kind_is_noticed(experiment):
    assert set(OMISSIONS) == set().union(*CARRIED.values())
    control = len(OMISSIONS)
    experiment.start(range(control + 1))
    experiment.play("history", HISTORY, may_fail=False)
    experiment.move(LossyRestore())
    experiment.play("closing", script.CLOSING)

    # The omitted default changes the effective configs of every history.
    differences = [
        each for each in experiment.differences() if each.label != "topic-configs/effective"
    ]
    noticed = {(difference.seed, kind_of(difference.label)) for difference in differences}
    assert set(enumerate(OMISSIONS)) - noticed == set()
    # All histories share the defaults.
    assert [
        str(each) for each in differences if each.seed == control and each.label != "defaults"
    ] == []
