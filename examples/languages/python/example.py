"""Produces records, reads them back in a consumer group, and compares.

    TIDELOG_BOOTSTRAP=HOST:PORT,... python example.py

For a secured cluster, also set TIDELOG_TLS_CA, and TIDELOG_TOKEN or TIDELOG_TOKEN_FILE.

Needs the stubs of proto/tidelog/v1 on the path, see docs/languages.md.
"""

import itertools
import os
import pathlib
import queue
import sys
import threading
import time
import uuid

import grpc
from grpc_status import rpc_status

from tidelog.v1 import admin_pb2, admin_pb2_grpc, common_pb2, group_pb2, group_pb2_grpc
from tidelog.v1 import log_pb2, log_pb2_grpc

RECORDS, PAUSE_S, WITHIN_S = 300, 0.01, 60
# A broker that is frozen closes no connection: pings find it.
OPTIONS = [("grpc.keepalive_time_ms", 2_000), ("grpc.keepalive_timeout_ms", 2_000)]
# Brokers send messages of up to 17 MiB. With gRPC's default of 4 MiB a large record blocks the group.
OPTIONS += [("grpc.max_receive_message_length", 17 << 20)]
LARGE_VALUE_BYTES = 5 << 20
# What a connection that broke, or a broker that is busy, ends a call with.
TRANSIENT = {
    grpc.StatusCode.UNAVAILABLE,
    grpc.StatusCode.DEADLINE_EXCEEDED,
    grpc.StatusCode.CANCELLED,  # An expired deadline can arrive as this.
    grpc.StatusCode.RESOURCE_EXHAUSTED,
    grpc.StatusCode.INTERNAL,
}


class Refused(Exception):
    """What a broker says to one item: the call went well, the item did not."""

    def __init__(self, error):
        super().__init__(f"{error.name}: {error.message}")
        self.error = error


def error_of(err):
    """The tidelog.v1.Error in an exception, or None where no broker has spoken."""
    if isinstance(err, Refused):
        return err.error
    status = rpc_status.from_call(err)
    for detail in status.details if status else []:
        error = common_pb2.Error()
        if detail.Unpack(error):
            return error
    return None


def read_token():
    """Returns the API token or OIDC token, or an empty string."""
    token, file = os.environ.get("TIDELOG_TOKEN", ""), os.environ.get("TIDELOG_TOKEN_FILE")
    return (token or (pathlib.Path(file).read_text() if file else "")).strip()


def connect(broker):
    """Opens a channel. With a CA file it uses TLS, and sends the token with every call."""
    ca, token = os.environ.get("TIDELOG_TLS_CA"), read_token()
    if not ca:
        if token:
            sys.exit("a token needs TLS: set TIDELOG_TLS_CA")
        return grpc.insecure_channel(broker, OPTIONS)
    credentials = grpc.ssl_channel_credentials(pathlib.Path(ca).read_bytes())
    if token:
        bearer = grpc.access_token_call_credentials(token)
        credentials = grpc.composite_channel_credentials(credentials, bearer)
    return grpc.secure_channel(broker, credentials, OPTIONS)


class Cluster:
    """Calls any broker: all of them take all calls made here, and pass on what is for a leader."""

    def __init__(self, brokers):
        self.channels = [connect(broker) for broker in brokers]
        self.turn = 0

    def call(self, attempt, on_doubt=lambda: None):
        """Calls `attempt(channel)` until it succeeds or fails for good, broker after broker. `on_doubt`
        is told of each failed attempt that may have had its effect all the same."""
        deadline = time.monotonic() + WITHIN_S
        while True:
            try:
                return attempt(self.channels[self.turn % len(self.channels)])
            except (grpc.RpcError, Refused) as err:
                error = error_of(err)
                if error is None or error.maybe_written:
                    on_doubt()
                again = error.retriable if error else err.code() in TRANSIENT
                if not again or time.monotonic() > deadline:
                    raise
                print(f"the next broker is tried: {error or err.details()}", file=sys.stderr)
                time.sleep(max(0.2, error.retry_after_ms / 1000 if error else 0))
                self.turn += 1


def create_topic(cluster, name):
    configs = [admin_pb2.ConfigValue(name="max.message.bytes", value=str(8 << 20))]
    topic = admin_pb2.NewTopic(name=name, partitions=3, configs=configs)
    request = admin_pb2.CreateTopicsRequest(topics=[topic])

    def attempt(channel):
        result = admin_pb2_grpc.AdminServiceStub(channel).CreateTopics(request, timeout=15).results[0]
        # The name is ours alone: an attempt without an answer has created it.
        if result.HasField("error") and result.error.name != "TOPIC_ALREADY_EXISTS":
            raise Refused(result.error)

    cluster.call(attempt)


def produce(cluster, topic, key, value, on_doubt):
    """Returns where the record lies: it is on disk at a majority of the replicas."""
    record = common_pb2.Record(key=key, value=value)
    # The broker gives up before the call does, so that it can say what it knows.
    request = log_pb2.ProduceRecordsRequest(topic=topic, records=[record], timeout_ms=4_000)

    def attempt(channel):
        result = log_pb2_grpc.LogServiceStub(channel).ProduceRecords(request, timeout=5).results[0]
        if result.HasField("error"):
            raise Refused(result.error)
        return result.partition, result.offset

    return cluster.call(attempt, on_doubt)


def consume(cluster, group, topic, stop, handle):
    """Hands records to `handle`, shared with the other members of the group, until `stop` is set.

    The broker commits what is acknowledged, about once a second and at the end. What is not comes
    again, so `handle` must not mind a record twice.
    """
    start = common_pb2.OffsetSpec(bound=common_pb2.OFFSET_BOUND_EARLIEST)
    subscription = group_pb2.Subscription(topics=[topic], client_id="example")
    opening = group_pb2.SubscribeOpen(
        group_id=group, subscription=subscription, start=start, credit_records=100
    )
    for turn in itertools.count():
        asked = queue.SimpleQueue()
        asked.put(group_pb2.SubscribeRequest(open=opening))
        stub = group_pb2_grpc.GroupServiceStub(cluster.channels[turn % len(cluster.channels)])
        try:
            for response in stub.Subscribe(requests(asked, stop)):
                batch = response.records
                for fetched in batch.records:
                    handle(batch.partition, fetched.offset, fetched.record)
                    ack = group_pb2.SubscribeAck(
                        topic=batch.topic,
                        partition=batch.partition,
                        offsets=[fetched.offset],
                        granted_epoch=batch.granted_epoch,
                    )
                    asked.put(group_pb2.SubscribeRequest(ack=ack))
                    credit = group_pb2.SubscribeCredit(records=1)
                    asked.put(group_pb2.SubscribeRequest(credit=credit))
        except grpc.RpcError as err:
            # The member may have been expired, which a new subscription heals.
            if err.code() not in TRANSIENT | {grpc.StatusCode.FAILED_PRECONDITION}:
                raise
            print(f"the next broker is subscribed at: {err.details()}", file=sys.stderr)
            stop.wait(0.2)
        finally:
            asked.put(None)
        if stop.is_set():
            return


def requests(asked, stop):
    """Ends when `stop` is set; with that the broker commits, leaves the group and ends the stream."""
    while not stop.is_set() or not asked.empty():
        try:
            request = asked.get(timeout=0.1)
        except queue.Empty:
            continue
        if request is None:
            return
        yield request


def committed(cluster, group):
    request = group_pb2.FetchOffsetsRequest(group_id=group)
    response = cluster.call(
        lambda channel: group_pb2_grpc.GroupServiceStub(channel).FetchOffsets(request, timeout=5)
    )
    return {entry.partition: entry.committed.offset for entry in response.offsets}


def main():
    cluster = Cluster(os.environ.get("TIDELOG_BOOTSTRAP", "127.0.0.1:7071").split(","))
    topic = f"languages-python-{uuid.uuid4()}"
    create_topic(cluster, topic)

    acked, read, doubted, stop = {}, {}, set(), threading.Event()

    def handle(partition, offset, record):
        read[partition, offset] = (record.key, record.value)

    consumer = threading.Thread(target=consume, args=(cluster, topic, topic, stop, handle), daemon=True)
    consumer.start()
    for number in range(RECORDS):
        key, value = f"user-{number % 17}".encode(), f"event {number}".encode()
        if number == RECORDS // 2:
            value = value.ljust(LARGE_VALUE_BYTES)
        place = produce(cluster, topic, key, value, lambda: doubted.add(value))
        acked[place] = (key, value)
        time.sleep(PAUSE_S)

    deadline = time.monotonic() + WITHIN_S
    while not acked.keys() <= read.keys() and consumer.is_alive() and time.monotonic() < deadline:
        time.sleep(0.05)
    stop.set()
    consumer.join(WITHIN_S)

    # An attempt without an answer may have written: the record is then there once more.
    extra = read.keys() - acked.keys()
    assert all(read.get(place) == record for place, record in acked.items()), "not all was read"
    assert all(read[place][1] in doubted for place in extra), "more was read than was produced"
    done = committed(cluster, topic)
    assert all(done[partition] > offset for partition, offset in acked), f"not committed: {done}"
    print(f"python: {len(acked)} records acked and read, {len(extra)} duplicates, committed {done}")


if __name__ == "__main__":
    main()
