//! Routes each Kafka request to its handler, except those that change the connection's state.

use futures_util::future::{BoxFuture, FutureExt};
use tidelog_kafka_wire::{Request, encode_response};

use crate::pending::Response;
use crate::receive::Closed;
use crate::{
    Context, admin, fetch, groups, metadata, offsets, produce, share, topic_partitions,
    transactions,
};

/// Returns the future that serves `request`. Nothing happens until it is polled.
pub(crate) fn handle(
    cx: Context,
    correlation_id: i32,
    request: Request,
) -> BoxFuture<'static, Result<Response, Closed>> {
    // Box each handler's future separately. With one future for all APIs, every request would
    // allocate as much memory as the largest handler needs.
    macro_rules! handlers {
        ($($api:ident => $handler:path,)*) => {
            match request {
                Request::Produce(_)
                | Request::ApiVersions(_)
                | Request::SaslHandshake(_)
                | Request::SaslAuthenticate(_) => unreachable!("`incoming` handles these itself"),
                Request::Fetch(request) => async move {
                    let (response, memory) = fetch::fetch(&cx, request).await;
                    Ok(Response { frame: encode_response(correlation_id, cx.version, &response), memory })
                }.boxed(),
                Request::Metadata(request) => async move {
                    // Before version 13, the response cannot carry a top-level error. Close the
                    // connection instead, so that the client tries another broker.
                    let response = metadata::metadata(&cx, request).await;
                    let response = response.map_err(|error| Closed::Failed(error.message))?;
                    Ok(encode_response(correlation_id, cx.version, &response).into())
                }.boxed(),
                Request::DescribeTopicPartitions(request) => async move {
                    let response = topic_partitions::describe(&cx, request).await;
                    let response = response.map_err(|error| Closed::Failed(error.message))?;
                    Ok(encode_response(correlation_id, cx.version, &response).into())
                }.boxed(),
                Request::DescribeCluster(request) => async move {
                    let response = metadata::describe_cluster(&cx, &request);
                    let response = response.map_err(|error| Closed::Failed(error.message))?;
                    Ok(encode_response(correlation_id, cx.version, &response).into())
                }.boxed(),
                $(Request::$api(request) => async move {
                    let response = $handler(&cx, request).await;
                    Ok(encode_response(correlation_id, cx.version, &response).into())
                }.boxed(),)*
            }
        };
    }
    handlers! {
        ListOffsets => offsets::list_offsets,
        OffsetForLeaderEpoch => offsets::offset_for_leader_epoch,
        InitProducerId => produce::init_producer_id,

        FindCoordinator => groups::find_coordinator,
        JoinGroup => groups::join_group,
        SyncGroup => groups::sync_group,
        Heartbeat => groups::heartbeat,
        LeaveGroup => groups::leave_group,
        OffsetCommit => groups::offset_commit,
        OffsetFetch => groups::offset_fetch,
        OffsetDelete => groups::offset_delete,
        ListGroups => groups::list_groups,
        DescribeGroups => groups::describe_groups,
        DeleteGroups => groups::delete_groups,
        ConsumerGroupHeartbeat => groups::consumer_group_heartbeat,
        ConsumerGroupDescribe => groups::consumer_group_describe,

        AlterShareGroupOffsets => share::alter_share_group_offsets,
        DeleteShareGroupOffsets => share::delete_share_group_offsets,
        DescribeShareGroupOffsets => share::describe_share_group_offsets,
        ShareAcknowledge => share::share_acknowledge,
        ShareFetch => share::share_fetch,
        ShareGroupDescribe => share::share_group_describe,
        ShareGroupHeartbeat => share::share_group_heartbeat,

        AddOffsetsToTxn => transactions::add_offsets_to_txn,
        AddPartitionsToTxn => transactions::add_partitions_to_txn,
        EndTxn => transactions::end_txn,
        TxnOffsetCommit => transactions::txn_offset_commit,
        DescribeProducers => transactions::describe_producers,
        DescribeTransactions => transactions::describe_transactions,
        ListTransactions => transactions::list_transactions,

        CreateTopics => admin::create_topics,
        DeleteTopics => admin::delete_topics,
        CreatePartitions => admin::create_partitions,
        DeleteRecords => admin::delete_records,
        DescribeConfigs => admin::describe_configs,
        AlterConfigs => admin::alter_configs,
        IncrementalAlterConfigs => admin::incremental_alter_configs,
        ListConfigResources => admin::list_config_resources,
        DescribeLogDirs => admin::describe_log_dirs,
        DescribeQuorum => admin::describe_quorum,
        ElectLeaders => admin::elect_leaders,
        AlterPartitionReassignments => admin::alter_partition_reassignments,
        ListPartitionReassignments => admin::list_partition_reassignments,

        DescribeAcls => admin::describe_acls,
        CreateAcls => admin::create_acls,
        DeleteAcls => admin::delete_acls,
        AlterClientQuotas => admin::alter_client_quotas,
        AlterUserScramCredentials => admin::alter_user_scram_credentials,
        DescribeClientQuotas => admin::describe_client_quotas,
        DescribeUserScramCredentials => admin::describe_user_scram_credentials,
    }
}
