"""The clients of one history on one cluster."""

import time
from collections import defaultdict
from copy import deepcopy

from .inventory import kind_of

START_MS = int(time.time() * 1000)


class Tenant:
    """Owns the names with one prefix. Steps refer to its topics, queues and users by role."""

    def __init__(self, seed, site):
        self.seed = seed
        self.site = site
        self.prefix = f"h{seed}-"
        self.renamed = {}
        # The labels that the moves so far may have changed.
        self.exempt = set()
        self.step = ""
        self.step_number = 0
        self.observations = {}
        # What the clients remember across a move.
        self.partition_counts = {}
        self.producer = None
        self.sequence = 0
        self.compacted = set()
        self.key_generation = 0
        self.trims = 0
        self.appends = []
        self.tokens = []
        self.leases = defaultdict(list)
        self.queue_settings = {}
        self.has_purged_subject = False
        # The values that a failover gave up and a rejoin kept. The twin never had them.
        self.uncopied = set()

    def fork(self):
        """Returns clients that continue on their own, and whose records have other values."""
        fork = deepcopy(self, {id(self.site): self.site, id(self.observations): {}})
        fork.step_number *= 1000
        return fork

    def name(self, role):
        return self.renamed.get(role, self.prefix + role)

    def call(self, method, **fields):
        return self.site.call(method, **fields)

    def keeps(self, *labels):
        return not any({label, kind_of(label)} & self.exempt for label in labels)

    def observe(self, label, subject, value):
        if self.keeps(label):
            self.observations[label, f"{self.step}: {subject}"] = value

    def new_record(self, rng, index, key):
        """A record with a unique value. The padding fills segments, so that they are evicted."""
        return {
            "key": key and key.encode(),
            "value": f"{self.step_number}.{index}".encode() + b" " * rng.choice([0, 0, 1500]),
            "time_ms": START_MS - rng.randrange(100_000),
            "headers": [
                {"name": "h", "value": rng.choice([None, b"", b"\xff\x00", b"text"])}
                for _ in range(rng.randrange(3))
            ],
        }


def value_of(record):
    return record.value.decode().strip() if record.HasField("value") else None
