"""A restore from a store that has lost or changed objects.

Each tenant gets a topic of its own for that, so that the comparison with the twin stays exact.
"""

import json
from random import Random

from . import queues, records, topics
from .experiment import in_parallel
from .paths import ClusterRestore

ROLE = "hurt"
OBJECTS = 3


class DamagedRestore(ClusterRestore):
    def move(self, experiment):
        wounds = in_parallel(Wound, experiment.moved)
        files = in_parallel(Wound.inflict, wounds)
        repaired = _check(experiment.site, "--read --repair")["repaired"]
        for wound, file in zip(wounds, files, strict=True):
            wound.expect_named(experiment, "the check before the restore", repaired)
            file.unlink(missing_ok=True)
        # The old cluster repairs any damage that it learns of, so nothing checks it this time.
        self.back_up(experiment)
        in_parallel(Wound.inflict, wounds)
        # Only a download shows a flipped bit, and a restore downloads only compacted topics.
        unseen = [wound for wound in wounds if wound.how == "flipped" and not wound.is_compacted]
        experiment.switch_to(experiment.restore(experiment.site, "--accept-loss"))
        losses = experiment.last_report["losses"]
        lost = _check(experiment.site, "--read --repair --accept-loss -y")["lost"]
        for wound in wounds:
            wound.expect_named(experiment, "the gap", lost if wound in unseen else losses)
        for line in losses + lost:
            if f"-{ROLE}/0" not in line:
                experiment.report("records", "a loss without damage", line)
        in_parallel(lambda wound: wound.check(experiment), wounds)


class Wound:
    """A topic with one record in each of its data objects, one of which is damaged."""

    def __init__(self, tenant):
        self._tenant = tenant
        rng = Random(f"wound {tenant.seed}")
        self.how = rng.choice(["missing", "truncated", "flipped"])
        self._offset = rng.randrange(OBJECTS)
        kind = rng.choice(["plain", "compacted", "queue"])
        self.is_compacted, self._is_queue = kind == "compacted", kind == "queue"
        if self._is_queue:
            queues.call(tenant, "ConfigureQueue", ROLE, create=True)
        else:
            topics.create_with(
                tenant, ROLE, 1, {"cleanup.policy": "compact"} if self.is_compacted else {}
            )
        for offset in range(OBJECTS):
            self._write(offset)
            topics.upload(tenant, None, ROLE)

    def inflict(self):
        topic = topics.describe(self._tenant, ROLE).id
        file = self._tenant.site.store.files(topic, "data")[self._offset]
        data = bytearray(file.read_bytes())
        data[len(data) // 3] ^= 1
        file.write_bytes(data[: len(data) // 2] if self.how == "truncated" else data)
        if self.how == "missing":
            file.unlink()
        return file

    def expect_named(self, experiment, where, lines):
        name, offsets = f"{self._tenant.name(ROLE)}/0", f"offsets {self._offset} to {self._offset}"
        if not any(line.startswith(name) and offsets in line for line in lines):
            experiment.report("records", f"{where} omits a {self.how} object", name)

    def check(self, experiment):
        """Readers get all other records, and new ones."""
        tenant = self._tenant
        self._write(OBJECTS)
        expected = [str(offset) for offset in range(OBJECTS + 1) if offset != self._offset]
        found = records.values(records.fetch(tenant, ROLE, 0))
        experiment.expect(tenant, "records", f"around a {self.how} object", expected, found)
        if self._is_queue:
            leased = records.values(queues.lease(tenant, ROLE))
            experiment.expect(
                tenant, "queue-progress", f"around a {self.how} object", expected, leased
            )
            tenant.leases.pop(ROLE, None)
            queues.delete(tenant, ROLE)
        else:
            topics.delete(tenant, ROLE)

    def _write(self, number):
        record = {"key": b"%d" % number, "value": b"%d" % number}
        if self._is_queue:
            queues.call(self._tenant, "Send", ROLE, records=[record])
        else:
            self._tenant.call("ProduceRecords", topic=self._tenant.name(ROLE), records=[record])


def _check(site, flags):
    return json.loads(site.admin.run(f"remote check {flags} -o json", check=False).stdout)["item"]
