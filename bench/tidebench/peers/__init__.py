"""Who is measured."""

from .kafka import Kafka
from .nats import Nats
from .tidelog import (Tidelog, TidelogBaseline, TidelogKafka, TidelogKafkaBaseline,
                      TidelogReplicated, TidelogRetention, TidelogSlowDisk)

REFERENCE = "tidelog"

NAMES = ("tidelog", "tidelog-replicated", "tidelog-retention", "tidelog-slow-disk", "nats",
         "nats-always", "nats-batched", "tidelog-kafka", "kafka", "kafka-flush")


def reference(names):
    """The system that ratios refer to: `tidelog`, or `tidelog-kafka` in a run without it."""
    return REFERENCE if REFERENCE in names else TidelogKafka.name


def contenders(names, options):
    """The contenders of these names, in the order in which they take turns."""
    known = {
        "tidelog": lambda: Tidelog(options),
        "tidelog-replicated": lambda: TidelogReplicated(options),
        "tidelog-retention": lambda: TidelogRetention(options),
        "tidelog-slow-disk": lambda: TidelogSlowDisk(options),
        "nats": lambda: Nats("nats", options),
        "nats-always": lambda: Nats("nats-always", options, always=True),
        "nats-batched": lambda: Nats("nats-batched", options, batched=True),
        "tidelog-kafka": lambda: TidelogKafka(options),
        "kafka": lambda: Kafka("kafka", options),
        "kafka-flush": lambda: Kafka("kafka-flush", options, flush=True),
    }
    chosen = [known[name]() for name in names]
    if not options.baseline:
        return chosen
    # The baseline is measured with each client that the current build is measured with.
    baselines = [TidelogKafkaBaseline(options)] if TidelogKafka.name in names else []
    if REFERENCE in names or not baselines:
        baselines.insert(0, TidelogBaseline(options))
    return [*baselines, *chosen]
