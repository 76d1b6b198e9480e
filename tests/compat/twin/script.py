"""The steps of a history, and their order for a seed."""

from collections.abc import Callable
from random import Random
from typing import NamedTuple

from . import exchanges, groups, keys, queues, records, schemas, topics, users
from .sites import Refused


class Step(NamedTuple):
    """`labels[0]` labels the result. The step runs only if the moves have kept all its labels."""

    action: Callable
    role: str
    labels: list[str]


def steps(action, roles, labels):
    return [
        Step(action, role, labels.split() + (["partitions"] if role == "tap" else []))
        for role in roles.split()
    ]


TOPICS = " ".join(topics.ROLES)

# Gives each history some state of every kind. None of these steps may fail.
OPENING = [
    *steps(topics.create, TOPICS, "topic-configs"),
    *steps(queues.create, "jobs tap", "queues"),
    *steps(records.transact, "log", "records"),
    *steps(records.produce, "log table", "records"),
    *steps(records.create_and_delete, "old", "deleted-topics"),
    *steps(keys.append, "ledger ledger", "key-versions"),
    *steps(groups.commit, "log", "group-offsets"),
    *steps(queues.send, "jobs", "queue-progress"),
    *steps(queues.reject, "jobs tap", "queue-progress"),
    *steps(exchanges.create, "back front", "exchanges"),
    *steps(exchanges.bind, "back front", "exchanges"),
    *steps(schemas.register, "log", "schemas"),
    *steps(users.create, "app", "users"),
    *steps(users.create_token, "app", "tokens"),
    *steps(users.grant, "app", "acls"),
    *steps(users.set_quota, "app", "quotas"),
]

# The factors are weights.
RANDOM = [
    *steps(topics.recreate, TOPICS, "topic-configs"),
    *steps(topics.configure, TOPICS, "topic-configs") * 2,
    *steps(topics.add_partition, "log", "partitions") * 2,
    *steps(topics.make_read_only, TOPICS, "write-modes"),
    *steps(topics.make_writable, TOPICS, "write-modes") * 2,
    *steps(topics.pause_uploads, TOPICS, "site-configs"),
    *steps(topics.upload, f"{TOPICS} jobs", "records") * 3,
    *steps(records.produce, "log table", "records") * 10,
    *steps(records.transact, "log log table", "records") * 5,
    *steps(records.produce_idempotently, "log", "records") * 4,
    *steps(records.trim, "log log jobs", "records partitions"),
    *steps(records.find_by_time, "log", "records") * 2,
    *steps(records.create_and_delete, "old", "deleted-topics"),
    *steps(keys.append, "ledger", "key-versions") * 10,
    *steps(keys.resend, "ledger", "key-versions") * 5,
    *steps(groups.commit, "log table", "group-offsets partitions") * 2,
    *steps(groups.commit_in_transaction, "log", "group-offsets partitions") * 2,
    *steps(groups.catch_up, "log table", "group-offsets") * 3,
    *steps(groups.rewind, "log table", "group-offsets partitions"),
    *steps(groups.delete, "billing audit", "group-offsets"),
    *steps(queues.create, "jobs tap tap", "queues"),
    *steps(queues.create_at_end, "tap", "queues") * 2,
    *steps(queues.configure, "jobs tap", "queues") * 2,
    *steps(queues.send, "jobs", "queue-progress") * 14,
    *steps(queues.work, "jobs jobs tap", "queue-progress") * 7,
    *steps(queues.seek, "jobs", "queue-progress") * 3,
    *steps(queues.seek, "tap", "queue-progress records/transactions") * 4,
    *steps(queues.purge, "jobs tap", "queue-progress"),
    *steps(queues.expire, "jobs", "queue-progress"),
    *steps(queues.redrive, "jobs", "queue-history") * 3,
    *steps(exchanges.create, "back front", "exchanges"),
    *steps(exchanges.bind, "back front", "exchanges") * 2,
    *steps(exchanges.unbind, "back front", "exchanges"),
    *steps(exchanges.publish, "back front", "exchanges queue-progress") * 2,
    *steps(schemas.register, "log", "schemas/modes") * 6,
    *steps(schemas.delete_version, "log", "schemas/modes") * 2,
    *steps(schemas.delete, "log", "schemas/modes"),
    *steps(schemas.set_level, "log", "schemas/modes") * 2,
    *steps(schemas.set_mode, "log", "schemas/modes"),
    *steps(users.create, "app", "users"),
    *steps(users.set_password, "app", "users"),
    *steps(users.create_token, "app", "tokens") * 2,
    *steps(users.delete_token, "app", "tokens"),
    *steps(users.grant, "app", "acls") * 3,
    *steps(users.revoke, "app", "acls"),
    *steps(users.set_quota, "app", "quotas") * 2,
    *steps(users.clear_quotas, "app", "quotas"),
]

INSPECTION = [
    *steps(topics.inspect, f"{TOPICS} jobs jobs.dlq", "topic-configs"),
    *steps(records.inspect, TOPICS, "records"),
    *steps(keys.inspect, "ledger", "key-versions"),
    *steps(keys.scan, TOPICS, "key-versions"),
    *steps(groups.inspect, "log table", "group-offsets"),
    *steps(queues.inspect, "jobs jobs.dlq tap", "queues"),
    *steps(exchanges.inspect, "back front", "exchanges"),
    *steps(schemas.inspect, "log", "schemas"),
    *steps(users.inspect, "app", "users"),
    *steps(users.use_tokens, "app", "tokens"),
]

ARRIVAL = [
    *INSPECTION,
    *steps(users.log_in, "app", "users/passwords"),
    *steps(topics.try_write, TOPICS, "write-modes"),
]

CLOSING = [
    *steps(queues.drain, "jobs jobs.dlq tap", "queue-progress"),
    *steps(queues.seek, "tap", "queue-progress records/transactions"),
    *steps(queues.drain, "tap", "queue-progress"),
    *INSPECTION,
    *steps(records.consume_with_librdkafka, "log table", "records"),
    *steps(records.undelete, "old", "deleted-topics"),
]


def draw(tenant, count, choices=RANDOM):
    return Random(f"steps {tenant.seed} {tenant.step_number}").choices(choices, k=count)


def play(tenant, phase, script, may_fail=True):
    for action, role, labels in script:
        tenant.step_number += 1
        module = action.__module__.rpartition(".")[2]
        tenant.step = f"{phase} {tenant.step_number} {module}.{action.__name__}({role})"
        if not tenant.keeps(*labels):
            continue
        try:
            result = action(tenant, Random(f"{tenant.seed} {tenant.step_number}"), role)
        except Refused as error:
            if not may_fail:
                raise
            result = f"refused: {error.code}"
        except TimeoutError as error:
            # Exceptions are never equal, so a timeout is reported even if both sides have it.
            result = error
        tenant.observe(labels[0], "result", result)
