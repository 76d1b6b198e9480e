//! The request-response calls of a [`Session`], each with the class that limits it.
//!
//! The requests and responses are the plain structs of `tidelog-proto`, where each field is
//! documented. A broker forwards them to another broker as they are. A feature declares its own
//! calls with the same macro, [`calls!`](crate::calls!).

mod admission;
mod at_leaders;
mod declaration;

use futures_util::future::FutureExt;
use tidelog_proto::v1;

pub use self::declaration::{Response, run};
use crate::fetch::{offsets, records};
use crate::operations::connections;
use crate::security::audit::requests::run_audited;
use crate::transactions::{describe, orphans, producer};
use crate::{Session, groups, produce};

crate::calls! {
    impl Session with run;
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

crate::calls! {
    impl Session with run_audited;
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
crate::calls! {
    impl Session with run;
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

// Closing a connection audits that itself too.
crate::calls! {
    impl Session with run;
    /// Lists the connections of all brokers.
    list_connections(ListConnectionsRequest) -> ListConnectionsResponse = connections::list, Admin;
    /// Closes a connection of any broker.
    close_connection(CloseConnectionRequest) -> CloseConnectionResponse = connections::close, Admin;
}

// The calls that change the security tables audit each change themselves.
crate::calls! {
    impl Session with run;
    /// Returns the caller's identity.
    who_am_i(WhoAmIRequest) -> WhoAmIResponse = Self::handle_who_am_i;
    /// Returns this broker's authorization mode, and what enforcing it would deny.
    describe_security(DescribeSecurityRequest) -> DescribeSecurityResponse
        = Self::handle_describe_security;
    /// Creates a user.
    create_user(CreateUserRequest) -> CreateUserResponse = Self::handle_create_user, Admin;
    /// Replaces a user's password.
    set_password(SetPasswordRequest) -> SetPasswordResponse = Self::handle_set_password, Admin;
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
