"""The kinds of state that each command carries. This table is independent of the product's."""

RECORDS = {"records", "key-versions"}
POSITIONS = {"offsets", "append-times"}
CONFIGS = {"topic-configs", "site-configs"}
TOPICS = {"partitions", "write-modes"} | CONFIGS
QUEUES = {"queues", "queue-progress", "exchanges"}
SECURITY = {"users", "tokens", "acls", "quotas"}
CLUSTER = SECURITY | {"defaults", "deleted-topics", "schemas", "schema-history"}
NEVER_CARRIED = {"producers", "group-members", "queue-leases", "queue-ttls", "brokers"}
KINDS = {"topic-ids", "group-offsets", "queue-history", "mirrors"}.union(
    RECORDS, POSITIONS, TOPICS, QUEUES, CLUSTER, NEVER_CARRIED
)
MIRRORED = {"offsets", "partitions", "topic-configs", "write-modes", "group-offsets"}.union(
    RECORDS, QUEUES, SECURITY, {"schemas", "schema-history"}
)

CARRIED = {
    "cluster restore": KINDS - NEVER_CARRIED,
    "topic restore": RECORDS | POSITIONS | TOPICS | CLUSTER | {"group-offsets"},
    "topic import": RECORDS | (TOPICS - {"write-modes"}) | QUEUES | {"group-offsets", "schemas"},
    "topic copy": RECORDS | CONFIGS | {"exchanges"} | (CLUSTER - {"acls", "schema-history"}),
    "cluster export": CONFIGS
    | {"partitions", "defaults", "queues", "exchanges", "schemas"}
    | SECURITY - {"tokens"},
    "mirror promote": MIRRORED,
    "mirror failover": MIRRORED,
    "mirror rejoin": MIRRORED,
}


def kind_of(label):
    """A label is a kind, or `KIND/DETAIL` for a part that a path may declare as different."""
    kind = label.partition("/")[0]
    assert kind in KINDS, label
    return kind
