"""Sets Kafka's ACLs, and finds out what a cluster allows by sending it a request per operation.

The requests change no data: most only validate, or name a partition or member that does not exist.
kafka-python encodes them. Its clients cannot choose their own address, which ACLs depend on.
"""

import socket
from contextlib import contextmanager
from typing import NamedTuple

from harness.processes import TIMEOUT_S, wait_until
from kafka.admin import ACLOperation, ACLPermissionType, ACLResourcePatternType
from kafka.protocol import admin, consumer, metadata, producer, sasl
from kafka.protocol.api_header import ResponseClassRegistry

# Kafka's codes. kafka-python lacks the last one.
RESOURCES = {"topic": 2, "group": 3, "cluster": 4, "transactional_id": 5, "token": 6, "user": 7}
AUTHORIZATION_FAILED = {29, 30, 31, 53}
CLUSTER = "kafka-cluster"
ABSENT = 99
ANY_ACL = {
    "resource_type_filter": 1,
    "resource_name_filter": None,
    "pattern_type_filter": 1,
    "principal_filter": None,
    "host_filter": None,
    "operation": 1,
    "permission_type": 1,
}


class Rule(NamedTuple):
    principal: str
    operation: str
    resource: str
    name: str
    pattern: str = "literal"
    permission: str = "allow"
    host: str = "*"

    def encode(self):
        """The fields of `CreateAcls`, in order. A filter of `DeleteAcls` has the same ones."""
        return (
            RESOURCES[self.resource],
            self.name,
            ACLResourcePatternType[self.pattern.upper()],
            self.principal,
            self.host,
            ACLOperation[self.operation.upper()],
            ACLPermissionType[self.permission.upper()],
        )


def set_acls(kafka, rules):
    """Adds and deletes ACLs until the broker has exactly `rules`."""
    wanted = {rule.encode() for rule in rules}
    with _connect(kafka, kafka.admin) as call:
        present = _acls(call)
        for request in (
            admin.CreateAclsRequest[1](creations=list(wanted - present)),
            admin.DeleteAclsRequest[1](filters=list(present - wanted)),
        ):
            response = call(request).to_dict()
            assert _error_codes(response) <= {0}, response
        wait_until(lambda: _acls(call) == wanted, "the broker to apply the ACLs")


def decisions(cluster, login, names, host="127.0.0.1"):
    """Whether `login` is allowed each (operation, resource, name), from the loopback `host`."""
    with _connect(cluster, login, host) as call:
        return {
            (operation, resource, name): AUTHORIZATION_FAILED.isdisjoint(
                _error_codes(call(request).to_dict())
            )
            for resource, requests in _PROBES.items()
            for name in ([CLUSTER] if resource == "cluster" else names)
            for operation, request in requests(name).items()
        }


def _topic_requests(name):
    dry_run = {"validate_only": True, "timeout_ms": 10_000}
    return {
        "describe": metadata.MetadataRequest[4](topics=[(name,)], allow_auto_topic_creation=False),
        "read": consumer.FetchRequest[4](topics=[(name, [(ABSENT, 0, 1)])]),
        "write": producer.ProduceRequest[3](acks=1, topic_data=[(name, [(ABSENT, b"")])]),
        "delete": admin.DeleteRecordsRequest[1](topics=[(name, [(ABSENT, 0)])]),
        "create": admin.CreateTopicsRequest[4](topics=[(name, 1, 1, [], [])], **dry_run),
        "alter": admin.CreatePartitionsRequest[1](topics=[(name, 2, None)], **dry_run),
        **_config_requests(2, name),
    }


def _group_requests(name):
    return {
        "describe": metadata.FindCoordinatorRequest[1](key=name, key_type=0),
        "read": consumer.HeartbeatRequest[1](group_id=name, member_id="absent"),
        # This request would delete a group that exists, so the tests name none.
        "delete": admin.DeleteGroupsRequest[1](groups_names=[name]),
        **_config_requests(32, name),
    }


def _transaction_requests(name):
    return {
        "describe": admin.DescribeTransactionsRequest[0](transactional_ids=[name]),
        "write": producer.EndTxnRequest[1](transactional_id=name, producer_id=ABSENT),
    }


def _cluster_requests(_):
    absent = Rule("User:absent", "read", "topic", "absent")
    return {
        "describe": admin.DescribeAclsRequest[1](**ANY_ACL),
        "alter": admin.DeleteAclsRequest[1](filters=[absent.encode()]),
        "idempotent_write": producer.InitProducerIdRequest[1](transactional_id=None),
        **_config_requests(4, ""),
    }


def _config_requests(kind, name):
    return {
        "describe_configs": admin.DescribeConfigsRequest[1](resources=[(kind, name, ["absent"])]),
        "alter_configs": admin.IncrementalAlterConfigsRequest[0](
            resources=[(kind, name, [])], validate_only=True
        ),
    }


_PROBES = {
    "topic": _topic_requests,
    "group": _group_requests,
    "transactional_id": _transaction_requests,
    "cluster": _cluster_requests,
}


def _acls(call):
    return {
        (on.resource_type, on.resource_name, on.pattern_type, *acl.to_dict().values())
        for on in call(admin.DescribeAclsRequest[1](**ANY_ACL)).resources
        for acl in on.acls
    }


def _error_codes(value):
    if isinstance(value, dict):
        return {value.get("error_code", 0)} | _error_codes(list(value.values()))
    return set().union(*map(_error_codes, value)) if isinstance(value, list) else set()


@contextmanager
def _connect(cluster, login, host="127.0.0.1"):
    """Logs in with PLAIN, and yields a function that returns the response to a request."""
    server, port = cluster.addresses[1].split(":")
    plain = socket.create_connection((server, int(port)), TIMEOUT_S, (host, 0))
    with (
        login.tls.context().wrap_socket(plain, server_hostname=server) as connection,
        connection.makefile("rb") as responses,
    ):

        def call(request):
            request.with_header()
            connection.sendall(request.encode(header=True, framed=True))
            frame = responses.read(int.from_bytes(responses.read(4)))
            assert frame, f"the broker closed the connection after {request}"
            response = ResponseClassRegistry.get_response_class(request.header)
            return response.decode(frame, header=True)

        call(sasl.SaslHandshakeRequest[1](mechanism="PLAIN"))
        credentials = f"\0{login.user}\0{login.secret}".encode()
        assert call(sasl.SaslAuthenticateRequest[1](auth_bytes=credentials)).error_code == 0
        yield call
