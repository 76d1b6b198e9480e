//! The request-response calls of a [`Session`], each with the class that limits it.
//!
//! The requests and responses are the plain structs of `tidelog-proto`, where each field is
//! documented. A broker forwards them to another broker as they are.

mod admission;
mod at_leaders;

use futures_util::future::{BoxFuture, FutureExt};
use tidelog_proto::v1;

use crate::fetch::offsets;
use crate::fetch::records;
use crate::mirror::calls as mirrors;
use crate::operations::connections;
use crate::queues::calls::{backup, native as queues};
use crate::queues::calls::{definitions, route_users, topology};
use crate::schemas::native as schemas;
use crate::security::audit::requests::run_audited;
use crate::security::call_limits::Class;
use crate::tiering::calls as tiering;
use crate::transactions::{describe, orphans, producer};
use crate::{Error, Session, causes, groups, keys, preview, produce};

// Defines one `Session` method per call. The methods return boxed futures, so that their code is
// compiled once in this crate and not again in each protocol front end.
macro_rules! calls {
    ($run:ident; $($(#[$doc:meta])* $name:ident($request:ident) -> $response:ident
        = $handler:path $(, $class:ident)?;)*) => {
        impl Session {$(
            $(#[$doc])*
            #[inline(never)]
            pub fn $name(&self, request: v1::$request) -> Response<'_, v1::$response> {
                Box::pin(async move {
                    $(let _permit = self.admit(Class::$class)?;)?
                    let result = $run(self, request, |request| $handler(self, request)).await;
                    result.map_err(|error| self.locate(error))
                })
            }
        )*}
    };
}

type Response<'a, T> = BoxFuture<'a, Result<T, Error>>;

calls! {
    run;
    /// Describes the cluster and its brokers.
    describe_cluster(DescribeClusterRequest) -> DescribeClusterResponse
        = Self::handle_describe_cluster;
    /// Describes topics, with the leaders of their partitions.
    describe_topics(DescribeTopicsRequest) -> DescribeTopicsResponse = Self::handle_describe_topics;
    /// Lists one page of the topics that the caller may describe.
    list_topics(ListTopicsRequest) -> ListTopicsResponse = Self::handle_list_topics;
    /// Looks up offsets in partitions, for example by timestamp or at either end of the log.
    list_offsets(ListOffsetsRequest) -> ListOffsetsResponse = offsets::list;
    /// Allocates a producer id, or bumps its epoch.
    init_producer(InitProducerRequest) -> InitProducerResponse = produce::init_producer;
    /// Writes individual records, which the broker encodes into batches and forwards to the
    /// partition leaders.
    produce_records(ProduceRecordsRequest) -> ProduceRecordsResponse = produce::records::produce;
    /// Lists the consumer groups that the caller may describe.
    list_groups(ListGroupsRequest) -> ListGroupsResponse = groups::list, Group;
    /// Joins a consumer group or stays in it, and returns the assignment.
    heartbeat(HeartbeatRequest) -> HeartbeatResponse = groups::to_coordinator, Group;
    /// Removes a member from its consumer group.
    leave_group(LeaveGroupRequest) -> LeaveGroupResponse = groups::to_coordinator, Group;
    /// Commits offsets.
    commit_offsets(CommitOffsetsRequest) -> CommitOffsetsResponse = groups::to_coordinator, Group;
    /// Returns committed offsets.
    fetch_offsets(FetchOffsetsRequest) -> FetchOffsetsResponse = groups::to_coordinator, Group;
    /// Describes a consumer group.
    describe_group(DescribeGroupRequest) -> DescribeGroupResponse = groups::to_coordinator, Group;
    /// Gives a transactional id to a producer.
    init_transactions(InitTransactionsRequest) -> InitTransactionsResponse = producer::init, Group;
    /// Adds a consumer group's offsets to a transaction.
    commit_transaction_offsets(CommitTransactionOffsetsRequest) -> CommitTransactionOffsetsResponse
        = groups::commit_in_transaction, Group;
    /// Commits or aborts the caller's transaction.
    end_transaction(EndTransactionRequest) -> EndTransactionResponse = producer::end, Group;
    /// Describes a transactional id.
    describe_transaction(DescribeTransactionRequest) -> DescribeTransactionResponse
        = describe::describe, Group;
    /// Lists one page of the transactional ids that the caller may describe.
    list_transactions(ListTransactionsRequest) -> ListTransactionsResponse = describe::list, Admin;
    /// Lists the open transactions of a partition.
    list_open_transactions(ListOpenTransactionsRequest) -> ListOpenTransactionsResponse
        = orphans::list_open, Admin;
    /// Returns the cluster-wide topic defaults.
    describe_topic_defaults(DescribeTopicDefaultsRequest) -> DescribeTopicDefaultsResponse
        = Self::handle_describe_topic_defaults, Admin;
    /// Reports the cluster's health.
    cluster_health(ClusterHealthRequest) -> ClusterHealthResponse
        = Self::handle_cluster_health, Admin;
    /// Describes the Raft groups of partitions.
    describe_partition_raft(DescribePartitionRaftRequest) -> DescribePartitionRaftResponse
        = Self::handle_describe_partition_raft, Admin;
    /// Lists this broker's replicas.
    describe_replicas(DescribeReplicasRequest) -> DescribeReplicasResponse
        = Self::handle_describe_replicas, Admin;
    /// Checks whether every Raft group keeps its quorum without a broker.
    can_stop(CanStopRequest) -> CanStopResponse = Self::handle_can_stop, Admin;
    /// Verifies the checksums of this broker's replica.
    scrub_partition(ScrubPartitionRequest) -> ScrubPartitionResponse
        = Self::handle_scrub_partition, Scrub;
    /// Returns the cluster's settings.
    describe_cluster_settings(DescribeClusterSettingsRequest) -> DescribeClusterSettingsResponse
        = Self::handle_describe_cluster_settings, Admin;
    /// Returns the moves in progress and the balancer's unmet goals.
    describe_balancer(DescribeBalancerRequest) -> DescribeBalancerResponse
        = Self::handle_describe_balancer, Admin;
    /// Returns this broker's configuration.
    describe_configuration(DescribeConfigurationRequest) -> DescribeConfigurationResponse
        = Self::handle_describe_configuration;
}

calls! {
    run_audited;
    /// Like [`Session::produce_records`], with an audit event for each record. It is for records that
    /// a person has entered.
    produce_records_audited(ProduceRecordsRequest) -> ProduceRecordsResponse = produce::records::produce;
    /// Deletes committed offsets.
    delete_offsets(DeleteOffsetsRequest) -> DeleteOffsetsResponse = groups::to_coordinator, Group;
    /// Resets committed offsets.
    seek_group(SeekGroupRequest) -> SeekGroupResponse = groups::to_coordinator, Group;
    /// Deletes a consumer group that has no members.
    delete_group(DeleteGroupRequest) -> DeleteGroupResponse = groups::to_coordinator, Group;
    /// Aborts another producer's open transaction.
    abort_transaction(AbortTransactionRequest) -> AbortTransactionResponse = producer::abort, Admin;
    /// Aborts a transaction that only a partition knows.
    abort_orphaned_transaction(AbortOrphanedTransactionRequest) -> AbortOrphanedTransactionResponse
        = orphans::abort, Admin;
    /// Deletes the records before an offset.
    trim_partitions(TrimPartitionsRequest) -> TrimPartitionsResponse
        = Self::handle_trim_partitions, Admin;
    /// Changes a topic's replication factor.
    set_replication_factor(SetReplicationFactorRequest) -> SetReplicationFactorResponse
        = Self::handle_set_replication_factor, Admin;
    /// Transfers the leadership of partitions.
    transfer_leader(TransferLeaderRequest) -> TransferLeaderResponse
        = Self::handle_transfer_leader, Admin;
    /// Recovers Raft groups that have lost their quorum. This can lose data.
    unsafe_recover(UnsafeRecoverRequest) -> UnsafeRecoverResponse
        = Self::handle_unsafe_recover, Admin;
    /// Reassigns replicas.
    move_partitions(MovePartitionsRequest) -> MovePartitionsResponse
        = Self::handle_move_partitions, Admin;
    /// Spreads replicas evenly over the brokers.
    rebalance_partitions(RebalancePartitionsRequest) -> RebalancePartitionsResponse
        = Self::handle_rebalance_partitions, Admin;
    /// Reverts the moves that are not necessary.
    cancel_rebalance(CancelRebalanceRequest) -> CancelRebalanceResponse
        = Self::handle_cancel_rebalance, Admin;
    /// Changes the cluster's settings.
    alter_cluster_settings(AlterClusterSettingsRequest) -> AlterClusterSettingsResponse
        = Self::handle_alter_cluster_settings, Admin;
    /// Starts or cancels moving all replicas off a broker.
    drain_broker(DrainBrokerRequest) -> DrainBrokerResponse = Self::handle_drain_broker, Admin;
    /// Removes a drained broker.
    remove_broker(RemoveBrokerRequest) -> RemoveBrokerResponse = Self::handle_remove_broker, Admin;
    /// Admits a broker that has lost its disk.
    replace_broker(ReplaceBrokerRequest) -> ReplaceBrokerResponse = Self::handle_replace_broker, Admin;
    /// Ends all waits for an absent broker. This can lose data.
    stop_waiting(StopWaitingRequest) -> StopWaitingResponse = Self::handle_stop_waiting, Admin;
    /// Raises the cluster's feature level.
    finalize_upgrade(FinalizeUpgradeRequest) -> FinalizeUpgradeResponse
        = Self::handle_finalize_upgrade, Admin;
    /// Changes this broker's log filter.
    set_log_level(SetLogLevelRequest) -> SetLogLevelResponse = Self::handle_set_log_level;
}

// The calls that change a topic audit each change themselves.
calls! {
    run;
    /// Creates topics.
    create_topics(CreateTopicsRequest) -> CreateTopicsResponse = Self::handle_create_topics, Admin;
    /// Adds partitions to topics.
    create_partitions(CreatePartitionsRequest) -> CreatePartitionsResponse
        = Self::handle_create_partitions, Admin;
    /// Deletes topics.
    delete_topics(DeleteTopicsRequest) -> DeleteTopicsResponse = Self::handle_delete_topics, Admin;
    /// Changes topic configs.
    alter_configs(AlterConfigsRequest) -> AlterConfigsResponse = Self::handle_alter_configs, Admin;
    /// Changes the cluster-wide topic defaults.
    alter_topic_defaults(AlterTopicDefaultsRequest) -> AlterTopicDefaultsResponse
        = Self::handle_alter_topic_defaults, Admin;
}

// The calls that change a queue audit the change themselves.
calls! {
    run;
    /// Creates a queue.
    create_queue(CreateQueueRequest) -> CreateQueueResponse = queues::create;
    /// Lists one page of the queues that the caller may describe.
    list_queues(ListQueuesRequest) -> ListQueuesResponse = queues::list, Admin;
    /// Returns a queue's settings and counts.
    describe_queue(DescribeQueueRequest) -> DescribeQueueResponse = queues::describe, Group;
    /// Deletes a queue.
    delete_queue(DeleteQueueRequest) -> DeleteQueueResponse = queues::delete;
    /// Finishes a queue's ready and delayed records.
    purge_queue(PurgeQueueRequest) -> PurgeQueueResponse = queues::purge, Admin;
    /// Moves a queue to another position.
    seek_queue(SeekQueueRequest) -> SeekQueueResponse = queues::seek, Admin;
    /// Moves dead letters back to their queue.
    redrive_queue(RedriveQueueRequest) -> RedriveQueueResponse = queues::redrive, Admin;
    /// Writes records to a queue.
    send(SendRequest) -> SendResponse = queues::send;
    /// Leases records of a queue.
    receive(ReceiveRequest) -> ReceiveResponse = queues::receive;
    /// Settles leased records.
    settle(SettleRequest) -> SettleResponse = queues::settle;
    /// Returns a queue's definition, and its progress in one partition.
    export_queue(ExportQueueRequest) -> ExportQueueResponse = backup::export, Group;
    /// Restores a queue, and its progress in one partition.
    import_queue(ImportQueueRequest) -> ImportQueueResponse = backup::import, Group;
}

calls! {
    run;
    /// Writes records to one partition if their conditions hold.
    append_conditionally(KeyAppendRequest) -> KeyAppendResponse = keys::append, Keys;
    /// Returns the latest record of a key.
    get_key(KeyGetRequest) -> KeyGetResponse = keys::get, Keys;
    /// Returns one page of a key's records.
    key_history(KeyHistoryRequest) -> KeyHistoryResponse = keys::history, Keys;
    /// Returns one page of the latest values of the keys with a prefix.
    scan_keys(KeyScanRequest) -> KeyScanResponse = keys::scan, Keys;
    /// Waits until a consumer group has committed the writes of a token.
    wait_for_group(WaitForGroupRequest) -> WaitForGroupResponse = keys::wait_for_group, Keys;
    /// Returns the causal tree that contains an event.
    trace_event(TraceEventRequest) -> TraceEventResponse = causes::trace, Trace;
}

// The calls that change a mirror or an archive audit the change themselves.
calls! {
    run;
    /// Starts to copy another cluster.
    create_mirror(CreateMirrorRequest) -> CreateMirrorResponse = mirrors::create, Admin;
    /// Returns the progress of mirrors.
    describe_mirrors(DescribeMirrorsRequest) -> DescribeMirrorsResponse = mirrors::describe, Admin;
    /// Pauses, resumes or deletes a mirror.
    change_mirror(ChangeMirrorRequest) -> ChangeMirrorResponse = mirrors::change, Admin;
    /// Compares a mirror's records with its source's.
    verify_mirror(VerifyMirrorRequest) -> VerifyMirrorResponse = mirrors::verify, Admin;
    /// Makes mirror topics writable.
    promote_mirror(PromoteMirrorRequest) -> PromoteMirrorResponse = mirrors::promote, Admin;
    /// Turns topics into mirrors of their promoted copies.
    rejoin_mirror(RejoinMirrorRequest) -> RejoinMirrorResponse = mirrors::rejoin, Admin;
    /// Makes topics read-only or writable.
    set_topic_mode(SetTopicModeRequest) -> SetTopicModeResponse = mirrors::set_topic_mode, Admin;
    /// Lists the queues and users for a mirror of this cluster.
    export_to_mirror(ExportToMirrorRequest) -> ExportToMirrorResponse = mirrors::export, Admin;
    /// Returns the progress of uploads and restores.
    describe_remote(DescribeRemoteRequest) -> DescribeRemoteResponse = tiering::describe, Admin;
    /// Compares a partition's objects with its manifest.
    check_remote(CheckRemoteRequest) -> CheckRemoteResponse = tiering::check, Admin;
    /// Uploads a partition's records now.
    flush_remote(FlushRemoteRequest) -> FlushRemoteResponse = tiering::flush, Admin;
    /// Uploads the metadata and the committed offsets now.
    flush_backup(FlushBackupRequest) -> FlushBackupResponse = tiering::flush_backup, Admin;
    /// Tells whether the cluster could be restored.
    check_backup(CheckBackupRequest) -> CheckBackupResponse = tiering::check_backup, Admin;
    /// Makes the brokers use their object store again.
    claim_store(ClaimStoreRequest) -> ClaimStoreResponse = tiering::claim_store, Admin;
    /// Starts to restore a lost cluster.
    restore_cluster(RestoreClusterRequest) -> RestoreClusterResponse = tiering::restore_cluster, Admin;
    /// Starts to restore a deleted topic.
    restore_topic(RestoreTopicRequest) -> RestoreTopicResponse = tiering::restore_topic, Admin;
}

// These calls audit their changes themselves too.
calls! {
    run;
    /// Lists one page of queues with all their settings.
    list_queue_definitions(ListQueueDefinitionsRequest) -> ListQueueDefinitionsResponse = definitions::list, Admin;
    /// Changes a queue's settings, or creates it.
    configure_queue(ConfigureQueueRequest) -> ConfigureQueueResponse = definitions::configure;
    /// Lists one page of exchanges with their bindings.
    list_exchanges(ListExchangesRequest) -> ListExchangesResponse = topology::list, Admin;
    /// Creates an exchange.
    create_exchange(CreateExchangeRequest) -> CreateExchangeResponse = topology::create;
    /// Deletes an exchange.
    delete_exchange(DeleteExchangeRequest) -> DeleteExchangeResponse = topology::delete;
    /// Adds or removes a binding.
    change_binding(ChangeBindingRequest) -> ChangeBindingResponse = topology::change_binding;
    /// Lists one page of routes with their users.
    list_routes(ListRoutesRequest) -> ListRoutesResponse = route_users::list, Admin;
    /// Replaces the user of a route.
    set_route_user(SetRouteUserRequest) -> SetRouteUserResponse = route_users::set;
    /// Says what a set of changes would destroy.
    preview_changes(PreviewChangesRequest) -> PreviewChangesResponse = preview::changes, Admin;
    /// Lists the connections of all brokers.
    list_connections(ListConnectionsRequest) -> ListConnectionsResponse = connections::list, Admin;
    /// Closes a connection of any broker.
    close_connection(CloseConnectionRequest) -> CloseConnectionResponse = connections::close, Admin;
}

// The registry audits its changes itself.
calls! {
    run;
    /// Adds a version to a subject.
    register_schema(RegisterSchemaRequest) -> RegisterSchemaResponse = schemas::register;
    /// Returns a schema.
    get_schema(GetSchemaRequest) -> GetSchemaResponse = schemas::get;
    /// Lists one page of the subjects that the caller may describe.
    list_subjects(ListSubjectsRequest) -> ListSubjectsResponse = schemas::list;
    /// Deletes versions of a subject.
    delete_subject(DeleteSubjectRequest) -> DeleteSubjectResponse = schemas::delete;
    /// Reads or changes the settings of a subject, or their defaults.
    configure_subject(ConfigureSubjectRequest) -> ConfigureSubjectResponse = schemas::configure;
}

// The calls that change the security tables audit each change themselves.
calls! {
    run;
    /// Returns the caller's identity.
    who_am_i(WhoAmIRequest) -> WhoAmIResponse = Self::handle_who_am_i;
    /// Returns this broker's authorization mode, and what enforcing it would deny.
    describe_security(DescribeSecurityRequest) -> DescribeSecurityResponse
        = Self::handle_describe_security;
    /// Creates a user.
    create_user(CreateUserRequest) -> CreateUserResponse = Self::handle_create_user, Admin;
    /// Replaces a user's password.
    set_password(SetPasswordRequest) -> SetPasswordResponse = Self::handle_set_password, Admin;
    /// Deletes a user with its tokens, ACLs and quotas.
    delete_user(DeleteUserRequest) -> DeleteUserResponse = crate::queues::calls::handover::delete_user, Admin;
    /// Lists the users.
    list_users(ListUsersRequest) -> ListUsersResponse = Self::handle_list_users, Admin;
    /// Creates an API token.
    create_token(CreateTokenRequest) -> CreateTokenResponse = Self::handle_create_token, Admin;
    /// Revokes an API token.
    delete_token(DeleteTokenRequest) -> DeleteTokenResponse = Self::handle_delete_token, Admin;
    /// Lists API tokens.
    list_tokens(ListTokensRequest) -> ListTokensResponse = Self::handle_list_tokens, Admin;
    /// Adds ACLs.
    create_acls(CreateAclsRequest) -> CreateAclsResponse = Self::handle_create_acls, Admin;
    /// Deletes ACLs.
    delete_acls(DeleteAclsRequest) -> DeleteAclsResponse = Self::handle_delete_acls, Admin;
    /// Lists ACLs.
    list_acls(ListAclsRequest) -> ListAclsResponse = Self::handle_list_acls, Admin;
    /// Explains whether a principal may do something.
    check_acl(CheckAclRequest) -> CheckAclResponse = Self::handle_check_acl, Admin;
    /// Sets or removes quotas.
    set_quotas(SetQuotasRequest) -> SetQuotasResponse = Self::handle_set_quotas, Admin;
    /// Lists the quotas.
    list_quotas(ListQuotasRequest) -> ListQuotasResponse = Self::handle_list_quotas, Admin;
}

async fn run<R, T, F: Future<Output = Result<T, Error>>>(
    _: &Session,
    request: R,
    handle: impl FnOnce(R) -> F,
) -> Result<T, Error> {
    handle(request).await
}

impl Session {
    /// Reads records through any broker. Also returns the response's memory reservation, which the
    /// caller must keep until the response is sent.
    #[inline(never)]
    pub fn fetch_records(
        &self,
        request: v1::FetchRecordsRequest,
    ) -> Response<'_, records::Fetched> {
        async move { records::fetch(self, &request, "").await }.boxed()
    }
}
