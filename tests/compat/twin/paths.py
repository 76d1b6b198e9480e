"""The ways to move state. To add one, subclass `Path` and give it a route in `test_histories`."""

import os
import time
from abc import ABC, abstractmethod

from . import exchanges, groups, queues, records, reports, topics
from .experiment import DEFAULTS, in_parallel
from .inventory import CARRIED, CLUSTER, KINDS, QUEUES, kind_of

# Set this to 3 for an older binary, whose `remote flush` leaves out the metadata and the offsets.
UPLOAD_WAIT_S = float(os.environ.get("TWIN_UPLOAD_WAIT", "0"))
# A move within one cluster must leave the state beside its topics unchanged.
IN_PLACE = frozenset(
    CLUSTER | QUEUES | {"queue-history", "group-offsets", "mirrors", "write-modes"}
)


class Path(ABC):
    # The column of the inventory.
    command: str
    # The topics that move. An import needs the dead-letter queue first.
    roles = ("jobs.dlq", "jobs", *topics.ROLES)
    # Kinds that are not carried, but must still equal those of the adjusted twin.
    also_compared = frozenset({"write-modes"})
    # Details of carried kinds that the manual declares as different.
    declared = frozenset()

    @property
    def exempt(self):
        return KINDS - CARRIED[self.command] - self.also_compared | self.declared

    def keeps(self, label):
        return not {label, kind_of(label)} & self.exempt

    def prepare(self, experiment):
        """Runs the part of the move during which the history continues."""

    @abstractmethod
    def move(self, experiment):
        """Moves the tenants in `experiment.moved`."""

    def adjust_twin(self, twin):
        """Applies the declared differences to the twin, which is stricter than ignoring them."""
        if "jobs" in self.roles:
            for role in list(twin.leases):
                queues.release(twin, role)
        if "write-modes" not in CARRIED[self.command]:
            for role in self.roles:
                topics.set_mode(twin, role, read_only=False)


class ClusterRestore(Path):
    command = "cluster restore"

    def move(self, experiment):
        self.back_up(experiment)
        self.restore(experiment)
        self.check_report(experiment, groups_ahead=[], groups_rewound=[])

    def check_report(self, experiment, **expected):
        stored = experiment.site.admin.query("remote status")["reports"]
        report = experiment.last_report
        expected |= {"losses": [], "topics_left_behind": []}
        reports.check(experiment, report, stored, self._began_ms, **expected)

    def back_up(self, experiment):
        self._began_ms = reports.now_ms()
        experiment.site.admin.run("remote flush")
        time.sleep(UPLOAD_WAIT_S)

    def restore(self, experiment):
        experiment.switch_to(experiment.restore(experiment.site))


class RestoreAndCrash(ClusterRestore):
    """The restored state must be on the target's disk when the command returns."""

    def move(self, experiment):
        super().move(experiment)
        experiment.site.kill()
        experiment.site.start(1)
        experiment.site.wait_until_healthy()


class TopicRestore(Path):
    command = "topic restore"
    roles = topics.ROLES
    also_compared = IN_PLACE

    def move(self, experiment):
        experiment.site.admin.run("remote flush")
        for_each_topic(experiment, self._restore)

    def adjust_twin(self, twin):
        super().adjust_twin(twin)
        _delete_tap(twin)

    def _restore(self, experiment, tenant, role):
        topics.delete(tenant, role)
        experiment.run_for(tenant, f"topic restore {tenant.name(role)} -y")


class TopicImport(Path):
    command = "topic import"
    # Without producer ids, a seek cannot find the start of a transaction.
    # A backup has the settings only of subjects that have a version.
    declared = frozenset({"records/transactions", "schemas/empty", "schemas/modes"})

    def move(self, experiment):
        folder = experiment.new_folder("export")
        names = " ".join(tenant.name(role) for tenant in experiment.moved for role in self.roles)
        experiment.site.admin.run(f"topic export {names} --to {folder}")
        experiment.switch_to(experiment.new_site())
        experiment.site.set_defaults(DEFAULTS)

        def import_topics(tenant):
            for role in self.roles:
                experiment.run_for(
                    tenant, f"topic import {folder}/{tenant.name(role)}.backup.jsonl -y"
                )

        in_parallel(import_topics, experiment.moved)

    def adjust_twin(self, twin):
        super().adjust_twin(twin)
        # A backup holds the cluster defaults that a topic inherits as the topic's own configs.
        for role in self.roles:
            configs = topics.describe(twin, role).configs
            inherited = (entry for entry in configs if entry.source == topics.SOURCE_CLUSTER)
            topics.set_configs(twin, role, {entry.name: entry.value for entry in inherited})
        # A backup holds only the exchanges that lead to a queue.
        leading = set()
        for role in exchanges.ROLES:
            found = exchanges.inspect(twin, None, role)
            if found and (found["bindings"] or found.get("alternate") in leading):
                leading.add(twin.name(role))
            else:
                exchanges.delete(twin, role)


class TopicCopy(Path):
    command = "topic copy"
    roles = topics.ROLES
    also_compared = IN_PLACE - {"schema-history"}
    # The metadata belongs to an offset in one of the old partitions.
    declared = frozenset({"group-offsets/metadata"})

    def move(self, experiment):
        for_each_topic(experiment, self._copy)
        in_parallel(lambda tenant: self._replace_tap(experiment, tenant), experiment.moved)

    def adjust_twin(self, twin):
        super().adjust_twin(twin)
        _delete_tap(twin)
        for role in groups.TOPICS:
            logs = [records.fetch(twin, role, each) for each in topics.partitions(twin, role)]
            for group in groups.GROUPS:
                offsets = groups.committed(twin, group, role)
                if groups.unread(logs, offsets):
                    for partition in offsets:
                        groups.seek_to(twin, group, role, partition, 0)
        if _is_protected(twin):
            self._lease_early_record(twin, records.LATEST)

    def _replace_tap(self, experiment, tenant):
        """Unless it chooses a start, the first queue of a protected copy continues a placeholder."""
        had_tap = "tap" in tenant.queue_settings
        _delete_tap(tenant)
        if _is_protected(tenant):
            leased = self._lease_early_record(tenant, None if had_tap else records.LATEST)
            if had_tap:
                experiment.expect(tenant, "queue-progress", "the first queue", ["early"], leased)

    def _lease_early_record(self, tenant, start):
        tenant.call("ProduceRecords", topic=tenant.name("log"), records=[{"value": b"early"}])
        queues.create_at(tenant, "tap", start)
        leased = records.values(queues.lease(tenant, "tap"))
        _delete_tap(tenant)
        return leased

    def _copy(self, experiment, tenant, role):
        name = tenant.name(role)
        flags = f"--partitions {1 + tenant.seed % 3} --partitioner murmur2 --force -y"
        experiment.run_for(tenant, f"topic copy {name} {name}-copy {flags}")
        tenant.renamed[role] = f"{name}-copy"


class ClusterExport(Path):
    command = "cluster export"
    declared = frozenset({"users/passwords", "schemas/ids", "schemas/empty", "schemas/modes"})

    def move(self, experiment):
        folder = experiment.new_folder("files")
        experiment.site.admin.run(f"cluster export {folder}")
        experiment.switch_to(experiment.new_site())
        experiment.site.admin.run(f"apply -f {folder} -y")


def for_each_topic(experiment, action):
    tasks = [(tenant, role) for tenant in experiment.moved for role in topics.ROLES]
    in_parallel(lambda task: action(experiment, *task), tasks)


def _is_protected(tenant):
    return topics.own_configs(topics.describe(tenant, "log")).get("queue.protection") == "true"


def _delete_tap(tenant):
    if "tap" in tenant.queue_settings:
        queues.delete(tenant, "tap")
