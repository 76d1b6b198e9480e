//! The rows for the gRPC methods.

use futures_util::future::FutureExt;
use futures_util::stream::{self, Stream, StreamExt};
use tidelog_proto::v1::admin_service_client::AdminServiceClient as Admin;
use tidelog_proto::v1::backup_service_client::BackupServiceClient as Store;
use tidelog_proto::v1::broker_admin_service_client::BrokerAdminServiceClient as Brokers;
use tidelog_proto::v1::cause_service_client::CauseServiceClient as Causes;
use tidelog_proto::v1::connection_service_client::ConnectionServiceClient as Connections;
use tidelog_proto::v1::group_service_client::GroupServiceClient as Groups;
use tidelog_proto::v1::key_service_client::KeyServiceClient as Keys;
use tidelog_proto::v1::log_service_client::LogServiceClient as Log;
use tidelog_proto::v1::metadata_service_client::MetadataServiceClient as Metadata;
use tidelog_proto::v1::mirror_service_client::MirrorServiceClient as Mirrors;
use tidelog_proto::v1::preview_service_client::PreviewServiceClient as Previews;
use tidelog_proto::v1::queue_backup_service_client::QueueBackupServiceClient as Backups;
use tidelog_proto::v1::queue_service_client::QueueServiceClient as Queues;
use tidelog_proto::v1::remote_service_client::RemoteServiceClient as Remote;
use tidelog_proto::v1::route_service_client::RouteServiceClient as Routes;
use tidelog_proto::v1::schema_service_client::SchemaServiceClient as Schemas;
use tidelog_proto::v1::security_service_client::SecurityServiceClient as Security;
use tidelog_proto::v1::topic_admin_service_client::TopicAdminServiceClient as Topics;
use tidelog_proto::v1::topology_service_client::TopologyServiceClient as Topology;
use tidelog_proto::v1::transaction_service_client::TransactionServiceClient as Transactions;
use tidelog_proto::v1::*;
use tidelog_types::acl::AclOperation::{
    Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, Read, Write,
};
use tidelog_types::acl::ResourceType;
use tonic::{Response, Status, Streaming};

use super::{
    ABSENT, GROUP, Kind, QUEUE, Row, TRANSACTIONAL_ID, WORKER, on_group, on_queue,
    on_transactional_id,
};
use crate::kafka::client::TOPIC;
use crate::security::guarded::{ADMIN, Guarded, on_cluster, on_topic, one_record};
use crate::with;

/// A group for the calls that join one, so that `GROUP` stays empty and accepts commits.
const JOINED: &str = "joined";

/// A queue as a backup has it.
const DEFINITION: &str = r#"{"owns_topic": false, "lease_ms": 1000, "backoff_min_ms": 0,
    "backoff_max_ms": 0, "ordered": false, "discards_expired": false, "rejects_overflow": false,
    "single_active_consumer": false, "auto_delete": false, "read_committed": true, "attributes": {},
    "exchanges": []}"#;

macro_rules! rows {
    ($($name:literal $client:ident.$method:ident($request:expr) $(.$first:ident())?, $rights:expr $(, $kind:expr)?;)*) => {
        vec![$(Row {
            name: $name,
            rights: $rights.into(),
            kind: [$($kind,)? Kind::Guarded][0],
            call: Box::new(|cluster, id, token| async move {
                let result = $client::new(cluster.connect(id, token).await).$method($request).await;
                $(let result = $first(result).await;)?
                format!("{:?}", result.map(Response::into_inner))
            }.boxed_local()),
        }),*]
    };
}

async fn first<T>(call: Result<Response<Streaming<T>>, Status>) -> Result<Response<T>, Status> {
    Ok(Response::new(call?.into_inner().message().await?.unwrap()))
}

/// Lets the rows read the topic by key.
pub(super) async fn index_topic(cluster: &Guarded) {
    let configs = vec![ConfigValue { name: "key.index".into(), value: Some("true".into()) }];
    let request =
        with!(AlterConfigsRequest { topics: [TopicConfigs { topic: TOPIC.into(), configs }] });
    Admin::new(cluster.connect(1, ADMIN).await).alter_configs(request).await.unwrap();
}

pub(super) fn exchange(name: &str) -> CreateExchangeRequest {
    CreateExchangeRequest {
        definition: Some(with!(ExchangeDefinition { exchange: queue(name), kind: "topic" })),
        alternate_user: None,
    }
}

fn append() -> KeyAppendRequest {
    let record = Some(Record { key: Some("a".into()), ..Default::default() });
    with!(KeyAppendRequest { topic: TOPIC, records: [KeyAppendRecord { record, version: 0 }] })
}

fn register() -> RegisterSchemaRequest {
    with!(RegisterSchemaRequest { subject: TOPIC, schema: Some(with!(Schema { text: "\"int\"" })) })
}

pub(super) fn commit() -> CommitOffsetsRequest {
    with!(CommitOffsetsRequest { group_id: GROUP, offsets: [with!(OffsetCommit { topic: TOPIC })] })
}

pub(super) fn init_transactions() -> InitTransactionsRequest {
    with!(InitTransactionsRequest { transactional_id: TRANSACTIONAL_ID, timeout_ms: 60_000_u32 })
}

pub(super) fn create_queue(name: &str) -> CreateQueueRequest {
    with!(CreateQueueRequest { name: name })
}

pub(super) fn queue(name: &str) -> QueueName {
    with!(QueueName { name: name })
}

fn work() -> impl Stream<Item = WorkRequest> {
    stream::iter([with!(WorkRequest { queue: queue(QUEUE), credit: 0_u32 })])
        .chain(stream::pending())
}

fn partition() -> TopicPartition {
    with!(TopicPartition { topic: TOPIC })
}

fn subscription() -> Subscription {
    with!(Subscription { topics: [TOPIC.into()] })
}

fn earliest() -> OffsetSpec {
    OffsetBound::Earliest.into()
}

fn fetch() -> impl Stream<Item = FetchRequest> {
    let open = fetch_request::Request::Open(with!(FetchOpen { topic: TOPIC, start: earliest() }));
    stream::iter([with!(FetchRequest { request: open })]).chain(stream::pending())
}

fn subscribe() -> impl Stream<Item = SubscribeRequest> {
    let open =
        with!(SubscribeOpen { group_id: JOINED, subscription: subscription(), start: earliest() });
    stream::iter([with!(SubscribeRequest { request: subscribe_request::Request::Open(open) })])
        .chain(stream::pending())
}

pub(super) fn rows() -> Vec<Row> {
    use Kind::{Filtered, Forwarded};
    let absent_topic = |operation| [(operation, ResourceType::Topic, ABSENT)];
    let consume = |group| [(Read, ResourceType::Group, group), on_topic(Read)];
    let (describe, alter) = ([on_cluster(Describe)], [on_cluster(Alter)]);
    let dead_letters =
        [(Read, ResourceType::Topic, "jobs.dlq"), (Read, ResourceType::Group, "queue.jobs.dlq")];
    rows! {
        "DescribeCluster" Metadata.describe_cluster(DescribeClusterRequest {}), [];
        "DescribeTopics" Metadata.describe_topics(with!(DescribeTopicsRequest { topics: [TOPIC.into()] })), [on_topic(Describe)];
        "ListTopics" Metadata.list_topics(ListTopicsRequest::default()), [on_topic(Describe)], Filtered(TOPIC);

        "Produce" Log.produce(stream::iter([with!(ProduceRequest { topic: TOPIC })])).first(), [on_topic(Write)];
        "Fetch" Log.fetch(fetch()).first(), [on_topic(Read)];
        "ProduceRecords" Log.produce_records(one_record(TOPIC)), [on_topic(Write)], Forwarded("Offset(");
        "FetchRecords" Log.fetch_records(with!(FetchRecordsRequest { topic: TOPIC, start: earliest() })),
            [on_topic(Read)], Forwarded("FetchedRecord");
        "InitProducer" Log.init_producer(InitProducerRequest::default()), [on_topic(Write)], Forwarded("producer_id");
        "ListOffsets" Log.list_offsets(with!(ListOffsetsRequest { items: [with!(ListOffsetsItem { topic: TOPIC })] })),
            [on_topic(Describe)];

        "Append" Keys.append(append()), [on_topic(Write)], Forwarded("Appended(");
        "Get" Keys.get(with!(KeyGetRequest { topic: TOPIC })), [on_topic(Read)], Forwarded("KeyGetResponse");
        "History" Keys.history(with!(KeyHistoryRequest { topic: TOPIC })), [on_topic(Read)], Forwarded("KeyHistoryResponse");
        "Scan" Keys.scan(with!(KeyScanRequest { topic: TOPIC })), [on_topic(Read)], Forwarded("KeyScanResponse");
        "Watch" Keys.watch(with!(KeyWatchRequest { topic: TOPIC })).first(), [on_topic(Read)], Forwarded("KeyWatchResponse");
        "WaitForGroup" Keys.wait_for_group(with!(WaitForGroupRequest { group: GROUP })), [on_group(Describe)], Forwarded("Ok(");
        "TraceEvent" Causes.trace_event(with!(TraceEventRequest { id: "a", topics: [TOPIC.into()] })), [on_topic(Read)];

        "CreateMirror" Mirrors.create_mirror(with!(CreateMirrorRequest { name: ABSENT })), alter;
        "ChangeMirror" Mirrors.change_mirror(with!(ChangeMirrorRequest { name: ABSENT })), alter;
        "VerifyMirror" Mirrors.verify_mirror(with!(VerifyMirrorRequest { name: ABSENT })), alter;
        "PromoteMirror" Mirrors.promote_mirror(with!(PromoteMirrorRequest { name: ABSENT })), alter;
        "RejoinMirror" Mirrors.rejoin_mirror(with!(RejoinMirrorRequest { name: ABSENT })), alter;
        "DescribeMirrors" Mirrors.describe_mirrors(DescribeMirrorsRequest::default()), describe;
        "DescribeRemote" Remote.describe_remote(DescribeRemoteRequest::default()), describe;
        "CheckRemote" Remote.check_remote(CheckRemoteRequest::default()), alter;
        "FlushRemote" Remote.flush_remote(FlushRemoteRequest::default()), alter;
        "FlushBackup" Store.flush_backup(FlushBackupRequest::default()), alter;
        "CheckBackup" Store.check_backup(CheckBackupRequest::default()), alter;
        "ClaimStore" Store.claim_store(ClaimStoreRequest::default()), alter;
        "RestoreCluster" Remote.restore_cluster(RestoreClusterRequest::default()), alter;
        "RestoreTopic" Remote.restore_topic(RestoreTopicRequest::default()), alter;
        "ExportToMirror" Mirrors.export_to_mirror(ExportToMirrorRequest::default()), describe;
        "SetTopicMode" Mirrors.set_topic_mode(with!(SetTopicModeRequest { topics: [ABSENT.into()] })), absent_topic(Alter);

        "RegisterSchema" Schemas.register_schema(register()), [on_topic(Write)], Forwarded("version: 1");
        "GetSchema" Schemas.get_schema(with!(GetSchemaRequest { id: 1_u32 })), [on_topic(Describe)], Forwarded("AVRO");
        "ListSubjects" Schemas.list_subjects(ListSubjectsRequest::default()), [on_topic(Describe)], Filtered(TOPIC);
        "DeleteSubject" Schemas.delete_subject(with!(DeleteSubjectRequest { subject: ABSENT })), [(Delete, ResourceType::Topic, ABSENT)];
        "ConfigureSubject" Schemas.configure_subject(with!(ConfigureSubjectRequest { subject: TOPIC, mode: Some(String::new()) })),
            [on_topic(AlterConfigs)];

        "ListGroups" Groups.list_groups(ListGroupsRequest {}), [on_group(Describe)], Filtered(GROUP);
        "Heartbeat" Groups.heartbeat(with!(HeartbeatRequest { group_id: JOINED, member_id: "m", subscription: subscription() })),
            consume(JOINED), Forwarded("revision");
        "Subscribe" Groups.subscribe(subscribe()).first(), consume(JOINED), Forwarded("Opened");
        "LeaveGroup" Groups.leave_group(with!(LeaveGroupRequest { group_id: GROUP, member_id: "m" })), [on_group(Read)];
        "CommitOffsets" Groups.commit_offsets(commit()), consume(GROUP), Forwarded("Committed(");
        "SeekGroup" Groups.seek_group(with!(SeekGroupRequest { group_id: GROUP, targets: [with!(SeekTarget { topic: TOPIC })] })),
            consume(GROUP);
        "FetchOffsets" Groups.fetch_offsets(with!(FetchOffsetsRequest { group_id: GROUP, partitions: [partition()] })),
            [on_group(Describe), on_topic(Describe)], Forwarded("CommittedOffset");
        "DeleteOffsets" Groups.delete_offsets(with!(DeleteOffsetsRequest { group_id: ABSENT, partitions: [partition()] })),
            [(Delete, ResourceType::Group, ABSENT), on_topic(Read)];
        "DescribeGroup" Groups.describe_group(with!(DescribeGroupRequest { group_id: GROUP })),
            [on_group(Describe)], Forwarded("coordinator");
        "DeleteGroup" Groups.delete_group(with!(DeleteGroupRequest { group_id: ABSENT })), [(Delete, ResourceType::Group, ABSENT)];

        "InitTransactions" Transactions.init_transactions(init_transactions()), [on_transactional_id(Write)], Forwarded("producer_id");
        "CommitTransactionOffsets" Transactions.commit_transaction_offsets(with!(CommitTransactionOffsetsRequest {
            transactional_id: TRANSACTIONAL_ID, producer: ProducerIdentity::default(), commit: commit()
        })), [on_transactional_id(Write), on_group(Read), on_topic(Read)];
        "EndTransaction" Transactions.end_transaction(with!(EndTransactionRequest {
            transactional_id: TRANSACTIONAL_ID, producer: ProducerIdentity::default()
        })), [on_transactional_id(Write)];
        "AbortTransaction" Transactions.abort_transaction(with!(AbortTransactionRequest { transactional_id: TRANSACTIONAL_ID })),
            [on_transactional_id(Write)];
        "DescribeTransaction" Transactions.describe_transaction(with!(DescribeTransactionRequest { transactional_id: TRANSACTIONAL_ID })),
            [on_transactional_id(Describe)], Forwarded("TransactionListing");
        "ListTransactions" Transactions.list_transactions(ListTransactionsRequest::default()),
            [on_transactional_id(Describe)], Filtered(TRANSACTIONAL_ID);
        "ListOpenTransactions" Transactions.list_open_transactions(with!(ListOpenTransactionsRequest { topic: TOPIC })),
            [on_topic(Read)], Forwarded("transactions");
        "AbortOrphanedTransaction" Transactions.abort_orphaned_transaction(with!(AbortOrphanedTransactionRequest { topic: TOPIC })), alter;

        "CreateQueue" Queues.create_queue(with!(CreateQueueRequest {
            name: ABSENT, replication_factor: 9_u32, settings: with!(QueueSettings { dead_letter_queue: String::new() })
        })), [(Create, ResourceType::Topic, ABSENT), (Describe, ResourceType::Topic, ABSENT)];
        "CreateQueue with a topic of another name" Queues.create_queue(with!(CreateQueueRequest {
            name: "other", topic: ABSENT, replication_factor: 9_u32, settings: with!(QueueSettings { dead_letter_queue: String::new() })
        })), [(Create, ResourceType::Topic, ABSENT), (Describe, ResourceType::Topic, ABSENT), (Read, ResourceType::Group, "queue.other")];
        "ListQueues" Queues.list_queues(ListQueuesRequest::default()), [on_queue(Describe)], Filtered(QUEUE);
        "DescribeQueue" Queues.describe_queue(with!(DescribeQueueRequest { queue: queue(QUEUE) })), [on_queue(Describe)], Forwarded("ready");
        "DeleteQueue" Queues.delete_queue(with!(DeleteQueueRequest { queue: queue(ABSENT) })), absent_topic(Delete);
        "PurgeQueue" Queues.purge_queue(with!(PurgeQueueRequest { queue: queue(QUEUE) })), WORKER, Forwarded("purged");
        "SeekQueue" Queues.seek_queue(with!(SeekQueueRequest { queue: queue(QUEUE), to: earliest() })), WORKER, Forwarded("Ok(");
        "RedriveQueue" Queues.redrive_queue(with!(RedriveQueueRequest { queue: queue(QUEUE) })),
            [on_queue(Write), dead_letters[0], dead_letters[1]], Forwarded("moved");
        "Send" Queues.send(with!(SendRequest { queue: queue(QUEUE), records: [Record::default()] })),
            [on_queue(Write)], Forwarded("error: None");
        "Receive" Queues.receive(with!(ReceiveRequest { queue: queue(QUEUE) })), WORKER, Forwarded("deliveries");
        "Settle" Queues.settle(with!(SettleRequest { queue: queue(QUEUE) })), WORKER, Forwarded("outcomes");
        "Work" Queues.work(work()).first(), WORKER, Forwarded("deliveries");
        "ListQueueDefinitions" Topology.list_queue_definitions(ListQueueDefinitionsRequest::default()), [on_queue(Describe)], Kind::Filtered(QUEUE);
        "ConfigureQueue" Topology.configure_queue(with!(ConfigureQueueRequest { queue: queue(QUEUE), settings: [QueueSetting { name: "lease".into(), value: "30s".into() }] })),
            [on_queue(Describe), on_queue(AlterConfigs)], Forwarded("30s");
        "ListExchanges" Topology.list_exchanges(ListExchangesRequest::default()), [(Describe, ResourceType::Topic, "exchange.listed")], Kind::Filtered("listed");
        "CreateExchange" Topology.create_exchange(exchange(&super::new_name())), [(Create, ResourceType::Topic, "exchange.new-*")], Forwarded("Ok(");
        "DeleteExchange" Topology.delete_exchange(with!(DeleteExchangeRequest { exchange: queue(ABSENT) })), [(Delete, ResourceType::Topic, "exchange.absent")], Forwarded("Ok(");
        "ChangeBinding" Topology.change_binding(with!(ChangeBindingRequest { exchange: queue("listed"), binding: with!(ExchangeBinding { destination: QUEUE }) })),
            [(Read, ResourceType::Topic, "exchange.listed"), on_queue(Write)], Forwarded("Ok(");
        "ListRoutes" Routes.list_routes(ListRoutesRequest::default()), [(Describe, ResourceType::Topic, "exchange.listed")], Kind::Filtered("listed");
        "SetRouteUser" Routes.set_route_user(with!(SetRouteUserRequest { route: with!(RouteId { kind: RouteKind::DeadLetters }) })), alter, Forwarded("does not exist");
        "PreviewChanges" Previews.preview_changes(with!(PreviewChangesRequest { topics: [with!(TopicConfigs { topic: QUEUE })] })), [on_queue(Describe)], Forwarded("risks");
        "ListConnections" Connections.list_connections(ListConnectionsRequest::default()), describe, Forwarded("missing_broker_ids");
        "CloseConnection" Connections.close_connection(CloseConnectionRequest { id: "1-0".into() }), alter, Forwarded("is not open");
        "ExportQueue" Backups.export_queue(with!(ExportQueueRequest { queue: queue(QUEUE) })), [on_queue(Describe)], Forwarded("lease_ms");
        "ImportQueue" Backups.import_queue(with!(ImportQueueRequest { queue: queue(ABSENT), topic: ABSENT, definition: DEFINITION })),
            [(Read, ResourceType::Topic, ABSENT), (Read, ResourceType::Group, "queue.absent")];

        "CreateTopics" Admin.create_topics(with!(CreateTopicsRequest { topics: [with!(NewTopic { name: TOPIC })] })), [on_topic(Create)];
        "CreatePartitions" Admin.create_partitions(with!(CreatePartitionsRequest { topics: [with!(NewPartitions { topic: TOPIC })] })),
            [on_topic(Alter)];
        "DeleteTopics" Admin.delete_topics(with!(DeleteTopicsRequest { topics: [ABSENT.into()] })), absent_topic(Delete);
        "AlterConfigs" Admin.alter_configs(with!(AlterConfigsRequest { topics: [with!(TopicConfigs { topic: TOPIC })] })),
            [on_topic(AlterConfigs)];
        "TrimPartitions" Admin.trim_partitions(with!(TrimPartitionsRequest { items: [with!(TrimPartitionsItem { topic: ABSENT })] })),
            absent_topic(Delete);
        "DescribePartitionRaft" Admin.describe_partition_raft(with!(DescribePartitionRaftRequest { partitions: [partition()] })),
            [on_topic(Describe)];
        "TransferLeader" Admin.transfer_leader(with!(TransferLeaderRequest { items: [with!(TransferLeaderItem { topic: ABSENT })] })), alter;
        "MovePartitions" Admin.move_partitions(with!(MovePartitionsRequest { validate_only: true })), alter;
        "ScrubPartition" Admin.scrub_partition(with!(ScrubPartitionRequest { partition: partition() })), alter;
        "UnsafeRecover" Admin.unsafe_recover(with!(UnsafeRecoverRequest { validate_only: true })), alter;
        "RebalancePartitions" Admin.rebalance_partitions(with!(RebalancePartitionsRequest { validate_only: true })), alter;
        "CancelRebalance" Admin.cancel_rebalance(CancelRebalanceRequest::default()), alter;
        "DescribeBalancer" Admin.describe_balancer(DescribeBalancerRequest {}), describe;
        "DescribeClusterSettings" Admin.describe_cluster_settings(DescribeClusterSettingsRequest {}), [on_cluster(DescribeConfigs)];
        "AlterClusterSettings" Admin.alter_cluster_settings(AlterClusterSettingsRequest::default()), [on_cluster(AlterConfigs)];
        "DrainBroker" Admin.drain_broker(DrainBrokerRequest::default()), alter;
        "RemoveBroker" Admin.remove_broker(RemoveBrokerRequest::default()), alter;
        "StopWaiting" Brokers.stop_waiting(StopWaitingRequest::default()), alter;
        "ReplaceBroker" Brokers.replace_broker(ReplaceBrokerRequest::default()), alter;
        "FinalizeUpgrade" Admin.finalize_upgrade(FinalizeUpgradeRequest::default()), alter;
        "ClusterHealth" Admin.cluster_health(ClusterHealthRequest {}), describe;
        "DescribeReplicas" Admin.describe_replicas(DescribeReplicasRequest::default()), describe;
        "CanStop" Admin.can_stop(CanStopRequest::default()), describe;
        "DescribeConfiguration" Admin.describe_configuration(DescribeConfigurationRequest {}), [on_cluster(DescribeConfigs)];
        "SetLogLevel" Admin.set_log_level(SetLogLevelRequest::default()), [on_cluster(AlterConfigs)];
        "SetReplicationFactor" Topics.set_replication_factor(with!(SetReplicationFactorRequest { topic: ABSENT })), alter;
        "DescribeTopicDefaults" Topics.describe_topic_defaults(DescribeTopicDefaultsRequest {}), [on_cluster(DescribeConfigs)];
        "AlterTopicDefaults" Topics.alter_topic_defaults(AlterTopicDefaultsRequest::default()), [on_cluster(AlterConfigs)];

        "WhoAmI" Security.who_am_i(WhoAmIRequest {}), [];
        "DescribeSecurity" Security.describe_security(DescribeSecurityRequest {}), describe;
        "CreateUser" Security.create_user(CreateUserRequest::default()), alter;
        "SetPassword" Security.set_password(SetPasswordRequest::default()), alter;
        "DeleteUser" Security.delete_user(DeleteUserRequest::default()), alter;
        "ListUsers" Security.list_users(ListUsersRequest {}), describe;
        "CreateToken" Security.create_token(CreateTokenRequest::default()), alter;
        "DeleteToken" Security.delete_token(DeleteTokenRequest::default()), alter;
        "ListTokens" Security.list_tokens(ListTokensRequest::default()), describe;
        "CreateAcls" Security.create_acls(CreateAclsRequest::default()), alter;
        "DeleteAcls" Security.delete_acls(DeleteAclsRequest::default()), alter;
        "ListAcls" Security.list_acls(ListAclsRequest::default()), describe;
        "CheckAcl" Security.check_acl(CheckAclRequest::default()), describe;
        "SetQuotas" Security.set_quotas(SetQuotasRequest::default()), [on_cluster(AlterConfigs)];
        "ListQuotas" Security.list_quotas(ListQuotasRequest {}), [on_cluster(DescribeConfigs)];
    }
}
