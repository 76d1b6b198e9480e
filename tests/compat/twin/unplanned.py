"""A restore of a cluster that kept changing after its last complete backup.

Only the source gets the late changes, and any part of them may arrive. `Tail` checks the bounds of
the loss, and then writes the records that arrived to the twin, so that the comparison stays exact.
"""

from contextlib import suppress
from functools import partial
from random import Random

from harness.processes import wait_until

from . import groups, queues, records, topics
from .experiment import in_parallel
from .paths import ClusterRestore
from .reports import now_ms
from .sites import Refused
from .tenants import value_of

ROLES = ("log", "late", "late.dlq")


class UnplannedRestore(ClusterRestore):
    def move(self, experiment):
        tails = in_parallel(Tail, experiment.moved)
        self.back_up(experiment)
        in_parallel(Tail.write, tails)
        self.restore(experiment)
        self.check_report(experiment, groups_ahead=[])
        in_parallel(lambda tail: tail.check(experiment), tails)
        in_parallel(Tail.replay, tails, experiment.twins)


class Tail:
    """The late changes of one tenant: to its log, to the queue `late` and to the group `late`."""

    def __init__(self, tenant):
        self._tenant = tenant
        self._rng = Random(f"tail {tenant.seed}")
        self._acked = set()
        self._commits = {0}
        # The role, the value and the time of each acknowledged record.
        self._outputs = []
        # Each committed offset, with the number of outputs that were written before it.
        self._progress = [(0, 0)]
        queues.call(tenant, "ConfigureQueue", "late", create=True)
        for index in range(3):
            self._send(f"early{index}")
        queues.reject(tenant, None, "late")
        # A dead letter that commits after the flush would make the backup's complete time earlier.
        wait_until(lambda: self._read("late.dlq"), "the dead letter")
        groups.commit_at(tenant, "late", "late", 0, 0)
        self._backed_up = self._read("log")
        self._uploaded = {role: self._read(role) for role in ROLES}

    def write(self):
        actions = [self._produce, self._send, self._work, self._redrive, self._commit, self._upload]
        for index, action in enumerate(self._rng.choices(actions, [2, 2, 3, 1, 1, 4], k=16)):
            action(f"late{index}")
        self._written = {role: self._read(role) for role in ROLES}
        # The log may be read-only.
        with suppress(Refused):
            producer = records.begin(self._tenant)
            records.write_in_transaction(self._tenant, self._rng, "log", producer)

    def check(self, experiment):
        tenant = self._tenant
        expect = partial(experiment.expect, tenant)
        for role in ROLES:
            arrived = self._read(role)
            prefix = self._written[role][: max(len(arrived), len(self._uploaded[role]))]
            # The restored queue may write dead letters again.
            if role != "late.dlq":
                expect(
                    "records", f"late records of {role}", _by_offset(prefix), _by_offset(arrived)
                )
            end = records.look_up(tenant, role, 0, records.LATEST).offset
            reused = [stored.offset for stored in self._written[role] if stored.offset >= end]
            expect("offsets", f"reusable offsets of {role}", [], reused)
        jobs = self._read("late")
        leased = queues.lease(tenant, "late") + queues.lease(tenant, "late.dlq")
        lost = set(records.values(jobs)) - self._acked - set(records.values(leased))
        expect("queue-progress", "jobs in neither queue", set(), lost)
        offsets = groups.committed(tenant, "late", "late")
        expect("group-offsets", "partitions of the late group", [0], list(offsets))
        due = {value_of(job.record) for job in jobs if job.offset >= max(self._commits)}
        skipped = due - set(records.values(groups.unread([jobs], offsets)))
        expect("group-offsets", "records that the late group skips", set(), skipped)
        self._check_report(experiment, jobs, offsets[0].offset if offsets else 0)

    def _check_report(self, experiment, jobs, committed):
        """No record before the complete time is missing, and no group is beyond lost output."""
        report = experiment.last_report
        arrived = {(role, value) for role in ROLES for value in records.values(self._read(role))}
        is_missing = [(role, value) not in arrived for role, value, _ in self._outputs]
        unnamed = [
            output
            for output, is_lost in zip(self._outputs, is_missing, strict=True)
            if is_lost and output[2] < (report["complete_to_ms"] or 0)
        ]
        experiment.expect(self._tenant, "records", "lost before the complete time", [], unnamed)
        safe = max(offset for offset, outputs in self._progress if not any(is_missing[:outputs]))
        skipped = [job.offset for job in jobs if safe <= job.offset < committed]
        experiment.expect(self._tenant, "group-offsets", "skipped without output", [], skipped)

    def replay(self, twin):
        for stored in self._read("log")[len(self._backed_up) :]:
            twin.call(
                "ProduceRecords", topic=twin.name("log"), partition=0, records=[stored.record]
            )

    def _read(self, role):
        return records.fetch(self._tenant, role, 0)

    def _produce(self, name):
        record = self._tenant.new_record(self._rng, name, None)
        topic = self._tenant.name("log")
        with suppress(Refused):
            self._tenant.call("ProduceRecords", topic=topic, partition=0, records=[record])
            self._outputs.append(("log", record["value"].decode().strip(), now_ms()))

    def _send(self, name):
        queues.call(self._tenant, "Send", "late", records=[{"value": name.encode()}])
        self._outputs.append(("late", name, now_ms()))

    def _work(self, _name):
        for delivery in queues.lease(self._tenant, "late", 1):
            how = self._rng.choice([queues.ACK, queues.REJECT, queues.REJECT])
            queues.settle(self._tenant, "late", [(delivery, how)])
            if how is queues.ACK:
                self._acked.add(value_of(delivery.record))

    def _redrive(self, _name):
        queues.redrive(self._tenant, None, "late")

    def _commit(self, _name):
        partition, offset = records.choose_position(self._tenant, self._rng, "late")
        groups.commit_at(self._tenant, "late", "late", partition, offset)
        self._commits.add(offset)
        self._progress.append((offset, len(self._outputs)))

    def _upload(self, _name):
        role = self._rng.choice(ROLES)
        self._uploaded[role] = self._read(role)
        topics.upload(self._tenant, None, role)


class MirroredTail(Tail):
    """Late changes that race with a mirror. An upload does not bound their loss."""

    def remove(self):
        """Frees the names for the next tail."""
        groups.delete(self._tenant, None, "late")
        for role in ("late", "late.dlq"):
            with suppress(Refused):
                queues.delete(self._tenant, role)

    def _upload(self, _name):
        pass


def _by_offset(log):
    return {stored.offset: value_of(stored.record) for stored in log}
