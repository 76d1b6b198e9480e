"""The requests that write and read records. Each function has the name of its API."""

from .peer import TIME_MS, batch

MISSING = "missing"
OTHER_ID = b"\7" * 16


def api_versions(scene):
    response = scene.compare("ok", ClientSoftwareName="wire", ClientSoftwareVersion="1")
    # The test compares the versions by themselves.
    response["ApiKeys"] = []


def sasl_handshake(scene):
    scene.once("plaintext", Mechanism="GSSAPI")


def sasl_authenticate(scene):
    scene.once("plaintext", AuthBytes=b"\0user\0password")


def metadata(scene):
    scene.compare("ok", Topics=[{"Name": scene.name}], AllowAutoTopicCreation=False)
    scene.compare("missing", Topics=[{"Name": MISSING}], AllowAutoTopicCreation=False)
    scene.compare("invalid", Topics=[{"Name": "a b"}], AllowAutoTopicCreation=False)


def describe_topic_partitions(scene):
    scene.compare("ok", Topics=[{"Name": scene.name}])
    scene.compare("missing", Topics=[{"Name": MISSING}])


def produce(scene):
    def send(case, records, name=scene.name, topic_id=scene.id, index=0):
        partitions = [{"Index": index, "Records": records}]
        data = [{"Name": name, "TopicId": topic_id, "PartitionData": partitions}]
        scene.compare(case, Acks=-1, TimeoutMs=30_000, TopicData=data)

    send("ok", batch())
    send("gzip", batch(codec=1))
    send("missing", batch(), MISSING, OTHER_ID)
    send("missing partition", batch(), index=9)
    send("corrupt", batch()[:-1] + b"\1")
    send("first", batch(7, 1, 0))
    send("duplicate", batch(7, 1, 0))
    send("gap", batch(7, 1, 5))
    send("old epoch", batch(7, 0, 2))
    send("unknown producer", batch(8, 0, 5))
    send("unknown producer again", batch(8, 0, 5))


def fetch(scene):
    def read(case, offset, name=scene.name, topic_id=scene.id, isolation=0):
        partitions = [{"FetchOffset": offset, "PartitionMaxBytes": 10_000}]
        topics = [{"Topic": name, "TopicId": topic_id, "Partitions": partitions}]
        scene.compare(case, Topics=topics, IsolationLevel=isolation)

    read("ok", 0)
    read("committed", 0, isolation=1)
    read("end", 2)
    read("beyond", 9)
    read("missing", 0, MISSING, OTHER_ID)


def list_offsets(scene):
    times = {"latest": -1, "earliest": -2, "time": TIME_MS + 1, "future": 2 * TIME_MS}
    for case, first_version, time in [("newest", 7, -3), ("local", 8, -4), ("tiered", 9, -5)]:
        times |= {case: time} if scene.version >= first_version else {}
    for case, time in [*times.items(), ("missing", -1)]:
        name = MISSING if case == MISSING else scene.name
        scene.compare(
            case, ReplicaId=-1, Topics=[{"Name": name, "Partitions": [{"Timestamp": time}]}]
        )


def offset_for_leader_epoch(scene):
    (topic,) = scene.prepare("Metadata", 9, Topics=[{"Name": scene.name}])["Topics"]
    epoch = topic["Partitions"][0]["LeaderEpoch"]
    for case, name, asked in [
        ("ok", scene.name, 0),
        ("future", scene.name, 9),
        (MISSING, MISSING, 0),
    ]:
        scene.compare(
            case, Topics=[{"Topic": name, "Partitions": [{"LeaderEpoch": epoch + asked}]}]
        )


def delete_records(scene):
    for case, name, offset in [
        ("ok", scene.name, 1),
        ("beyond", scene.name, 9),
        (MISSING, MISSING, 0),
    ]:
        topics = [{"Name": name, "Partitions": [{"Offset": offset}]}]
        scene.compare(case, Topics=topics, TimeoutMs=30_000)


def describe_producers(scene):
    scene.produce(batch(7, 1, 0))
    for case, name in [("ok", scene.name), (MISSING, MISSING)]:
        scene.compare(case, Topics=[{"Name": name, "PartitionIndexes": [0]}])


def init_producer_id(scene):
    scene.compare("idempotent", TransactionalId=None)
    scene.find_coordinator(1)
    scene.compare("ok", TransactionalId=scene.name, TransactionTimeoutMs=60_000)
    scene.compare("again", TransactionalId=scene.name, TransactionTimeoutMs=60_000)
    scene.compare("timeout", TransactionalId=scene.name, TransactionTimeoutMs=2**31 - 1)
    scene.compare("empty", TransactionalId="", TransactionTimeoutMs=60_000)


def init(scene):
    """Returns the fields that name the transactional producer."""
    scene.find_coordinator(1)
    found = scene.prepare(
        "InitProducerId", 4, TransactionalId=scene.name, TransactionTimeoutMs=60_000
    )
    fields = {name: found[name] for name in ("ProducerId", "ProducerEpoch")}
    return {"TransactionalId": scene.name, **fields}


def partitions(producer, topic):
    fields = {**producer, "Topics": [{"Name": topic, "Partitions": [0]}]}
    return {f"V3AndBelow{name}": value for name, value in fields.items()}


def begin(scene):
    producer = init(scene)
    scene.prepare("AddPartitionsToTxn", 3, **partitions(producer, scene.name))
    return producer


def add_partitions_to_txn(scene):
    producer = init(scene)
    scene.compare("missing", **partitions(producer, MISSING))
    scene.compare("other producer", **partitions({**producer, "ProducerId": 10**9}, scene.name))
    scene.compare("ok", **partitions(producer, scene.name))


def add_offsets_to_txn(scene):
    producer = init(scene)
    scene.compare("other producer", GroupId=scene.name, **{**producer, "ProducerId": 10**9})
    scene.compare("ok", GroupId=scene.name, **producer)


def txn_offset_commit(scene):
    producer = init(scene)
    scene.find_coordinator()
    scene.prepare("AddOffsetsToTxn", 3, GroupId=scene.name, **producer)
    for case, name in [("ok", scene.name), (MISSING, MISSING)]:
        topics = [{"Name": name, "Partitions": [{"CommittedOffset": 1}]}]
        scene.compare(case, GroupId=scene.name, Topics=topics, **producer)


def end_txn(scene):
    producer = begin(scene)
    scene.compare("other producer", Committed=True, **{**producer, "ProducerId": 10**9})
    scene.compare("ok", Committed=True, **producer)
    scene.compare("again", Committed=True, **producer)
    scene.compare("other result", Committed=False, **producer)


def describe_transactions(scene):
    begin(scene)
    scene.compare("ok", TransactionalIds=[scene.name])
    scene.compare("missing", TransactionalIds=[MISSING])


def list_transactions(scene):
    scene.compare("ok", ProducerIdFilters=[begin(scene)["ProducerId"]])
    scene.compare("unknown state", StateFilters=["Sleeping"])
