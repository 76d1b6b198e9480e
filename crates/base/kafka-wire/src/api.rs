//! The table of the APIs that Tidelog serves, with their keys and versions.

use std::fmt;
use std::ops::RangeInclusive;

use crate::decoder::{DecodeError, Decoder};
use crate::messages;
use crate::wire::Wire;

/// The body of a request or response.
pub trait Message: Wire {
    /// The API that the message belongs to.
    const API: ApiKey;
}

/// The body of a request.
pub trait Call: Message {
    /// The body of its response.
    type Response: Message;
}

/// Declares the APIs, their messages, and [`Request`].
macro_rules! apis {
    ($($api:ident = $number:literal, $versions:expr, flexible $flexible:expr,
        $request:ident -> $response:ident;)*) => {
        /// An API that Tidelog serves.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[allow(missing_docs, reason = "the variants have Kafka's names")]
        pub enum ApiKey {
            $($api,)*
        }

        impl ApiKey {
            /// All APIs, by ascending key.
            pub const ALL: &'static [Self] = &[$(Self::$api,)*];

            /// The key on the wire.
            #[must_use]
            pub const fn number(self) -> i16 {
                match self { $(Self::$api => $number,)* }
            }

            /// The API with this key, if Tidelog serves it.
            #[must_use]
            pub const fn from_number(number: i16) -> Option<Self> {
                match number { $($number => Some(Self::$api),)* _ => None }
            }

            /// The name, as Kafka writes it.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $(Self::$api => stringify!($api),)* }
            }

            /// The versions that Tidelog serves.
            #[must_use]
            pub const fn versions(self) -> RangeInclusive<i16> {
                match self { $(Self::$api => $versions,)* }
            }

            #[cfg(test)]
            pub(crate) fn exchanges() -> Vec<crate::tests::Exchange> {
                [$(crate::tests::exchanges::<messages::$request>(),)*].into_iter().flatten().collect()
            }

            const fn first_flexible_version(self) -> i16 {
                match self { $(Self::$api => $flexible,)* }
            }
        }

        $(impl Message for messages::$request {
            const API: ApiKey = ApiKey::$api;
        }

        impl Message for messages::$response {
            const API: ApiKey = ApiKey::$api;
        }

        impl Call for messages::$request {
            type Response = messages::$response;
        })*

        /// The body of a request.
        #[derive(Clone, Debug, PartialEq, Eq)]
        #[allow(missing_docs, reason = "the variants have Kafka's names")]
        pub enum Request {
            $($api(messages::$request),)*
        }

        impl Request {
            /// The request's API.
            #[must_use]
            pub const fn api(&self) -> ApiKey {
                match self { $(Self::$api(_) => ApiKey::$api,)* }
            }

            pub(crate) fn read(api: ApiKey, from: &mut Decoder) -> Result<Self, DecodeError> {
                match api {
                    $(ApiKey::$api => Wire::read(from).map(Self::$api),)*
                }
            }
        }
    };
}

/// Used as the first flexible version (KIP-482) of an API that has no flexible versions.
const NEVER: i16 = i16::MAX;

// The oldest versions are those of Kafka 3.9, unless they need the old record format or offsets in
// ZooKeeper. Kafka 4 has removed some of them (KIP-896), but programs that come from Kafka 3 send them.
apis! {
    Produce = 0, 3..=13, flexible 9, ProduceRequest -> ProduceResponse;
    Fetch = 1, 4..=17, flexible 12, FetchRequest -> FetchResponse;
    ListOffsets = 2, 0..=9, flexible 6, ListOffsetsRequest -> ListOffsetsResponse;
    Metadata = 3, 0..=13, flexible 9, MetadataRequest -> MetadataResponse;
    OffsetCommit = 8, 1..=9, flexible 8, OffsetCommitRequest -> OffsetCommitResponse;
    OffsetFetch = 9, 1..=9, flexible 6, OffsetFetchRequest -> OffsetFetchResponse;
    FindCoordinator = 10, 0..=6, flexible 3, FindCoordinatorRequest -> FindCoordinatorResponse;
    JoinGroup = 11, 0..=9, flexible 6, JoinGroupRequest -> JoinGroupResponse;
    Heartbeat = 12, 0..=4, flexible 4, HeartbeatRequest -> HeartbeatResponse;
    LeaveGroup = 13, 0..=5, flexible 4, LeaveGroupRequest -> LeaveGroupResponse;
    SyncGroup = 14, 0..=5, flexible 4, SyncGroupRequest -> SyncGroupResponse;
    DescribeGroups = 15, 0..=6, flexible 5, DescribeGroupsRequest -> DescribeGroupsResponse;
    ListGroups = 16, 0..=5, flexible 3, ListGroupsRequest -> ListGroupsResponse;
    SaslHandshake = 17, 0..=1, flexible NEVER, SaslHandshakeRequest -> SaslHandshakeResponse;
    ApiVersions = 18, 0..=5, flexible 3, ApiVersionsRequest -> ApiVersionsResponse;
    CreateTopics = 19, 0..=7, flexible 5, CreateTopicsRequest -> CreateTopicsResponse;
    DeleteTopics = 20, 0..=6, flexible 4, DeleteTopicsRequest -> DeleteTopicsResponse;
    DeleteRecords = 21, 0..=2, flexible 2, DeleteRecordsRequest -> DeleteRecordsResponse;
    InitProducerId = 22, 0..=5, flexible 2, InitProducerIdRequest -> InitProducerIdResponse;
    OffsetForLeaderEpoch = 23, 0..=4, flexible 4,
        OffsetForLeaderEpochRequest -> OffsetForLeaderEpochResponse;
    AddPartitionsToTxn = 24, 0..=3, flexible 3,
        AddPartitionsToTxnRequest -> AddPartitionsToTxnResponse;
    AddOffsetsToTxn = 25, 0..=4, flexible 3, AddOffsetsToTxnRequest -> AddOffsetsToTxnResponse;
    EndTxn = 26, 0..=5, flexible 3, EndTxnRequest -> EndTxnResponse;
    TxnOffsetCommit = 28, 0..=5, flexible 3, TxnOffsetCommitRequest -> TxnOffsetCommitResponse;
    DescribeAcls = 29, 0..=3, flexible 2, DescribeAclsRequest -> DescribeAclsResponse;
    CreateAcls = 30, 0..=3, flexible 2, CreateAclsRequest -> CreateAclsResponse;
    DeleteAcls = 31, 0..=3, flexible 2, DeleteAclsRequest -> DeleteAclsResponse;
    DescribeConfigs = 32, 0..=4, flexible 4, DescribeConfigsRequest -> DescribeConfigsResponse;
    AlterConfigs = 33, 0..=2, flexible 2, AlterConfigsRequest -> AlterConfigsResponse;
    DescribeLogDirs = 35, 0..=4, flexible 2, DescribeLogDirsRequest -> DescribeLogDirsResponse;
    SaslAuthenticate = 36, 0..=2, flexible 2, SaslAuthenticateRequest -> SaslAuthenticateResponse;
    CreatePartitions = 37, 0..=3, flexible 2, CreatePartitionsRequest -> CreatePartitionsResponse;
    DeleteGroups = 42, 0..=2, flexible 2, DeleteGroupsRequest -> DeleteGroupsResponse;
    ElectLeaders = 43, 0..=2, flexible 2, ElectLeadersRequest -> ElectLeadersResponse;
    IncrementalAlterConfigs = 44, 0..=1, flexible 1,
        IncrementalAlterConfigsRequest -> IncrementalAlterConfigsResponse;
    AlterPartitionReassignments = 45, 0..=0, flexible 0,
        AlterPartitionReassignmentsRequest -> AlterPartitionReassignmentsResponse;
    ListPartitionReassignments = 46, 0..=0, flexible 0,
        ListPartitionReassignmentsRequest -> ListPartitionReassignmentsResponse;
    OffsetDelete = 47, 0..=0, flexible NEVER, OffsetDeleteRequest -> OffsetDeleteResponse;
    DescribeClientQuotas = 48, 0..=1, flexible 1,
        DescribeClientQuotasRequest -> DescribeClientQuotasResponse;
    AlterClientQuotas = 49, 0..=1, flexible 1,
        AlterClientQuotasRequest -> AlterClientQuotasResponse;
    DescribeUserScramCredentials = 50, 0..=0, flexible 0,
        DescribeUserScramCredentialsRequest -> DescribeUserScramCredentialsResponse;
    AlterUserScramCredentials = 51, 0..=0, flexible 0,
        AlterUserScramCredentialsRequest -> AlterUserScramCredentialsResponse;
    DescribeQuorum = 55, 0..=2, flexible 0, DescribeQuorumRequest -> DescribeQuorumResponse;
    DescribeCluster = 60, 0..=2, flexible 0, DescribeClusterRequest -> DescribeClusterResponse;
    DescribeProducers = 61, 0..=0, flexible 0,
        DescribeProducersRequest -> DescribeProducersResponse;
    DescribeTransactions = 65, 0..=0, flexible 0,
        DescribeTransactionsRequest -> DescribeTransactionsResponse;
    ListTransactions = 66, 0..=2, flexible 0, ListTransactionsRequest -> ListTransactionsResponse;
    ConsumerGroupHeartbeat = 68, 0..=1, flexible 0,
        ConsumerGroupHeartbeatRequest -> ConsumerGroupHeartbeatResponse;
    ConsumerGroupDescribe = 69, 0..=1, flexible 0,
        ConsumerGroupDescribeRequest -> ConsumerGroupDescribeResponse;
    ListConfigResources = 74, 0..=1, flexible 0,
        ListConfigResourcesRequest -> ListConfigResourcesResponse;
    DescribeTopicPartitions = 75, 0..=0, flexible 0,
        DescribeTopicPartitionsRequest -> DescribeTopicPartitionsResponse;
    ShareGroupHeartbeat = 76, 1..=1, flexible 0,
        ShareGroupHeartbeatRequest -> ShareGroupHeartbeatResponse;
    ShareGroupDescribe = 77, 1..=1, flexible 0,
        ShareGroupDescribeRequest -> ShareGroupDescribeResponse;
    ShareFetch = 78, 1..=2, flexible 0,
        ShareFetchRequest -> ShareFetchResponse;
    ShareAcknowledge = 79, 1..=2, flexible 0,
        ShareAcknowledgeRequest -> ShareAcknowledgeResponse;
    DescribeShareGroupOffsets = 90, 0..=1, flexible 0,
        DescribeShareGroupOffsetsRequest -> DescribeShareGroupOffsetsResponse;
    AlterShareGroupOffsets = 91, 0..=0, flexible 0,
        AlterShareGroupOffsetsRequest -> AlterShareGroupOffsetsResponse;
    DeleteShareGroupOffsets = 92, 0..=0, flexible 0,
        DeleteShareGroupOffsetsRequest -> DeleteShareGroupOffsetsResponse;
}

impl ApiKey {
    /// The versions that an `ApiVersions` response lists for this API. For `Produce`, the range
    /// starts at version 0, although Tidelog doesn't serve the oldest versions. Older releases of
    /// librdkafka stop compressing if version 0 is not listed (KAFKA-18659).
    #[must_use]
    pub const fn advertised_versions(self) -> RangeInclusive<i16> {
        match self {
            Self::Produce => 0..=*self.versions().end(),
            _ => self.versions(),
        }
    }

    pub(crate) const fn is_flexible(self, version: i16) -> bool {
        version >= self.first_flexible_version()
    }
}

impl fmt::Display for ApiKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
