"""The requests of consumer groups and share groups. Each function has the name of its API."""

from harness.processes import wait_until

MISSING = "missing"
MEMBER_ID_REQUIRED = 79
MEMBER = "bWVtYmVyLW9mLWEtZ3JvdQ"
GROUP = 32


def find_coordinator(scene):
    for case, key in [("ok", scene.name), ("empty", "")]:
        scene.compare(case, Key=key, CoordinatorKeys=[key])
    if scene.version >= 1:
        scene.compare("transaction", Key=scene.name, CoordinatorKeys=[scene.name], KeyType=1)


def commit_request(group, topic, metadata="note"):
    partitions = [{"CommittedOffset": 1, "CommittedMetadata": metadata}]
    return {"GroupId": group, "Topics": [{"Name": topic, "Partitions": partitions}]}


def commit(scene):
    scene.find_coordinator()
    scene.prepare("OffsetCommit", 8, **commit_request(scene.name, scene.name))


def offset_commit(scene):
    scene.find_coordinator()
    scene.compare("ok", **commit_request(scene.name, scene.name))
    scene.compare("empty", **commit_request("", scene.name))
    scene.compare("missing", **commit_request(scene.name, MISSING))
    scene.compare("large", **commit_request(scene.name, scene.name, "x" * 5000))
    stranger = {"MemberId": MEMBER, "GenerationIdOrMemberEpoch": 5}
    scene.compare("stranger", **commit_request(scene.name, scene.name), **stranger)


def offset_fetch(scene):
    commit(scene)
    scene.prepare("OffsetCommit", 8, **commit_request("", scene.name))
    own = [{"Name": scene.name, "PartitionIndexes": [0, 1]}]
    cases = [("ok", scene.name, own), ("empty", "", own), ("missing", MISSING, own)]
    for case, group, topics in cases + [("all", scene.name, None)] * (scene.version >= 2):
        request = {"GroupId": group, "Topics": topics}
        scene.compare(case, Groups=[request], **request)


def offset_delete(scene):
    commit(scene)
    for case, group in [("ok", scene.name), ("missing", MISSING), ("empty", "")]:
        scene.compare(case, GroupId=group, Topics=[{"Name": scene.name, "Partitions": [{}]}])


def join_request(scene):
    scene.find_coordinator()
    protocols = [{"Name": "range", "Metadata": b"subscription"}]
    timeouts = {"SessionTimeoutMs": 60_000, "RebalanceTimeoutMs": 60_000}
    return {"GroupId": scene.name, "ProtocolType": "test", "Protocols": protocols, **timeouts}


def join(scene):
    """Returns the fields that name the only member of a new group."""
    joined = scene.prepare("JoinGroup", 3, **join_request(scene))
    return {"GroupId": scene.name, **{it: joined[it] for it in ("GenerationId", "MemberId")}}


def sync_request(member):
    return {**member, "Assignments": [{"MemberId": member["MemberId"], "Assignment": b"all"}]}


def settle(scene):
    member = join(scene)
    scene.prepare("SyncGroup", 3, **sync_request(member))
    return member


def join_group(scene):
    request = join_request(scene)
    first = scene.compare("first", **request)
    if first["ErrorCode"] == MEMBER_ID_REQUIRED:
        scene.compare("ok", MemberId=first["MemberId"], **request)
    scene.compare("stranger", MemberId=MEMBER, **request)
    scene.compare("empty", **{**request, "GroupId": ""})
    scene.compare("other protocol", **{**request, "ProtocolType": "other"})
    scene.compare("timeout", **{**request, "SessionTimeoutMs": 1})


def sync_group(scene):
    member = join(scene)
    protocol = {"ProtocolType": "test", "ProtocolName": "range"}
    scene.compare("old generation", **sync_request({**member, "GenerationId": 9}), **protocol)
    scene.compare("stranger", **sync_request({**member, "MemberId": MEMBER}), **protocol)
    scene.compare("ok", **sync_request(member), **protocol)


def heartbeat(scene):
    member = settle(scene)
    scene.compare("ok", **member)
    scene.compare("old generation", **{**member, "GenerationId": 9})
    scene.compare("stranger", **{**member, "MemberId": MEMBER})
    scene.compare("missing", **{**member, "GroupId": MISSING})


def leave_group(scene):
    for case, member in [("stranger", MEMBER), ("ok", settle(scene)["MemberId"])]:
        scene.compare(case, GroupId=scene.name, MemberId=member, Members=[{"MemberId": member}])


def describe_groups(scene):
    settle(scene)
    scene.compare("ok", Groups=[scene.name])
    scene.compare("missing", Groups=[MISSING])


def list_groups(scene):
    settle(scene)
    response = scene.compare("ok")
    response["Groups"] = [it for it in response["Groups"] if it["GroupId"] == scene.name]


def delete_groups(scene):
    member = settle(scene)
    scene.compare("running", GroupsNames=[scene.name])
    scene.prepare("LeaveGroup", 2, GroupId=scene.name, MemberId=member["MemberId"])
    scene.compare("ok", GroupsNames=[scene.name])
    scene.compare("missing", GroupsNames=[MISSING])


def subscription(scene):
    scene.find_coordinator()
    return {"GroupId": scene.name, "MemberId": MEMBER, "SubscribedTopicNames": [scene.name]}


def consumer_request(scene):
    return {**subscription(scene), "RebalanceTimeoutMs": 60_000, "TopicPartitions": []}


def consumer_group_heartbeat(scene):
    request = consumer_request(scene)
    scene.compare("assignor", ServerAssignor="unheard-of", **request)
    scene.compare("ok", **request)
    scene.compare("stranger", GroupId=scene.name, MemberId="other", MemberEpoch=5)
    scene.compare("future epoch", GroupId=scene.name, MemberId=MEMBER, MemberEpoch=50)
    scene.compare("empty", **{**request, "GroupId": ""})


def wait_for_assignment(scene, api, version, request):
    """Sends heartbeats until the member has its partition."""
    last = {"MemberEpoch": 0}

    def is_assigned():
        last.update(scene.prepare(api, version, **request, MemberEpoch=last["MemberEpoch"]))
        return last["Assignment"] and last["Assignment"]["TopicPartitions"]

    wait_until(is_assigned, "an assignment")


def consumer_group_describe(scene):
    wait_for_assignment(scene, "ConsumerGroupHeartbeat", 0, consumer_request(scene))
    scene.compare("ok", GroupIds=[scene.name])
    scene.compare("missing", GroupIds=[MISSING])


def share(scene):
    """Joins a share group that starts at the first record."""
    earliest = [{"Name": "share.auto.offset.reset", "Value": "earliest"}]
    group = {"ResourceType": GROUP, "ResourceName": scene.name, "Configs": earliest}
    scene.prepare("IncrementalAlterConfigs", 1, Resources=[group])
    wait_for_assignment(scene, "ShareGroupHeartbeat", 1, subscription(scene))


def share_group_heartbeat(scene):
    scene.compare("ok", **subscription(scene))
    scene.compare("stranger", GroupId=scene.name, MemberId="other", MemberEpoch=5)
    scene.compare("leave", GroupId=scene.name, MemberId=MEMBER, MemberEpoch=-1)


def share_group_describe(scene):
    share(scene)
    scene.compare("ok", GroupIds=[scene.name])
    scene.compare("missing", GroupIds=[MISSING])


def share_request(scene, epoch, **partition):
    topics = [{"TopicId": scene.id, "Partitions": [partition]}]
    return {"GroupId": scene.name, "MemberId": MEMBER, "ShareSessionEpoch": epoch, "Topics": topics}


FETCH = {"MaxWaitMs": 20_000, "MinBytes": 1, "MaxRecords": 10, "BatchSize": 10}


def share_fetch(scene):
    share(scene)
    scene.compare("no session", **share_request(scene, 5), **FETCH)
    scene.compare("ok", **share_request(scene, 0), **FETCH)


def share_acknowledge(scene):
    share(scene)
    scene.prepare("ShareFetch", 1, **share_request(scene, 0), **FETCH)
    accepted = [{"FirstOffset": 0, "LastOffset": 1, "AcknowledgeTypes": [1]}]
    scene.compare("ok", **share_request(scene, 1, AcknowledgementBatches=accepted))
    scene.compare("future epoch", **share_request(scene, 9, AcknowledgementBatches=accepted))


def start_request(scene, topic):
    scene.find_coordinator()
    return {
        "GroupId": scene.name,
        "Topics": [{"TopicName": topic, "Partitions": [{"StartOffset": 1}]}],
    }


def alter_share_group_offsets(scene):
    scene.compare("ok", **start_request(scene, scene.name))
    scene.compare("missing", **start_request(scene, MISSING))


def describe_share_group_offsets(scene):
    scene.prepare("AlterShareGroupOffsets", 0, **start_request(scene, scene.name))
    for case, topic in [("ok", scene.name), ("missing", MISSING)]:
        topics = [{"TopicName": topic, "Partitions": [0]}]
        scene.compare(case, Groups=[{"GroupId": scene.name, "Topics": topics}])


def delete_share_group_offsets(scene):
    scene.prepare("AlterShareGroupOffsets", 0, **start_request(scene, scene.name))
    scene.compare("ok", GroupId=scene.name, Topics=[{"TopicName": scene.name}])
    scene.compare("missing", GroupId=MISSING, Topics=[{"TopicName": scene.name}])
