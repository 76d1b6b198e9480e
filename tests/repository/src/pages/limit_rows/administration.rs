//! The limits of topics, consumer groups, transactions and monitoring.

use tidelog_core::limits::*;
use tidelog_state::group::{GROUPS_MAX, MEMBERS_MAX};
use tidelog_state::partition::OPEN_TRANSACTIONS_MAX;
use tidelog_state::transaction::{IDS_MAX, PARTICIPANTS_MAX};
use tidelog_state::{PARTITIONS_MAX, TOPICS_MAX};

use super::{Row, row, size, time};

pub(super) fn rows() -> Vec<Row> {
    vec![
        row("topics in a cluster", TOPICS_MAX.to_string(), "`RESOURCE_EXHAUSTED`")
            .reported(Limit::Metadata),
        row("partitions in a cluster", PARTITIONS_MAX.to_string(), "`INVALID_PARTITIONS`")
            .reported(Limit::Metadata),
        row("consumer groups per coordinator", GROUPS_MAX.to_string(), "`GROUP_MAX_SIZE_REACHED`")
            .reported(Limit::Groups),
        row("members of a consumer group", MEMBERS_MAX.to_string(), "`GROUP_MAX_SIZE_REACHED`")
            .reported(Limit::Groups),
        row("topics per `DescribeTopics`", DESCRIBE_TOPICS_MAX.to_string(), "`INVALID_REQUEST`"),
        row("default page size of `ListTopics`", LIST_TOPICS_DEFAULT.to_string(), "more pages"),
        row("page size of `ListTopics`", LIST_TOPICS_MAX.to_string(), "`INVALID_REQUEST`"),
        row(
            "topics per request that changes topics",
            ADMIN_TOPICS_MAX.to_string(),
            "`INVALID_REQUEST`",
        ),
        row(
            "partitions per `TransferLeader` or `DescribePartitionRaft`",
            ADMIN_PARTITIONS_MAX.to_string(),
            "`INVALID_REQUEST`",
        ),
        row(
            "partitions named in a `CanStop` response, or in each list of a `ClusterHealth` response",
            HEALTH_PARTITIONS_MAX.to_string(),
            "the rest are only counted",
        ),
        row("length of a log filter", size(LOG_FILTER_BYTES_MAX), "`INVALID_REQUEST`"),
        row(
            "length of a topic pattern",
            size(TOPIC_PATTERN_BYTES_MAX),
            "`INVALID_REGULAR_EXPRESSION`",
        ),
        row(
            "subscribed topics per group member",
            SUBSCRIBED_TOPICS_MAX.to_string(),
            "`INVALID_REQUEST`",
        ),
        row(
            "offsets per consumer group request",
            GROUP_OFFSETS_MAX.to_string(),
            "`INVALID_REQUEST`",
        ),
        row(
            "partitions and groups per transaction",
            PARTICIPANTS_MAX.to_string(),
            "`INVALID_REQUEST`",
        ),
        row(
            "open transactions per partition",
            OPEN_TRANSACTIONS_MAX.to_string(),
            "`RESOURCE_EXHAUSTED`",
        )
        .reported(Limit::Producers),
        row(
            "transactional ids per coordinator",
            IDS_MAX.to_string(),
            "the id that has been idle for longest expires",
        ),
        row("open transactions per coordinator", IDS_MAX.to_string(), "`RESOURCE_EXHAUSTED`")
            .reported(Limit::Transactions),
        row(
            "time that a consumer's heartbeat may wait for an assignment change",
            time(HEARTBEAT_WAIT_MAX),
            "`INVALID_REQUEST`",
        ),
        row(
            "time that a call waits for a group coordinator to elect a leader",
            time(COORDINATOR_TIMEOUT),
            "`COORDINATOR_NOT_AVAILABLE`",
        ),
        row(
            "concurrent `GroupService` calls",
            GROUP_CALLS_MAX.to_string(),
            "`RESOURCE_EXHAUSTED` with a retry delay",
        )
        .reported(Limit::GroupCalls),
        row(
            "records that a client may allow a subscription to send ahead (flow-control credit)",
            SUBSCRIBE_CREDIT_MAX.to_string(),
            "further credit is ignored",
        ),
        row(
            "concurrent subscriptions",
            SUBSCRIPTIONS_MAX.to_string(),
            "`RESOURCE_EXHAUSTED` with a retry delay",
        )
        .reported(Limit::Subscriptions),
        row(
            "time to send the first message of a subscription",
            time(SUBSCRIBE_OPEN_TIMEOUT),
            "`REQUEST_TIMED_OUT`",
        ),
        row(
            "bytes read for subscriptions but not sent yet",
            size(SUBSCRIBE_BYTES_MAX),
            "smaller responses",
        )
        .reported(Limit::SubscribeBytes),
        row(
            "partition reads that one subscription has buffered but not sent",
            SUBSCRIPTION_CHUNKS_MAX.to_string(),
            "reading pauses",
        ),
        row(
            "size of a subscription response",
            size(SUBSCRIBE_CHUNK_BYTES_MAX),
            "split into several responses; one record is sent even if it is larger",
        ),
        row(
            "concurrent `AdminService` calls",
            ADMIN_CALLS_MAX.to_string(),
            "`RESOURCE_EXHAUSTED` with a retry delay",
        )
        .reported(Limit::AdminCalls),
        row(
            "concurrent `ScrubPartition` calls",
            SCRUB_CALLS_MAX.to_string(),
            "`RESOURCE_EXHAUSTED` with a retry delay",
        )
        .reported(Limit::Scrubs),
        row(
            "connections on the HTTP listener",
            HTTP_CONNECTIONS_MAX.to_string(),
            "new connections wait in the listen backlog",
        )
        .reported(Limit::HttpConnections),
        row(
            "replicas with per-partition metrics",
            METRICS_REPLICAS_MAX.to_string(),
            "`tidelog_replicas_unshown` counts the rest",
        ),
        row(
            "consumer groups with `tidelog_group_members`, unless more have members",
            METRICS_GROUPS_MAX.to_string(),
            "`tidelog_consumer_groups` still counts all groups",
        ),
        row("concurrent metrics scrapes", METRICS_PAGES_MAX.to_string(), "others wait"),
        row(
            "(consumer group, topic) pairs whose lag one broker measures, running groups first",
            LAG_SERIES_MAX.to_string(),
            "`tidelog_group_partitions_unknown` counts the rest",
        )
        .reported(Limit::LagSeries),
        row(
            "lifetime of an HTTP connection",
            time(HTTP_CONNECTION_TIMEOUT),
            "the connection is closed",
        ),
        row(
            "time to send HTTP request headers",
            time(HTTP_HEAD_TIMEOUT),
            "the connection is closed",
        ),
    ]
}
