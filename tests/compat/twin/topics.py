"""Steps that manage topics: the plain `log`, the compacted `table` and the versioned `ledger`."""

from harness.processes import wait_until

from .sites import Refused, pairs

ROLES = ("log", "table", "ledger")
COMPACT = {"cleanup.policy": "compact", "segment.ms": "100", "min.cleanable.dirty.ratio": "0.01"}
EVICT = {"local.retention.bytes": "1"}
VARIANTS = {
    "log": [{}, EVICT, EVICT | {"key.index": "true"}, {"queue.protection": "true"}],
    "table": [COMPACT | {"key.index": "true"}, COMPACT | {"delete.retention.ms": "1"}],
    "ledger": [{"key.versions": "true"} | more for more in ({}, EVICT, COMPACT)],
}
CHANGES = {
    "retention.ms": ["-1", "864000000"],
    "max.message.bytes": ["1000000", "2000000"],
    "message.timestamp.after.max.ms": ["3600000"],
    "message.timestamp.type": ["LogAppendTime"],
    "compression.type": ["zstd"],
    "durability": ["replicated"],
    "dedup.window.ms": ["3600000"],
}
# These configs are listed only if they are set, and a mirror follows a reset by setting the default.
UNLISTED_DEFAULTS = {
    "compression.type": "producer",
    "dedup.window.ms": "600000",
    "message.timestamp.after.max.ms": str(2**63 - 1),
}
SITE_PREFIXES = ("durability", "leader.", "min.insync.", "unclean.", "remote.", "local.retention.")
SOURCE_CLUSTER = 2
SOURCE_TOPIC = 3


def describe(tenant, role):
    found = tenant.call("DescribeTopics", topics=[tenant.name(role)], include_configs=True)
    topic = found.results[0].topic
    tenant.partition_counts[role] = len(topic.partitions)
    return topic


def partitions(tenant, role):
    if role not in tenant.partition_counts:
        describe(tenant, role)
    return range(tenant.partition_counts[role])


def own_configs(topic):
    return {entry.name: entry.value for entry in topic.configs if entry.source == SOURCE_TOPIC}


def site_configs(configs):
    return {name: value for name, value in configs.items() if name.startswith(SITE_PREFIXES)}


def portable_configs(configs):
    """Leaves out `key.hash`, which a topic gets only if it has several partitions."""
    omitted = (*SITE_PREFIXES, "key.hash")
    return {name: value for name, value in configs.items() if not name.startswith(omitted)}


def create_with(tenant, role, count, configs):
    topic = {"name": tenant.name(role), "partitions": count, "configs": pairs(configs)}
    tenant.call("CreateTopics", topics=[topic])
    tenant.partition_counts[role] = count


def create(tenant, rng, role):
    configs = rng.choice(VARIANTS[role]) | {"segment.bytes": "4096"}
    create_with(tenant, role, rng.choice([1, 1, 2]), configs)
    tenant.compacted.discard(role)
    if "cleanup.policy" in configs:
        tenant.compacted.add(role)


def delete(tenant, role):
    tenant.call("DeleteTopics", topics=[tenant.name(role)])
    if role == "log":
        tenant.queue_settings.pop("tap", None)
        tenant.leases.pop("tap", None)


def recreate(tenant, rng, role):
    delete(tenant, role)
    create(tenant, rng, role)


def set_configs(tenant, role, configs):
    tenant.call("AlterConfigs", topics=[{"topic": tenant.name(role), "configs": pairs(configs)}])


def configure(tenant, rng, role):
    name = rng.choice(list(CHANGES))
    set_configs(tenant, role, {name: rng.choice([*CHANGES[name], None])})


def pause_uploads(tenant, rng, role):
    """Turns tiering off and on again."""
    name, value = rng.choice(
        [("remote.storage.enable", "false"), ("remote.log.copy.disable", "true")]
    )
    set_configs(tenant, role, {name: value})
    set_configs(tenant, role, {name: None})


def add_partition(tenant, _rng, role):
    count = len(partitions(tenant, role)) + 1
    # An index fixes the partition count.
    if "key.index" in own_configs(describe(tenant, role)):
        set_configs(tenant, role, {"key.index": "false", "key.hash": "any"})
    tenant.call("CreatePartitions", topics=[{"topic": tenant.name(role), "partitions": count}])
    tenant.partition_counts[role] = count
    # A key that moves to another partition has no order, so producers switch to new keys.
    tenant.key_generation += 1


def make_read_only(tenant, _rng, role):
    set_mode(tenant, role, read_only=True)


def make_writable(tenant, _rng, role):
    set_mode(tenant, role, read_only=False)


def set_mode(tenant, role, read_only):
    request = {"topics": [tenant.name(role)], "read_only": read_only}
    wait_until(lambda: not tenant.call("SetTopicMode", **request).waiting_for, "the write mode")


def upload(tenant, _rng, role):
    for partition in partitions(tenant, role):
        tenant.call("FlushRemote", topic=tenant.name(role), partition=partition)


def inspect(tenant, _rng, role):
    topic = describe(tenant, role)
    tenant.observe("partitions", "count", len(topic.partitions))
    tenant.observe("partitions", "hash", own_configs(topic).get("key.hash", "any"))
    tenant.observe("site-configs", "own", site_configs(own_configs(topic)))
    tenant.observe("topic-configs/own", "own", portable_configs(own_configs(topic)))
    effective = {entry.name: entry.value for entry in topic.configs}
    # Versions imply the index, which is listed only if it is set.
    if effective.get("key.versions") == "true":
        effective.setdefault("key.index", "true")
    effective = UNLISTED_DEFAULTS | effective
    tenant.observe("topic-configs/effective", "effective", portable_configs(effective))
    inherited = (entry for entry in topic.configs if entry.source != SOURCE_TOPIC)
    tenant.observe("defaults", "inherited", {entry.name: entry.value for entry in inherited})


def try_write(tenant, rng, role):
    record = tenant.new_record(rng, 0, f"probe{tenant.step_number}") | {"time_ms": None}
    try:
        if role == "ledger":
            tenant.call("Append", topic=tenant.name(role), records=[{"record": record}])
        else:
            tenant.call("ProduceRecords", topic=tenant.name(role), records=[record])
    except Refused as error:
        return error.code
    return "written"
