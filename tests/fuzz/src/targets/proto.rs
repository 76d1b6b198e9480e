//! Protobuf messages, gRPC framing, and error details in statuses.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, stream};
use http_body::Frame;
use http_body_util::StreamBody;
use prost::Message;
use tidelog_proto::framing::{Caller, Incoming};
use tidelog_proto::v1;
use tidelog_types::ErrorCode;
use tonic::body::Body;
use tonic::{Code, Status};

use super::verdict;
use crate::engine::Target;

/// Decodes one message type and checks that it survives a round trip.
type Decode = fn(&[u8]) -> String;

fn decode<M: Message + Default + PartialEq>(bytes: &[u8]) -> String {
    verdict(M::decode(bytes), |message| {
        let again = M::decode(&*message.encode_to_vec()).expect("what was encoded is decoded");
        // NaN would break this comparison, but no message contains one.
        assert!(again == message, "another message came out");
        format!("ok {}", message.encoded_len().min(64) / 4)
    })
}

macro_rules! messages {
    ($($message:ident),* $(,)?) => {
        /// Every message, by name.
        static ALL: &[(&str, Decode)] = &[$((stringify!($message), decode::<v1::$message>)),*];
    };
}

messages! {
    Error,
    RouteUser, RouteId, RouteDescription, ListRoutesRequest, ListRoutesResponse, SetRouteUserRequest,
    SetRouteUserResponse, PreviewChangesRequest, PreviewChangesResponse, ChangeRisk,
    LeaderHint, TopicPartition, OffsetSpec, Record, RecordHeader, ConfigEntry,
    CreateTopicsRequest, NewTopic, ConfigValue, CreateTopicsResponse, CreateTopicsResult,
    CreatedTopic, DeleteTopicsRequest, DeleteTopicsResponse, DeleteTopicsResult,
    AlterConfigsRequest, TopicConfigs, AlterConfigsResponse, AlterConfigsResult,
    TransferLeaderRequest, TransferLeaderItem, TransferLeaderResponse, TransferLeaderResult,
    ClusterHealthRequest, ClusterHealthResponse, DescribePartitionRaftRequest,
    DescribePartitionRaftResponse, DescribePartitionRaftResult, PartitionRaft, ReplicaRaft,
    SetLogLevelRequest, SetLogLevelResponse, ScrubPartitionRequest, ScrubPartitionResponse,
    CreatePartitionsRequest, NewPartitions, CreatePartitionsResponse, CreatePartitionsResult,
    TrimPartitionsRequest, TrimPartitionsItem, TrimPartitionsResponse, TrimPartitionsResult,
    MovePartitionsRequest, MovePartitionsItem, MovePartitionsResponse, CanStopRequest,
    CanStopResponse, StopRisk, RebalancePartitionsRequest, RebalancePartitionsResponse,
    PlannedMove, PlannedLoad, DrainBrokerRequest, DrainBrokerResponse, RemoveBrokerRequest,
    RemoveBrokerResponse, FinalizeUpgradeRequest, FinalizeUpgradeResponse, Feature,
    BrokerSoftware, DescribeConfigurationRequest, DescribeConfigurationResponse,
    DescribeReplicasRequest, DescribeReplicasResponse, HostedReplica,
    ProduceRequest, ProduceResponse, Appended, FetchRequest, FetchOpen, FetchUntil,
    FetchCredit, FetchResponse, ListOffsetsRequest, ListOffsetsItem, ListOffsetsResponse,
    ListOffsetsResult, ListedOffset, InitProducerRequest, InitProducerResponse,
    ProducerIdentity, ProducerSequence, ProduceRecordsRequest, ProduceRecordsResponse, ProduceRecordsResult,
    FetchRecordsRequest, FetchRecordsResponse, FetchedRecord, HeartbeatRequest, Subscription,
    Holdings, HeartbeatResponse, AssignedPartition, CommittedOffset, LeaveGroupRequest,
    LeaveGroupResponse, CommitOffsetsRequest, OffsetCommit, CommitOffsetsResponse,
    CommitOffsetsResult, FetchOffsetsRequest, FetchOffsetsResponse, GroupOffset,
    ListGroupsRequest, ListGroupsResponse, GroupListing, DescribeGroupRequest,
    DescribeGroupResponse, GroupMember, GroupHolding, SeekGroupRequest, SeekTarget,
    SeekGroupResponse, SeekGroupResult, DeleteGroupRequest, DeleteGroupResponse,
    DeleteOffsetsRequest, DeleteOffsetsResponse, DeleteOffsetsResult, SubscribeRequest,
    SubscribeOpen, SubscribeCredit, SubscribeAck, SubscribeResponse, SubscribeOpened,
    SubscribeRecords, SubscribeAssignment, DescribeClusterRequest, DescribeClusterResponse,
    Broker, ListenerAddress, DescribeTopicsRequest, DescribeTopicsResponse,
    DescribeTopicsResult, TopicDescription, PartitionDescription, ListTopicsRequest,
    ListTopicsResponse, TopicListing, IntroduceRequest, IntroduceResponse, RaftVote, RaftLogId,
    CommandRequest, CommandResponse,
    RaftEntry, RaftPart, ExchangeRequest, StreamHello, ExchangeResponse, RaftRequest, AppendRequest,
    VoteRequest, TransferRequest, EndStream, Probe, Reachability, ProbeReply, Beat, SleepingGroup, LaggingVoter, BeatReply, Campaign, RaftResponse,
    AppendSuccess, VoteReply, TransferReply, InstallSnapshotRequest, SnapshotHeader,
    InstallSnapshotResponse, ReadLogRequest, ReadLogResponse, ReadLogHeader, SurveyRequest,
    SurveyResponse, GroupStanding, UnsafeRecoverRequest, UnsafeRecoverResponse, RecoveredGroup,
    DeadBroker, RebuiltOn, OneWayLink, SetReplicationFactorRequest, SetReplicationFactorResponse,
    DescribeTopicDefaultsRequest, DescribeTopicDefaultsResponse, AlterTopicDefaultsRequest,
    AlterTopicDefaultsResponse, ListenerTls,
    WhoAmIRequest, WhoAmIResponse, DescribeSecurityRequest, DescribeSecurityResponse, Denial,
    CreateUserRequest, CreateUserResponse, SetPasswordRequest, SetPasswordResponse,
    DeleteUserRequest, DeleteUserResponse, ListUsersRequest, ListUsersResponse, User,
    ScramCredential, CreateTokenRequest, CreateTokenResponse, Token, DeleteTokenRequest,
    DeleteTokenResponse, ListTokensRequest, ListTokensResponse, Acl, CreateAclsRequest,
    CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse, ListAclsRequest, ListAclsResponse,
    CheckAclRequest, CheckAclResponse, Quota, SetQuotasRequest, SetQuotasResponse,
    ListQuotasRequest, ListQuotasResponse, AwaitMetadataRequest, AwaitMetadataResponse,
    InitTransactionsRequest, InitTransactionsResponse, CommitTransactionOffsetsRequest,
    CommitTransactionOffsetsResponse, EndTransactionRequest, EndTransactionResponse,
    TransactionListing, DescribeTransactionRequest, DescribeTransactionResponse,
    ListTransactionsRequest, ListTransactionsResponse, AbortTransactionRequest,
    AbortTransactionResponse, ListOpenTransactionsRequest, ListOpenTransactionsResponse,
    OpenTransaction, AbortOrphanedTransactionRequest, AbortOrphanedTransactionResponse,
    TransactionParticipant, EnlistRequest, EnlistResponse, WriteMarkersRequest, WriteMarkersResponse,
    OffsetRange, MirrorSettings, CreateMirrorRequest, CreateMirrorResponse, DescribeMirrorsRequest,
    DescribeMirrorsResponse, Mirror, MirrorTopic, MirrorPartition, ChangeMirrorRequest,
    ChangeMirrorResponse, VerifyMirrorRequest, VerifyMirrorResponse, PromoteMirrorRequest,
    PromoteMirrorResponse, RejoinMirrorRequest, RejoinMirrorResponse, RejoinedTopic,
    SetTopicModeRequest, SetTopicModeResponse, ExportToMirrorRequest, ExportToMirrorResponse,
    MirrorOmission, OneSidedKey,
    ExportedQueue, DescribeRemoteRequest, DescribeRemoteResponse, RemoteTopic, RemotePartition,
    RestorableTopic, CheckRemoteRequest, CheckRemoteResponse, FlushRemoteRequest, FlushRemoteResponse,
    RestoreClusterRequest, RestoreClusterResponse, RestoreTopicRequest, RestoreTopicResponse,
    FlushBackupRequest, FlushBackupResponse, CheckBackupRequest, CheckBackupResponse,
    ClaimStoreRequest, ClaimStoreResponse,
    RestoredTopic, ReportRemoteRequest, ReportRemoteResponse, RemoteReplica, RestoreOffsetsRequest,
    RestoreOffsetsResponse, ReportMirrorRequest, ReportMirrorResponse, CopyOffsetsRequest, CopiedOffset,
    CopyOffsetsResponse,
    QueueDrops, SetAsideRecord, QueueCheckpoint, QueueLane, UnfinishedRecord, ExportQueueRequest,
    ExportQueueResponse, ImportQueueRequest, ImportQueueResponse,
    QueueName, QueueSettings, QueueSummary, CreateQueueRequest, CreateQueueResponse,
    ListQueuesRequest, ListQueuesResponse, DescribeQueueRequest, DescribeQueueResponse,
    QueuePartition, DeleteQueueRequest, DeleteQueueResponse, PurgeQueueRequest, PurgeQueueResponse,
    SeekQueueRequest, SeekQueueResponse, RedriveQueueRequest, RedriveQueueResponse, SendRequest,
    SendResponse, SendResult, ReceiveRequest, ReceiveResponse, QueueDelivery, Receipt, Settlement,
    SettleRequest, SettleResponse, WorkRequest, WorkResponse, DispatchRequest, LeaseOperation,
    SettleOperation, PeerSettlement, InspectOperation, ReviveOperation, AppendUniqueOperation,
    DispatchResponse, LeasedRecord, QueueBoundary, BoundaryTransaction,
    ReportActivityRequest, ReportActivityResponse, LatencyBucket, ActivityOfReplica, ActivityOfGroup,
    ReportAvailabilityRequest, ReportAvailabilityResponse, TornTailWait, AwaitedBroker,
    ReplaceBrokerRequest, ReplaceBrokerResponse, BrokerReplacement, RequestReplacementRequest,
    RequestReplacementResponse, ApproveReplacementRequest, ApproveReplacementResponse,
    KeyAppendRequest, KeyAppendRecord, Condition, KeyAppendResponse, KeysAppended, Conflict,
    FailedCondition, Freshness, KeyRecord, KeyGetRequest, KeyGetResponse, KeyHistoryRequest,
    KeyHistoryResponse, KeyScanRequest, KeyScanResponse, KeyWatchRequest, KeyWatchResponse,
    WaitForGroupRequest, WaitForGroupResponse, Schema, SchemaReference, RegisterSchemaRequest,
    RegisterSchemaResponse, GetSchemaRequest, GetSchemaResponse, SchemaDependency,
    ListSubjectsRequest, ListSubjectsResponse, SubjectSummary, DeleteSubjectRequest,
    DeleteSubjectResponse, ConfigureSubjectRequest, ConfigureSubjectResponse, RecordPosition,
    TraceEventRequest, TraceEventResponse, TracedEvent,
    ListConnectionsRequest, ListConnectionsResponse, ClientConnection, ConnectionConsumer,
    CloseConnectionRequest, CloseConnectionResponse, QueueSetting, QueueDefinition,
    ListQueueDefinitionsRequest, ListQueueDefinitionsResponse, ConfigureQueueRequest,
    ConfigureQueueResponse, ExchangeDefinition, ExchangeBinding, BindingHeader,
    ListExchangesRequest, ListExchangesResponse, CreateExchangeRequest, CreateExchangeResponse,
    DeleteExchangeRequest, DeleteExchangeResponse, ChangeBindingRequest, ChangeBindingResponse,
    ActivityOfQueue, LogStart,
}

/// The first two input bytes select the message type, and the rest is the message. The low byte is
/// first, and a missing byte counts as 0.
pub(super) const MESSAGES: Target = Target {
    name: "messages",
    samples: || (0..ALL.len() as u16).map(|message| message.to_le_bytes().to_vec()).collect(),
    run: |input| {
        let (selector, rest) = input.split_at(input.len().min(2));
        let index = selector.iter().rfold(0, |index, byte| index << 8 | usize::from(*byte));
        let (name, decode) = ALL[index % ALL.len()];
        format!("{name}: {}", decode(rest))
    },
    fix_up: None,
    allocates: (16 * 1024, 1024),
};

/// The first input byte selects the frame size, and the rest is the body of a produce stream.
pub(super) const FRAMING: Target = Target {
    name: "framing",
    samples: || {
        let request = v1::ProduceRequest { batch: "a batch".into(), ..<_>::default() };
        let head = [0, 0, 0, 0, request.encoded_len() as u8];
        let message = [&head[..], &request.encode_to_vec()].concat();
        vec![[&[2], &message[..], &message[..]].concat()]
    },
    run: |input| {
        let Some((size, body)) = input.split_first() else { return "empty".into() };
        let requests = requests_in(body, usize::from(*size) + 1);
        assert_eq!(requests, requests_in(body, body.len() + 1), "it depends on the frames");
        format!("{} {:?}", requests.len().min(4), requests.last().and_then(|it| it.as_ref().err()))
    },
    fix_up: None,
    allocates: (16 * 1024, 1024),
};

fn requests_in(body: &[u8], frame_bytes: usize) -> Vec<Result<v1::ProduceRequest, Code>> {
    let frame = |bytes| Ok::<_, Status>(Frame::data(Bytes::copy_from_slice(bytes)));
    let frames: Vec<_> = body.chunks(frame_bytes).map(frame).collect();
    let body = Body::new(StreamBody::new(stream::iter(frames)));
    let requests = Incoming::new(body, Caller::Anybody, 16 << 20);
    let requests = requests.map(|next| next.map_err(|status| status.code()));
    requests.collect().now_or_never().expect("all frames are there")
}

pub(super) const STATUS: Target = Target {
    name: "status",
    samples: || {
        let error = v1::Error::new(ErrorCode::NotLeader, "broker 2 leads")
            .with_leader(Some(v1::LeaderHint { broker_id: 2, ..v1::LeaderHint::default() }))
            .with_retry_after(Duration::from_millis(20))
            .with_maybe_written(true);
        vec![Status::from(error).details().to_vec()]
    },
    run: |input| {
        let status = Status::with_details(Code::Unavailable, "x", input.to_vec().into());
        match v1::Error::from_status(&status) {
            None => "no error of ours".into(),
            Some(error) => {
                let (code, pause) = (error.error_code().is_ok(), error.retry_after().is_some());
                let status = Status::from(error.clone());
                assert_eq!(v1::Error::from_status(&status), Some(error));
                format!("{code} {pause}")
            }
        }
    },
    fix_up: None,
    allocates: (16 * 1024, 64),
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_message_is_in_the_list() {
        let generated = [
            include_str!("../../../../crates/proto/src/gen/tidelog.v1.rs"),
            include_str!("../../../../crates/proto/src/gen/tidelog.v1.raft.rs"),
        ];
        let lines = generated.iter().flat_map(|text| text.lines());
        let structs = lines.filter_map(|line| line.strip_prefix("pub struct "));
        let names = structs.filter_map(|rest| rest.split([' ', '<']).next());
        let missing: Vec<&str> = names
            .filter(|name| !name.ends_with("Server") && !name.ends_with("Client"))
            .filter(|name| !ALL.iter().any(|(listed, _)| listed == name))
            .collect();
        assert_eq!(missing, Vec::<&str>::new(), "add them to the list");
    }
}
