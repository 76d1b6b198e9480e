"""The requests of admin clients. Each function has the name of its API."""

MISSING = "missing"
TOPIC, BROKER = 2, 4
LITERAL, PREFIXED, ANY = 3, 4, 1
READ, ALLOW = 3, 3
TIMEOUT = {"TimeoutMs": 30_000}
CONFIGS = {"cleanup.policy": "delete,compact", "min.cleanable.dirty.ratio": "0.0001"}


def pairs(configs, **more):
    return [{"Name": name, "Value": value, **more} for name, value in configs.items()]


def create_topics(scene):
    def create(case, name=f"{scene.name}-new", partitions=2, replicas=1, configs=CONFIGS):
        topic = {"Name": name, "NumPartitions": partitions, "ReplicationFactor": replicas}
        (result,) = scene.compare(case, Topics=[{**topic, "Configs": pairs(configs)}])["Topics"]
        # test_configs.py compares the others.
        result["Configs"] = [it for it in result.get("Configs") or [] if it["Name"] in CONFIGS]

    create("invalid", "a b")
    create("no partitions", partitions=0)
    create("too few brokers", replicas=2)
    create("unknown config", configs={"colour": "red"})
    create("exists", scene.name)
    create("ok")


def delete_topics(scene):
    for case, name in [("ok", scene.name), ("missing", MISSING)]:
        scene.compare(case, Topics=[{"Name": name}], TopicNames=[name], **TIMEOUT)


def create_partitions(scene):
    for case, name, count in [
        ("ok", scene.name, 3),
        ("fewer", scene.name, 2),
        (MISSING, MISSING, 3),
    ]:
        scene.compare(case, Topics=[{"Name": name, "Count": count, "Assignments": None}], **TIMEOUT)


def resource(name, kind=TOPIC, **more):
    return {"Resources": [{"ResourceType": kind, "ResourceName": name, **more}]}


def describe_configs(scene):
    scene.prepare("AlterConfigs", 2, **resource(scene.name, Configs=pairs(CONFIGS)))
    request = resource(scene.name, ConfigurationKeys=[*CONFIGS, "delete.retention.ms"])
    scene.wait_for("DescribeConfigs", 4, lambda found: "delete,compact" in str(found), **request)
    scene.compare("ok", **request)
    scene.compare("synonyms", IncludeSynonyms=True, **request)
    scene.compare("broker", **resource("1", BROKER, ConfigurationKeys=["node.id"]))
    scene.compare("missing", **resource(MISSING))


def alter_configs(scene):
    scene.compare("ok", **resource(scene.name, Configs=pairs(CONFIGS)))
    scene.compare("invalid", **resource(scene.name, Configs=pairs({"retention.ms": "soon"})))
    scene.compare("unknown config", **resource(scene.name, Configs=pairs({"colour": "red"})))
    scene.compare("missing", **resource(MISSING, Configs=pairs(CONFIGS)))


def incremental_alter_configs(scene):
    alter_configs(scene)
    for case, configs in [("append", {"cleanup.policy": "delete"}), ("no list", {"flush.ms": "1"})]:
        scene.compare(case, **resource(scene.name, Configs=pairs(configs, ConfigOperation=2)))


def list_config_resources(scene):
    response = scene.compare("ok", ResourceTypes=[TOPIC])
    name = next(it for it in response if it.endswith("Resources"))
    response[name] = [it for it in response[name] if scene.name in it.values()]


def describe_log_dirs(scene):
    scene.compare("ok", Topics=[{"Topic": scene.name, "Partitions": [0]}])


def describe_cluster(scene):
    scene.compare("ok")


def describe_quorum(scene):
    for case, name in [("ok", "__cluster_metadata"), ("missing", MISSING)]:
        scene.compare(case, Topics=[{"TopicName": name, "Partitions": [{}]}])


def elect_leaders(scene):
    for case, name in [("ok", scene.name), ("missing", MISSING)]:
        scene.compare(case, TopicPartitions=[{"Topic": name, "Partitions": [0]}])


def alter_partition_reassignments(scene):
    cases = {"ok": [1], "unknown broker": [9], "cancel": None, "missing": [1]}
    for case, replicas in cases.items():
        name = MISSING if case == MISSING else scene.name
        scene.compare(case, Topics=[{"Name": name, "Partitions": [{"Replicas": replicas}]}])


def list_partition_reassignments(scene):
    scene.compare("ok", Topics=[{"Name": scene.name, "PartitionIndexes": [0]}])


def acl(scene, pattern=LITERAL, principal="User:reader"):
    target = {"ResourceType": TOPIC, "ResourceName": scene.name, "ResourcePatternType": pattern}
    return {
        **target,
        "Principal": principal,
        "Host": "*",
        "Operation": READ,
        "PermissionType": ALLOW,
    }


def acl_filter(scene):
    """Creates a literal and a prefixed ACL, and returns a filter. Version 0 sees only the first."""
    scene.prepare("CreateAcls", 2, Creations=[acl(scene), acl(scene, PREFIXED)])
    target = {
        "ResourceTypeFilter": TOPIC,
        "ResourceNameFilter": scene.name,
        "PatternTypeFilter": ANY,
    }
    anyone = {"PrincipalFilter": None, "HostFilter": None, "Operation": ANY, "PermissionType": ANY}
    request = {**target, **anyone}
    scene.wait_for("DescribeAcls", 2, lambda found: len(found["Resources"]) == 2, **request)
    return request


def create_acls(scene):
    scene.compare("ok", Creations=[acl(scene)])
    scene.compare("invalid", Creations=[acl(scene, principal="reader")])


def describe_acls(scene):
    scene.compare("ok", **acl_filter(scene))


def delete_acls(scene):
    scene.compare("ok", Filters=[acl_filter(scene)])


def quota(scene, key="producer_byte_rate", kind="user"):
    entity = [{"EntityType": kind, "EntityName": scene.name}]
    return {"Entries": [{"Entity": entity, "Ops": [{"Key": key, "Value": 1e6}]}]}


def alter_client_quotas(scene):
    scene.compare("ok", **quota(scene))
    scene.compare("unknown", **quota(scene, "colour"))
    scene.compare("client id", **quota(scene, kind="client-id"))


def describe_client_quotas(scene):
    scene.prepare("AlterClientQuotas", 1, **quota(scene))
    request = {"Components": [{"EntityType": "user", "Match": scene.name}]}
    scene.wait_for("DescribeClientQuotas", 1, lambda found: found["Entries"], **request)
    scene.compare("ok", **request)


def credential(scene, iterations=4096):
    secret = {"Iterations": iterations, "Salt": b"s" * 16, "SaltedPassword": b"p" * 32}
    return {"Upsertions": [{"Name": scene.name, "Mechanism": 1, **secret}]}


def alter_user_scram_credentials(scene):
    scene.compare("ok", **credential(scene))
    scene.compare("weak", **credential(scene, 1))
    scene.compare("missing", Deletions=[{"Name": MISSING, "Mechanism": 1}])


def describe_user_scram_credentials(scene):
    api, request = "DescribeUserScramCredentials", {"Users": [{"Name": scene.name}]}
    scene.prepare("AlterUserScramCredentials", 0, **credential(scene))
    scene.wait_for(api, 0, lambda found: found["Results"][0]["CredentialInfos"], **request)
    scene.compare("ok", **request)
    scene.compare("missing", Users=[{"Name": MISSING}])
