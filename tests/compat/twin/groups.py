"""Steps that commit, rewind and delete the offsets of consumer groups."""

from contextlib import suppress

from . import records, topics
from .sites import Refused

GROUPS = ("billing", "audit")
TOPICS = ("log", "table")


def committed(tenant, group, role):
    found = tenant.call("FetchOffsets", group_id=tenant.name(group)).offsets
    return {entry.partition: entry.committed for entry in found if entry.topic == tenant.name(role)}


def commit_at(tenant, group, role, partition, offset):
    entry = {"topic": tenant.name(role), "partition": partition, "offset": offset}
    entry["metadata"] = f"step {tenant.step_number}"
    tenant.call("CommitOffsets", group_id=tenant.name(group), offsets=[entry])


def commit(tenant, rng, role):
    commit_at(tenant, rng.choice(GROUPS), role, *records.choose_position(tenant, rng, role))


def commit_in_transaction(tenant, rng, role):
    partition, offset = records.choose_position(tenant, rng, role)
    entry = {"topic": tenant.name(role), "partition": partition, "offset": offset}
    offsets = {"group_id": tenant.name(rng.choice(GROUPS)), "offsets": [entry]}
    request = {"transactional_id": tenant.name("payer"), "producer": records.begin(tenant)}
    tenant.call("CommitTransactionOffsets", commit=offsets, **request)
    tenant.call("EndTransaction", commit=rng.random() < 0.65, **request)


def catch_up(tenant, rng, role):
    """Commits as a consumer does: after the last record, or after the markers that follow it."""
    group = rng.choice(GROUPS)
    stops_at_record = role == "log" and rng.random() < 0.5
    for partition in topics.partitions(tenant, role):
        end = records.look_up(tenant, role, partition, records.LATEST).offset
        if stops_at_record and (log := records.fetch(tenant, role, partition)):
            end = log[-1].offset + 1
            current = committed(tenant, group, role).get(partition)
            if current and current.offset >= end:
                continue
        commit_at(tenant, group, role, partition, end)


def rewind(tenant, rng, role):
    seek_to(tenant, rng.choice(GROUPS), role, *records.choose_position(tenant, rng, role))


def seek_to(tenant, group, role, partition, offset):
    target = {"topic": tenant.name(role), "partition": partition, "offset": offset}
    tenant.call("SeekGroup", group_id=tenant.name(group), targets=[target])


def delete(tenant, _rng, group):
    with suppress(Refused):
        tenant.call("DeleteGroup", group_id=tenant.name(group))


def unread(logs, offsets):
    return [
        stored
        for partition, log in enumerate(logs)
        for stored in log
        if partition not in offsets or stored.offset >= offsets[partition].offset
    ]


def inspect(tenant, _rng, role):
    logs = records.read(tenant, role)
    for group in GROUPS:
        offsets = committed(tenant, group, role)
        backlog = sorted(records.values(unread(logs, offsets))) if offsets else "no offsets"
        tenant.observe("group-offsets", f"unread by {group}", backlog)
        # A coordinator stores the start of an added partition, without metadata, when it first has to.
        metadata = {number: entry.metadata for number, entry in offsets.items() if entry.metadata}
        tenant.observe("group-offsets/metadata", group, metadata)
