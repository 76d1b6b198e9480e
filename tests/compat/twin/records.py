"""Steps that write, trim and read records."""

from collections import defaultdict
from contextlib import closing

from confluent_kafka import OFFSET_BEGINNING, KafkaError, TopicPartition
from harness.grpcio import EARLIEST
from harness.processes import TIMEOUT_S, wait_until
from harness.rdkafka import Rdkafka
from kafka.partitioner.default import murmur2

from . import topics
from .sites import Refused
from .tenants import START_MS, value_of

COMMITTED = "ISOLATION_READ_COMMITTED"
LATEST = {"bound": "OFFSET_BOUND_LATEST"}


def fetch(tenant, role, partition):
    """Returns the committed records of a partition that has no open transaction."""
    request = {"topic": tenant.name(role), "partition": partition, "isolation": COMMITTED}
    found = []
    start = EARLIEST

    def read_on():
        nonlocal start
        page = tenant.call("FetchRecords", start=start, **request)
        found.extend(page.records)
        start = {"offset": page.next_offset}
        return page.next_offset >= page.high_watermark

    wait_until(read_on, f"the end of {role}", TIMEOUT_S / 4)
    return [stored for stored in found if value_of(stored.record) not in tenant.uncopied]


def read(tenant, role):
    """Returns each partition's records, without those that compaction may remove at any time."""
    logs = [fetch(tenant, role, partition) for partition in topics.partitions(tenant, role)]
    return [_compact(log) for log in logs] if role in tenant.compacted else logs


def values(log):
    return [value_of(stored.record) for stored in log]


def look_up(tenant, role, partition, spec):
    item = {"topic": tenant.name(role), "partition": partition, "spec": spec}
    return tenant.call("ListOffsets", items=[item]).results[0].found


def choose_position(tenant, rng, role):
    """Returns a partition, and the offset of one of its records or of its end."""
    partition, log = rng.choice(list(enumerate(read(tenant, role))))
    end = look_up(tenant, role, partition, LATEST).offset
    return partition, rng.choice([*(stored.offset for stored in log), end])


def produce(tenant, rng, role):
    for partition, batch in _new_batches(tenant, rng, role).items():
        tenant.call("ProduceRecords", topic=tenant.name(role), partition=partition, records=batch)


def produce_idempotently(tenant, rng, role):
    """Writes a batch twice, as a producer that outlives the move and has lost a response."""
    tenant.producer = tenant.producer or tenant.call("InitProducer").identity
    request = {"topic": tenant.name(role), "partition": 0}
    request["records"] = [{"value": b"%d" % tenant.step_number}]
    request["sequence"] = {"producer": tenant.producer, "base_sequence": tenant.sequence}
    try:
        first, second = (tenant.call("ProduceRecords", **request) for _ in range(2))
    except Refused as error:
        if error.code != "UNKNOWN_PRODUCER_ID" or not tenant.sequence:
            raise
        tenant.producer = None
        tenant.sequence = 0
        return produce_idempotently(tenant, rng, role)
    tenant.sequence += 1
    return {"is written once": first == second}


def begin(tenant):
    request = {"transactional_id": tenant.name("payer"), "timeout_ms": 600_000}
    return tenant.call("InitTransactions", **request).producer


def write_in_transaction(tenant, rng, role, producer):
    for partition, batch in _new_batches(tenant, rng, role).items():
        for sequence in range(0, len(batch), 2):
            tenant.call(
                "ProduceRecords",
                topic=tenant.name(role),
                partition=partition,
                records=batch[sequence : sequence + 2],
                sequence={"producer": producer, "base_sequence": sequence},
                transactional_id=tenant.name("payer"),
            )


def transact(tenant, rng, role):
    request = {"transactional_id": tenant.name("payer"), "producer": begin(tenant)}
    try:
        write_in_transaction(tenant, rng, role, request["producer"])
    except Refused:
        tenant.call("EndTransaction", commit=False, **request)
        raise
    tenant.call("EndTransaction", commit=rng.random() < 0.65, **request)


def trim_to(tenant, role, partition, offset):
    tenant.trims += role == "jobs"
    item = {"topic": tenant.name(role), "partition": partition, "before_offset": offset}
    tenant.call("TrimPartitions", items=[item])


def trim(tenant, rng, role):
    trim_to(tenant, role, *choose_position(tenant, rng, role))


def trim_everything(tenant, _rng, role):
    for partition in topics.partitions(tenant, role):
        end = look_up(tenant, role, partition, LATEST).offset
        trim_to(tenant, role, partition, end)


def find_by_time(tenant, rng, role):
    """A lookup by time may land on an aborted record, but must not skip a matching one."""
    time_ms = START_MS - rng.randrange(100_000)
    found = []
    for partition, log in enumerate(read(tenant, role)):
        start = look_up(tenant, role, partition, {"time_ms": time_ms}).offset
        recent = (stored for stored in log if stored.record.time_ms >= time_ms)
        found += values(stored for stored in recent if stored.offset >= start)
    return sorted(found)


def create_and_delete(tenant, rng, role):
    topics.create_with(tenant, role, 1, {"retention.ms": str(10**9 + tenant.step_number)})
    produce(tenant, rng, role)
    topics.upload(tenant, rng, role)
    topics.delete(tenant, role)


def undelete(tenant, _rng, role):
    done = tenant.site.admin.run(f"topic restore {tenant.name(role)} --wait 30s -y", check=False)
    if done.returncode:
        raise Refused(f"exit code {done.returncode}", done.stderr)
    return topics.own_configs(topics.describe(tenant, role)), values(fetch(tenant, role, 0))


def inspect(tenant, _rng, role):
    logs = read(tenant, role)
    tenant.observe("partitions", "order", [values(log) for log in logs])
    by_key = defaultdict(list)
    for record in (stored.record for log in logs for stored in log):
        headers = [
            (header.name, header.value if header.HasField("value") else None)
            for header in record.headers
        ]
        # A later timestamp is the broker's own, which `identities` compares.
        age_ms = max(START_MS - record.time_ms, 0)
        details = value_of(record), len(record.value), age_ms, headers
        by_key[record.key or value_of(record)].append(details)
    return dict(by_key)


def consume_with_librdkafka(tenant, _rng, role):
    site = tenant.site
    by_key = defaultdict(list)
    with closing(Rdkafka(site.bootstrap, site.admin.kafka_config())) as clients:
        consumer = clients.consumer(enable_partition_eof=True, fetch_wait_max_ms=10)
        topic = tenant.name(role)
        unfinished = set(consumer.list_topics(topic, TIMEOUT_S).topics[topic].partitions)
        consumer.assign([TopicPartition(topic, each, OFFSET_BEGINNING) for each in unfinished])
        while unfinished:
            message = consumer.poll(TIMEOUT_S / 4)
            if message is None:
                raise TimeoutError(f"librdkafka did not reach the end of {topic}")
            if not message.error():
                value = message.value() and message.value().strip()
                if not value or value.decode() not in tenant.uncopied:
                    by_key[message.key() or value].append(value)
            elif message.error().code() == KafkaError._PARTITION_EOF:
                unfinished.discard(message.partition())
            else:
                raise Refused(message.error().name(), message.error().str())
    if role in tenant.compacted:
        return {key: history[-1] for key, history in by_key.items() if history[-1]}
    return dict(by_key)


def _new_batches(tenant, rng, role):
    count = len(topics.partitions(tenant, role))
    batches = defaultdict(list)
    for index in range(rng.randint(2, 7)):
        key = f"k{rng.randrange(5)}"
        if role != "table":
            key = None if rng.random() < 0.2 else f"{key}g{tenant.key_generation}"
        record = tenant.new_record(rng, index, key)
        record["headers"].append({"name": "tidelog-priority", "value": b"%d" % rng.randrange(3)})
        if role == "table" and rng.random() < 0.25:
            record["value"] = None
        batches[(murmur2(record["key"] or b"") & 0x7FFFFFFF) % count].append(record)
    return batches


def _compact(log):
    latest = {stored.record.key: stored.offset for stored in log}
    survivors = (stored for stored in log if latest[stored.record.key] == stored.offset)
    return [stored for stored in survivors if stored.record.HasField("value")]
