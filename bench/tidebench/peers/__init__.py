"""Who is measured."""

from dataclasses import replace

from .kafka import Kafka
from .nats import Nats
from .queues import RabbitMq, TidelogAmqp, TidelogAmqpBaseline
from .tidelog import (Tidelog, TidelogBaseline, TidelogKafka, TidelogKafkaBaseline,
                      TidelogReplicated, TidelogRetention, TidelogSlowDisk)

REFERENCE = "tidelog"

NAMES = ("tidelog", "tidelog-replicated", "tidelog-retention", "tidelog-slow-disk", "nats",
         "nats-always", "nats-batched", "tidelog-kafka", "kafka", "kafka-flush", "tidelog-amqp",
         "rabbitmq")


def reference(names):
    """The system that ratios refer to: `tidelog`, or else Tidelog with another protocol's clients."""
    ours = (REFERENCE, TidelogKafka.name, TidelogAmqp.name)
    return next((name for name in ours if name in names), TidelogKafka.name)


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
        "tidelog-amqp": lambda: TidelogAmqp(options),
        "rabbitmq": lambda: RabbitMq(options),
    }
    chosen = [known[name]() for name in names]
    if not options.baseline:
        return chosen
    # The baseline is measured with each client that the current build is measured with.
    baselines = [TidelogKafkaBaseline(options)] if TidelogKafka.name in names else []
    if TidelogAmqp.name in names:
        baselines.append(TidelogAmqpBaseline(replace(options, tidelog=options.baseline)))
    if REFERENCE in names or not baselines:
        baselines.insert(0, TidelogBaseline(options))
    return [*baselines, *chosen]
