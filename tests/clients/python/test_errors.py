"""Calls the main error path of every public RPC with grpcio.

grpcio shares no code with the broker's gRPC stack, so it catches protocol violations that our Rust
client tolerates. The RPCs and their messages come from the broker's reflection service.

tests/e2e/languages.rs runs this file against a single broker with a small `limits.calls`.
"""

import contextlib
import os
import time
import unittest
from dataclasses import dataclass

import grpc
from google.protobuf import descriptor_pool, json_format, message_factory
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import (
    ProtoReflectionDescriptorDatabase,
)
from grpc_status import rpc_status

TIMEOUT_S = 60
Code = grpc.StatusCode


@dataclass(frozen=True)
class Case:
    """A request and its error. With status OK, the error is the result of the first item."""

    request: dict
    status: grpc.StatusCode
    error: str


UNKNOWN_TOPIC = "UNKNOWN_TOPIC_OR_PARTITION"
TOPIC = {"topic": "missing"}
EARLIEST = {"bound": "OFFSET_BOUND_EARLIEST"}
NO_GROUP_ID = Case({}, Code.INVALID_ARGUMENT, "INVALID_GROUP_ID")
UNKNOWN_GROUP = Case({"group_id": "missing"}, Code.NOT_FOUND, "GROUP_ID_NOT_FOUND")
UNKNOWN_TRANSACTIONAL_ID = Case(
    {"transactional_id": "missing"}, Code.NOT_FOUND, "TRANSACTIONAL_ID_NOT_FOUND"
)
NO_STORE = Case({}, Code.FAILED_PRECONDITION, "REMOTE_STORAGE_FAILED")
UNKNOWN_MIRROR = Case({"name": "missing"}, Code.NOT_FOUND, "RESOURCE_NOT_FOUND")
UNKNOWN_QUEUE = Case({"queue": {"name": "missing"}}, Code.NOT_FOUND, "RESOURCE_NOT_FOUND")
UNKNOWN_SUBJECT = Case({"subject": "missing"}, Code.NOT_FOUND, "RESOURCE_NOT_FOUND")
# Every value of the request's fields is valid.
ANY_REQUEST = object()
# The request has no fields, so only the tests that cover all RPCs can make it fail.
EMPTY_REQUEST = None


def invalid(request):
    return Case(request, Code.INVALID_ARGUMENT, "INVALID_REQUEST")


def disabled(request):
    """A change to the security tables, which a broker without authorization refuses."""
    return Case(request, Code.FAILED_PRECONDITION, "SECURITY_DISABLED")


def unknown_topic(request, status=Code.NOT_FOUND):
    return Case(request, status, UNKNOWN_TOPIC)


CASES = {
    "AdminService.AlterClusterSettings": Case(
        {"settings": [{"name": "nonsense", "value": "1"}]}, Code.INVALID_ARGUMENT, "INVALID_CONFIG"
    ),
    "AdminService.AlterConfigs": unknown_topic({"topics": [TOPIC]}, Code.OK),
    "AdminService.CanStop": invalid({"broker_id": 9}),
    "AdminService.CancelRebalance": invalid({"timeout_ms": 2**31}),
    "AdminService.ClusterHealth": EMPTY_REQUEST,
    "AdminService.CreatePartitions": unknown_topic(
        {"topics": [{**TOPIC, "partitions": 2}]}, Code.OK
    ),
    "AdminService.CreateTopics": Case(
        {"topics": [{"name": "a b"}]}, Code.OK, "INVALID_TOPIC_EXCEPTION"
    ),
    "AdminService.DeleteTopics": unknown_topic({"topics": ["missing"]}, Code.OK),
    "AdminService.DescribeBalancer": EMPTY_REQUEST,
    "AdminService.DescribeClusterSettings": EMPTY_REQUEST,
    "AdminService.DescribeConfiguration": EMPTY_REQUEST,
    "AdminService.DescribePartitionRaft": unknown_topic({"partitions": [TOPIC]}, Code.OK),
    "AdminService.DescribeReplicas": EMPTY_REQUEST,
    "AdminService.DrainBroker": invalid({"broker_id": 9}),
    "AdminService.FinalizeUpgrade": Case(
        {"level": 999}, Code.FAILED_PRECONDITION, "FEATURE_UPDATE_FAILED"
    ),
    "AdminService.MovePartitions": unknown_topic({"items": [{**TOPIC, "replicas": [1]}]}),
    "AdminService.RebalancePartitions": invalid({"timeout_ms": 2**31}),
    "AdminService.RemoveBroker": invalid({"broker_id": 9}),
    "AdminService.ScrubPartition": unknown_topic({"partition": TOPIC}),
    "AdminService.SetLogLevel": invalid({"filter": "x" * 2000}),
    "AdminService.TransferLeader": unknown_topic({"items": [TOPIC]}, Code.OK),
    "AdminService.TrimPartitions": unknown_topic({"items": [TOPIC]}, Code.OK),
    "AdminService.UnsafeRecover": invalid({"broker_id": 9, "validate_only": True}),
    "BrokerAdminService.ReplaceBroker": invalid({"broker_id": 9}),
    "BrokerAdminService.StopWaiting": invalid({"broker_id": 9}),
    "CauseService.TraceEvent": Case({"id": "missing"}, Code.NOT_FOUND, "RESOURCE_NOT_FOUND"),
    "GroupService.CommitOffsets": NO_GROUP_ID,
    "GroupService.DeleteGroup": UNKNOWN_GROUP,
    "GroupService.DeleteOffsets": UNKNOWN_GROUP,
    "GroupService.DescribeGroup": UNKNOWN_GROUP,
    "GroupService.FetchOffsets": NO_GROUP_ID,
    "GroupService.Heartbeat": Case(
        {"group_id": "missing", "member_id": "expired"},
        Code.FAILED_PRECONDITION,
        "UNKNOWN_MEMBER_ID",
    ),
    "GroupService.LeaveGroup": NO_GROUP_ID,
    "GroupService.ListGroups": EMPTY_REQUEST,
    "GroupService.SeekGroup": NO_GROUP_ID,
    "GroupService.Subscribe": invalid({"open": {"group_id": "no-subscription"}}),
    "KeyService.Append": unknown_topic({**TOPIC, "records": [{"record": {"key": "YQ=="}}]}),
    "KeyService.Get": unknown_topic(TOPIC),
    "KeyService.History": unknown_topic(TOPIC),
    "KeyService.Scan": unknown_topic(TOPIC),
    "KeyService.WaitForGroup": invalid({"group": "views", "token": "nonsense"}),
    "KeyService.Watch": unknown_topic(TOPIC),
    "LogService.Fetch": unknown_topic({"open": {**TOPIC, "start": EARLIEST}}),
    "LogService.FetchRecords": unknown_topic({**TOPIC, "start": EARLIEST}),
    "LogService.InitProducer": invalid({"held": {"producer_id": -5}}),
    "LogService.ListOffsets": unknown_topic({"items": [{**TOPIC, "spec": EARLIEST}]}, Code.OK),
    "LogService.Produce": unknown_topic(TOPIC, Code.OK),
    "LogService.ProduceRecords": unknown_topic({**TOPIC, "records": [{}]}),
    "MetadataService.DescribeCluster": EMPTY_REQUEST,
    "MetadataService.DescribeTopics": unknown_topic({"topics": ["missing"]}, Code.OK),
    "MetadataService.ListTopics": invalid({"max_topics": 2**31}),
    "MirrorService.ChangeMirror": invalid({"name": "no-action"}),
    "MirrorService.CreateMirror": invalid({"name": "../outside"}),
    "MirrorService.DescribeMirrors": UNKNOWN_MIRROR,
    "MirrorService.ExportToMirror": Case(
        {"copied_by": "missing"}, Code.NOT_FOUND, "RESOURCE_NOT_FOUND"
    ),
    "MirrorService.PromoteMirror": UNKNOWN_MIRROR,
    "MirrorService.RejoinMirror": invalid({}),
    "MirrorService.SetTopicMode": unknown_topic({"topics": ["missing"]}),
    "MirrorService.VerifyMirror": UNKNOWN_MIRROR,
    "QueueBackupService.ExportQueue": UNKNOWN_QUEUE,
    "QueueBackupService.ImportQueue": invalid({}),
    "TopologyService.ListQueueDefinitions": invalid({"after": {"name": "x" * 256}}),
    "TopologyService.ConfigureQueue": UNKNOWN_QUEUE,
    "TopologyService.ListExchanges": invalid({"after": {"name": "x" * 256}}),
    "TopologyService.CreateExchange": invalid({}),
    "TopologyService.DeleteExchange": invalid({}),
    "TopologyService.ChangeBinding": invalid({}),
    "RouteService.ListRoutes": invalid({"after": {}}),
    "RouteService.SetRouteUser": invalid({}),
    "PreviewService.PreviewChanges": unknown_topic({"topics": [{"topic": "missing"}]}),
    "ConnectionService.ListConnections": invalid({"search": "x" * 2000}),
    "ConnectionService.CloseConnection": invalid({}),
    "RemoteService.DescribeRemote": unknown_topic({"topics": ["missing"]}),
    "RemoteService.CheckRemote": NO_STORE,
    "RemoteService.FlushRemote": NO_STORE,
    "RemoteService.RestoreCluster": NO_STORE,
    "RemoteService.RestoreTopic": NO_STORE,
    "BackupService.FlushBackup": NO_STORE,
    "BackupService.CheckBackup": NO_STORE,
    "BackupService.ClaimStore": NO_STORE,
    "QueueService.CreateQueue": Case(
        {"name": "a b"}, Code.INVALID_ARGUMENT, "INVALID_TOPIC_EXCEPTION"
    ),
    "QueueService.DeleteQueue": UNKNOWN_QUEUE,
    "QueueService.DescribeQueue": UNKNOWN_QUEUE,
    "QueueService.ListQueues": invalid({"after": {"name": "a" * 256}}),
    "QueueService.PurgeQueue": UNKNOWN_QUEUE,
    "QueueService.Receive": UNKNOWN_QUEUE,
    "QueueService.RedriveQueue": UNKNOWN_QUEUE,
    "QueueService.SeekQueue": UNKNOWN_QUEUE,
    "QueueService.Send": UNKNOWN_QUEUE,
    "QueueService.Settle": UNKNOWN_QUEUE,
    "QueueService.Work": invalid({}),
    "SchemaService.ConfigureSubject": invalid({"compatibility": "nonsense"}),
    "SchemaService.DeleteSubject": UNKNOWN_SUBJECT,
    "SchemaService.GetSchema": UNKNOWN_SUBJECT,
    "SchemaService.ListSubjects": ANY_REQUEST,
    "SchemaService.RegisterSchema": Case(
        {"subject": "orders", "schema": {"text": "{"}}, Code.INVALID_ARGUMENT, "INVALID_SCHEMA"
    ),
    "SecurityService.CheckAcl": invalid({"principal": "User:alice"}),
    "SecurityService.CreateAcls": disabled({"acls": [{"principal": "User:alice"}]}),
    "SecurityService.CreateToken": disabled({"user": "missing"}),
    "SecurityService.CreateUser": disabled({"name": ""}),
    "SecurityService.DeleteAcls": disabled({"filters": [{"operation": 99}]}),
    "SecurityService.DeleteToken": disabled({"id": "0123456789abcdef"}),
    "SecurityService.DeleteUser": disabled({"name": "missing"}),
    "SecurityService.DescribeSecurity": EMPTY_REQUEST,
    "SecurityService.ListAcls": invalid({"filter": {"operation": 99}}),
    "SecurityService.ListQuotas": EMPTY_REQUEST,
    "SecurityService.ListTokens": Case({"user": "missing"}, Code.NOT_FOUND, "RESOURCE_NOT_FOUND"),
    "SecurityService.ListUsers": EMPTY_REQUEST,
    "SecurityService.SetPassword": disabled({"name": "missing", "password": "a long password"}),
    "SecurityService.SetQuotas": disabled({"quotas": [{"key": "nonsense", "value": 1}]}),
    "SecurityService.WhoAmI": EMPTY_REQUEST,
    "TransactionService.AbortOrphanedTransaction": unknown_topic(TOPIC),
    "TransactionService.AbortTransaction": UNKNOWN_TRANSACTIONAL_ID,
    "TransactionService.CommitTransactionOffsets": invalid({}),
    "TransactionService.DescribeTransaction": UNKNOWN_TRANSACTIONAL_ID,
    "TransactionService.EndTransaction": Case(
        {"transactional_id": "missing", "producer": {"producer_id": 7}},
        Code.FAILED_PRECONDITION,
        "INVALID_PRODUCER_ID_MAPPING",
    ),
    "TransactionService.InitTransactions": Case(
        {"transactional_id": "patient", "timeout_ms": 7_200_000},
        Code.INVALID_ARGUMENT,
        "INVALID_TRANSACTION_TIMEOUT",
    ),
    "TransactionService.ListOpenTransactions": unknown_topic(TOPIC),
    "TransactionService.ListTransactions": invalid({"after": "a" * 40_000}),
    "TopicAdminService.AlterTopicDefaults": Case(
        {"configs": [{"name": "nonsense", "value": "1"}]}, Code.INVALID_ARGUMENT, "INVALID_CONFIG"
    ),
    "TopicAdminService.DescribeTopicDefaults": EMPTY_REQUEST,
    "TopicAdminService.SetReplicationFactor": unknown_topic({**TOPIC, "replication_factor": 1}),
}


class ErrorTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.channel = grpc.insecure_channel(os.environ["TIDELOG_BOOTSTRAP"])
        cls.addClassCleanup(cls.channel.close)
        reflection = ProtoReflectionDescriptorDatabase(cls.channel)
        pool = descriptor_pool.DescriptorPool(reflection)
        services = [name for name in reflection.get_services() if name.startswith("tidelog.")]
        cls.methods = {
            method.full_name.removeprefix("tidelog.v1."): method
            for service in services
            for method in pool.FindServiceByName(service).methods
        }
        cls.Error = message_factory.GetMessageClass(pool.FindMessageTypeByName("tidelog.v1.Error"))

    def call(self, name, request):
        """Sends one request, given as a dict or as raw bytes, and returns the first response."""
        method = self.methods[name]
        if isinstance(request, dict):
            message = message_factory.GetMessageClass(method.input_type)()
            request = json_format.ParseDict(request, message).SerializeToString()
        path = f"/{method.containing_service.full_name}/{method.name}"
        parse = message_factory.GetMessageClass(method.output_type).FromString
        if method.server_streaming:
            stream = self.channel.stream_stream(path, response_deserializer=parse)
            # Read to the end, so that an error status is raised.
            first, *_ = stream(iter([request]), timeout=TIMEOUT_S)
            return first
        unary = self.channel.unary_unary(path, response_deserializer=parse)
        return unary(request, timeout=TIMEOUT_S)

    def failure(self, name, request, status):
        with self.assertRaises(grpc.RpcError) as raised:
            self.call(name, request)
        self.assertEqual(raised.exception.code(), status, raised.exception.details())
        return raised.exception

    def error(self, name, request, status):
        """Returns the tidelog.v1.Error of a call that must end with `status`."""
        if status == Code.OK:
            response = self.call(name, request)
            return (response.results[0] if hasattr(response, "results") else response).error
        (detail,) = rpc_status.from_call(self.failure(name, request, status)).details
        error = self.Error()
        self.assertTrue(detail.Unpack(error), detail.type_url)
        return error

    @contextlib.contextmanager
    def saturated_broker(self):
        """Opens health watches until they use up `limits.calls`."""
        health, watches = health_pb2_grpc.HealthStub(self.channel), []
        try:
            with self.assertRaises(grpc.RpcError):
                for _ in range(100):
                    watches.append(health.Watch(health_pb2.HealthCheckRequest(), timeout=TIMEOUT_S))
                    next(watches[-1])
            yield
        finally:
            for watch in watches:
                watch.cancel()
            self.wait_until_serving()

    def wait_until_serving(self):
        health, deadline = health_pb2_grpc.HealthStub(self.channel), time.monotonic() + TIMEOUT_S
        while time.monotonic() < deadline:
            with contextlib.suppress(grpc.RpcError):
                health.Check(health_pb2.HealthCheckRequest(), timeout=TIMEOUT_S)
                return
            time.sleep(0.01)
        self.fail("the broker still rejects calls")

    def test_every_rpc_has_a_case(self):
        self.assertCountEqual(CASES, self.methods)
        for name, case in CASES.items():
            if case is EMPTY_REQUEST:
                self.assertFalse(self.methods[name].input_type.fields, f"{name} needs a case")

    def test_main_error_of_every_rpc(self):
        for name, case in CASES.items():
            if case in (EMPTY_REQUEST, ANY_REQUEST):
                continue
            with self.subTest(name):
                error = self.error(name, case.request, case.status)
                self.assertEqual(error.name, case.error, error.message)
                self.assertTrue(error.code and error.message, error)
                self.assertFalse(error.retriable or error.maybe_written, error)

    def test_every_rpc_reports_a_malformed_request(self):
        for name in self.methods:
            with self.subTest(name):
                failure = self.failure(name, b"\xff", Code.INTERNAL)
                self.assertIn("failed to decode", failure.details())

    def test_every_rpc_reports_overload_as_retriable(self):
        with self.saturated_broker():
            self.assertTrue(self.call("AdminService.ClusterHealth", {}))
            self.call("GroupService.ListGroups", {})
            self.call("QueueService.ListQueues", {})
            of_applications = (
                "CauseService.",
                "KeyService.",
                "QueueBackupService.",
                ".Produce",
                "LogService.Fetch",
                ".Init",
                ".Commit",
                ".EndTransaction",
                ".Heartbeat",
                ".Subscribe",
                ".Send",
                ".Receive",
                ".Settle",
                ".Work",
                ".RegisterSchema",
                ".ExportToMirror",
            )
            for name in self.methods:
                if not any(part in name for part in of_applications):
                    continue
                with self.subTest(name):
                    error = self.error(name, {}, Code.RESOURCE_EXHAUSTED)
                    self.assertEqual(error.name, "RESOURCE_EXHAUSTED")
                    self.assertTrue(error.retriable and error.retry_after_ms, error)
                    self.assertFalse(error.maybe_written)

    def test_an_error_about_a_huge_name_fits_the_trailers(self):
        name = "\N{EURO SIGN}" * 50_000
        for rpc, request in [
            ("GroupService.DescribeGroup", {"group_id": name}),
            ("LogService.FetchRecords", {"topic": name, "start": EARLIEST}),
            ("AdminService.MovePartitions", {"items": [{"topic": name, "replicas": [1]}]}),
        ]:
            with self.subTest(rpc), self.assertRaises(grpc.RpcError) as raised:
                self.call(rpc, request)
            self.assertIsNotNone(rpc_status.from_call(raised.exception), rpc)

    def test_an_oversized_request_is_out_of_range(self):
        for name in ["LogService.ProduceRecords", "LogService.Produce"]:
            with self.subTest(name):
                self.failure(name, bytes((17 << 20) + 1), Code.OUT_OF_RANGE)

    def test_an_unknown_method_is_unimplemented(self):
        for path in ["/tidelog.v1.LogService/Missing", "/tidelog.v1.RaftService/Introduce"]:
            with self.assertRaises(grpc.RpcError) as raised:
                self.channel.unary_unary(path)(b"", timeout=TIMEOUT_S)
            self.assertEqual(raised.exception.code(), Code.UNIMPLEMENTED, path)

    def test_health_of_an_unknown_service(self):
        health = health_pb2_grpc.HealthStub(self.channel)
        request = health_pb2.HealthCheckRequest(service="missing")
        with self.assertRaises(grpc.RpcError) as raised:
            health.Check(request, timeout=TIMEOUT_S)
        self.assertEqual(raised.exception.code(), Code.NOT_FOUND)
        watch = health.Watch(request, timeout=TIMEOUT_S)
        self.assertEqual(next(watch).status, health_pb2.HealthCheckResponse.SERVICE_UNKNOWN)
        watch.cancel()


if __name__ == "__main__":
    unittest.main()
