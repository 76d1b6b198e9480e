"""Random cluster states, and a model of the records and messages that each one keeps.

Every limit is either far out of reach or exceeded at once, so the model needs no clock. Where the
result depends on a race, such as that between a TTL and retention, the model promises nothing.
"""

from copy import deepcopy
from dataclasses import dataclass, field

# These topics get one record per key. Each record fills a segment.
SOURCES = [f"source-{number}" for number in range(8)]
KEYS = "aabb"
SEGMENT_BYTES = 4096
OFFSETS = frozenset(range(len(KEYS)))
NEWEST_PER_KEY = frozenset(KEYS.rindex(key) for key in KEYS)
# These queues start empty, and receive dead letters.
SINKS = ["sink-0", "sink-1", "sink-2"]
EXCHANGES = ["exchange-0", "exchange-1"]

# The first value of each config deletes records, and the last is the built-in default.
RETENTION = {
    "retention.ms": ["1", "-1", "604800000"],
    "retention.bytes": ["1", "1000000000", "-1"],
    "cleanup.policy": ["compact", "compact,delete", "delete"],
}
FIXED_DEFAULTS = {"segment.bytes": str(SEGMENT_BYTES)}


@dataclass
class Queue:
    topic: str
    settings: dict[str, str]

    def waiting(self):
        """Returns the offsets that are within the queue's limits."""
        if self.settings["ttl"] == "1ms":
            return frozenset()
        return frozenset({max(OFFSETS)}) if self.settings["length_max"] == "1" else OFFSETS


@dataclass
class State:
    defaults: dict[str, str]
    # The overrides of each topic.
    topics: dict[str, dict[str, str]] = field(default_factory=dict)
    queues: dict[str, Queue] = field(default_factory=dict)
    # The queues that are bound to each fanout exchange.
    exchanges: dict[str, list[str]] = field(default_factory=dict)
    # The topics that exist, but that the file does not name.
    undeclared: set[str] = field(default_factory=set)

    def tables(self):
        return {
            "defaults": {"topic_configs": FIXED_DEFAULTS | self.defaults},
            "topic": [
                {"name": name, "partitions": 1, "replication_factor": 1, "configs": configs}
                for name, configs in self.topics.items()
                if name not in self.undeclared
            ],
            # Without `owns_topic`, a queue implies configs for the topic of its name.
            "queue": [
                {
                    "name": name,
                    "topic": queue.topic,
                    "owns_topic": False,
                    "settings": queue.settings,
                }
                for name, queue in self.queues.items()
            ],
            "exchange": [
                {"name": name, "type": "fanout", "bindings": [{"queue": sink} for sink in sinks]}
                for name, sinks in self.exchanges.items()
            ],
        }

    def kept_records(self, topic):
        """Returns the offsets that neither retention nor compaction may delete."""
        kept = OFFSETS
        policy = self._effective(topic, "cleanup.policy")
        if "compact" in policy:
            kept &= NEWEST_PER_KEY
        if "delete" in policy and self._effective(topic, "retention.bytes") == "1":
            kept = frozenset()
        if "delete" in policy and self._effective(topic, "retention.ms") == "1":
            kept = frozenset()
        if self._is_protected(topic):
            waiting = [queue.waiting() for queue in self.queues.values() if queue.topic == topic]
            # A protected topic keeps all records until it has its first queue.
            return kept.union(*waiting) if waiting else OFFSETS
        return kept

    def keeps_messages(self, name):
        """Whether each message of the queue either waits or becomes a dead letter."""
        queue = self.queues[name]
        is_spared = self._is_protected(queue.topic) or self.kept_records(queue.topic) == OFFSETS
        return is_spared and (queue.waiting() == OFFSETS or bool(self.targets(name)))

    def targets(self, name):
        """Returns the queues that receive the queue's dead letters."""
        settings = self.queues[name].settings
        if exchange := settings.get("dead_letter_exchange"):
            return self.exchanges[exchange]
        return [settings["dead_letter_queue"]] if settings["dead_letter_queue"] else []

    def is_valid(self, topic):
        is_compacted = "compact" in self._effective(topic, "cleanup.policy")
        # A compacted topic takes a queue only after a user has turned its protection off.
        may_have_queue = topic in SOURCES[:4] + SINKS
        is_off = self.topics[topic].get("queue.protection") == "false"
        return not (is_compacted and (self._is_protected(topic) or (may_have_queue and not is_off)))

    def _effective(self, topic, config):
        return (self.defaults | self.topics[topic]).get(config, RETENTION[config][-1])

    def _is_protected(self, topic):
        return self.topics[topic].get("queue.protection") == "true"


def draw_pair(rng):
    """Returns a state, and one to which `apply --prune bindings` can change it."""
    old = State(draw_retention(rng, 0.5))
    sinks = rng.sample(SINKS, 2)
    for topic in SOURCES + sinks:
        draw_topic(rng, old, topic)
    draw_routes(rng, old, sinks, EXCHANGES[:1])
    for number in range(3):
        old.queues[f"queue-{number}"] = draw_queue(rng, old, rng.choice(SOURCES[:4]), 0)

    new = deepcopy(old)
    new.defaults |= draw_retention(rng, 0.8)
    for topic in SOURCES + SINKS:
        if topic in old.topics and new.is_valid(topic) and rng.random() < 0.2:
            new.undeclared.add(topic)
        else:
            draw_topic(rng, new, topic)
    draw_routes(rng, new, SINKS, EXCHANGES)
    for name in (f"queue-{number}" for number in range(5)):
        topic = old.queues[name].topic if name in old.queues else rng.choice(SOURCES[:4])
        new.queues[name] = draw_queue(rng, new, topic, 0.6)
    # The order in the file must not matter.
    new.topics = dict(rng.sample(list(new.topics.items()), len(new.topics)))
    new.queues = dict(rng.sample(list(new.queues.items()), len(new.queues)))
    return old, new


def draw_retention(rng, share):
    return {key: rng.choice(values) for key, values in RETENTION.items() if rng.random() < share}


def draw_topic(rng, state, topic):
    # Most topics must keep their records, or few would do so in both states.
    must_keep = rng.random() < (0.8 if topic in SOURCES else 0.5)
    while True:
        configs = state.topics[topic] = draw_retention(rng, 0.5)
        for guard in ("queue.protection", "deletion.protection"):
            if rng.random() < 0.4:
                configs[guard] = rng.choice(["true", "true", "false"])
        if state.is_valid(topic) and (state.kept_records(topic) == OFFSETS or not must_keep):
            return


def draw_routes(rng, state, sinks, exchanges):
    for sink in sinks:
        state.queues[sink] = Queue(sink, draw_limits(rng, 0.25) | {"dead_letter_queue": ""})
    for exchange in exchanges:
        state.exchanges[exchange] = rng.sample(sinks, rng.choice([0, 1, 1, 2]))


def draw_queue(rng, state, topic, exceeded_share):
    routes = [{"dead_letter_queue": ""}]
    routes += [{"dead_letter_queue": sink} for sink in SINKS if sink in state.queues]
    routes += [{"dead_letter_exchange": exchange} for exchange in state.exchanges] * 2
    return Queue(topic, draw_limits(rng, exceeded_share) | rng.choice(routes))


def draw_limits(rng, exceeded_share):
    limits = {"ttl": rng.choice(["none", "1d"]), "length_max": rng.choice(["none", "1000"])}
    if rng.random() < exceeded_share:
        limits |= rng.choice([{"ttl": "1ms"}, {"length_max": "1"}])
    return limits
