//! Error codes: Kafka's names, numbers and meaning where Kafka has one.

use std::fmt;

/// How a caller should react to an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// Retry the same request after a backoff.
    Retry,
    /// Refresh the metadata and send the request to another broker.
    Redirect,
    /// The request is invalid. Retrying it will not help.
    Invalid,
    /// Data was corrupted on disk or in transit.
    Corrupt,
    /// The component that returned the error cannot be used any more.
    Fatal,
}

macro_rules! error_codes {
    ($($(#[$doc:meta])* $variant:ident = $number:literal, $name:literal, $kind:ident;)*) => {
        /// An error code of the native API. Numbers below 1000 are Kafka's, the others are
        /// Tidelog's own.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[non_exhaustive]
        pub enum ErrorCode {
            $($(#[$doc])* $variant,)*
        }

        impl ErrorCode {
            /// All codes.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)*];

            /// The number on the wire.
            #[must_use]
            pub const fn number(self) -> i32 {
                match self { $(Self::$variant => $number,)* }
            }

            /// The name, as Kafka writes it.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }

            /// How the caller should react to this error.
            #[must_use]
            pub const fn kind(self) -> Kind {
                match self { $(Self::$variant => Kind::$kind,)* }
            }

            /// The code with this number; `None` when this version does not know it.
            #[must_use]
            pub const fn from_number(number: i32) -> Option<Self> {
                match number { $($number => Some(Self::$variant),)* _ => None }
            }
        }
    };
}

error_codes! {
    /// An unexpected error that has no more specific code.
    UnknownServerError = -1, "UNKNOWN_SERVER_ERROR", Fatal;
    /// The offset is below the log start offset or above the high watermark.
    OffsetOutOfRange = 1, "OFFSET_OUT_OF_RANGE", Invalid;
    /// A batch fails its checksum or is malformed.
    CorruptMessage = 2, "CORRUPT_MESSAGE", Corrupt;
    /// The topic or the partition does not exist.
    UnknownTopicOrPartition = 3, "UNKNOWN_TOPIC_OR_PARTITION", Invalid;
    /// The partition currently has no leader.
    LeaderNotAvailable = 5, "LEADER_NOT_AVAILABLE", Retry;
    /// This broker does not lead the partition.
    NotLeader = 6, "NOT_LEADER_OR_FOLLOWER", Redirect;
    /// The request timed out. A write may or may not have taken effect.
    RequestTimedOut = 7, "REQUEST_TIMED_OUT", Retry;
    /// The broker is not up.
    BrokerNotAvailable = 8, "BROKER_NOT_AVAILABLE", Retry;
    /// The batch is larger than `max.message.bytes`.
    MessageTooLarge = 10, "MESSAGE_TOO_LARGE", Invalid;
    /// The consumer group's coordinator is still loading its state from its log.
    CoordinatorLoadInProgress = 14, "COORDINATOR_LOAD_IN_PROGRESS", Retry;
    /// The consumer group's coordinator currently has no leader.
    CoordinatorNotAvailable = 15, "COORDINATOR_NOT_AVAILABLE", Retry;
    /// This broker is not the consumer group's coordinator.
    NotCoordinator = 16, "NOT_COORDINATOR", Redirect;
    /// The topic name is invalid.
    InvalidTopic = 17, "INVALID_TOPIC_EXCEPTION", Invalid;
    /// The consumer group id is invalid.
    InvalidGroupId = 24, "INVALID_GROUP_ID", Invalid;
    /// The member is not in the consumer group. Its session may have expired, or it was replaced.
    UnknownMemberId = 25, "UNKNOWN_MEMBER_ID", Invalid;
    /// The session timeout is out of bounds.
    InvalidSessionTimeout = 26, "INVALID_SESSION_TIMEOUT", Invalid;
    /// The metadata of an offset commit is too long.
    InvalidCommitOffsetSize = 28, "INVALID_COMMIT_OFFSET_SIZE", Invalid;
    /// The topic does not accept the type or the value of a timestamp.
    InvalidTimestamp = 32, "INVALID_TIMESTAMP", Invalid;
    /// A topic with this name already exists.
    TopicAlreadyExists = 36, "TOPIC_ALREADY_EXISTS", Invalid;
    /// The number of partitions is out of bounds.
    InvalidPartitions = 37, "INVALID_PARTITIONS", Invalid;
    /// The replication factor is zero or exceeds the number of brokers.
    InvalidReplicationFactor = 38, "INVALID_REPLICATION_FACTOR", Invalid;
    /// The replica assignment is empty, is too long, or lists an unknown or duplicate broker.
    InvalidReplicaAssignment = 39, "INVALID_REPLICA_ASSIGNMENT", Invalid;
    /// A configuration key is unknown or its value out of bounds.
    InvalidConfig = 40, "INVALID_CONFIG", Invalid;
    /// This broker is not the controller, which is the leader of the metadata Raft group.
    NotController = 41, "NOT_CONTROLLER", Redirect;
    /// The request is malformed.
    InvalidRequest = 42, "INVALID_REQUEST", Invalid;
    /// The batch's sequence number does not follow that of the producer's last batch.
    OutOfOrderSequence = 45, "OUT_OF_ORDER_SEQUENCE_NUMBER", Invalid;
    /// The producer resent a batch that was already appended, but so long ago that the broker no
    /// longer knows its offset.
    DuplicateSequence = 46, "DUPLICATE_SEQUENCE_NUMBER", Invalid;
    /// A newer instance of the producer exists.
    InvalidProducerEpoch = 47, "INVALID_PRODUCER_EPOCH", Fatal;
    /// The disk of the partition failed.
    StorageError = 56, "KAFKA_STORAGE_ERROR", Retry;
    /// The partition has no state for the producer id. The producer must bump its epoch.
    UnknownProducerId = 59, "UNKNOWN_PRODUCER_ID", Invalid;
    /// An earlier reassignment of the partition is still in progress.
    ReassignmentInProgress = 60, "REASSIGNMENT_IN_PROGRESS", Retry;
    /// The consumer group still has members.
    NonEmptyGroup = 68, "NON_EMPTY_GROUP", Invalid;
    /// The consumer group does not exist.
    GroupIdNotFound = 69, "GROUP_ID_NOT_FOUND", Invalid;
    /// The batch's codec is unknown to the broker.
    UnsupportedCompression = 76, "UNSUPPORTED_COMPRESSION_TYPE", Invalid;
    /// The high watermark of a new leader is not known yet.
    OffsetNotAvailable = 78, "OFFSET_NOT_AVAILABLE", Retry;
    /// The consumer group has reached its maximum number of members.
    GroupMaxSizeReached = 81, "GROUP_MAX_SIZE_REACHED", Invalid;
    /// Another static member has joined with the same instance id.
    FencedInstanceId = 82, "FENCED_INSTANCE_ID", Fatal;
    /// A member of the consumer group is subscribed to the topic.
    GroupSubscribedToTopic = 86, "GROUP_SUBSCRIBED_TO_TOPIC", Invalid;
    /// A record breaks a rule of its topic.
    InvalidRecord = 87, "INVALID_RECORD", Invalid;
    /// The feature level was not changed: a broker does not support the new level, or it is lower
    /// than the current one.
    FeatureUpdateFailed = 96, "FEATURE_UPDATE_FAILED", Invalid;
    /// No topic has this id.
    UnknownTopicId = 100, "UNKNOWN_TOPIC_ID", Retry;
    /// The request was meant for another cluster.
    InconsistentClusterId = 104, "INCONSISTENT_CLUSTER_ID", Invalid;
    /// The partition is not assigned to this member of the consumer group.
    FencedMemberEpoch = 110, "FENCED_MEMBER_EPOCH", Invalid;
    /// The member's assignment has changed. The next heartbeat returns the new one.
    StaleMemberEpoch = 113, "STALE_MEMBER_EPOCH", Retry;
    /// The topic pattern does not parse.
    InvalidRegularExpression = 128, "INVALID_REGULAR_EXPRESSION", Invalid;
    /// The broker has reached one of its resource limits.
    ResourceExhausted = 1000, "RESOURCE_EXHAUSTED", Retry;
    /// The disk is full. Reads still work.
    StorageFull = 1001, "STORAGE_FULL", Retry;
    /// The cluster has not finished bootstrapping.
    ClusterNotFormed = 1002, "CLUSTER_NOT_FORMED", Retry;
    /// The replica found corruption and is quarantined.
    ReplicaQuarantined = 1003, "REPLICA_QUARANTINED", Retry;
    /// The request uses a kind of group, member or feature that this version does not support.
    Unsupported = 1004, "UNSUPPORTED", Invalid;
    /// The caller lacks a permission on the topic.
    TopicAuthorizationFailed = 29, "TOPIC_AUTHORIZATION_FAILED", Invalid;
    /// The caller lacks a permission on the consumer group.
    GroupAuthorizationFailed = 30, "GROUP_AUTHORIZATION_FAILED", Invalid;
    /// The caller lacks a permission on the cluster.
    ClusterAuthorizationFailed = 31, "CLUSTER_AUTHORIZATION_FAILED", Invalid;
    /// The generation of a classic consumer group has ended. The member must rejoin.
    IllegalGeneration = 22, "ILLEGAL_GENERATION", Invalid;
    /// The members of the consumer group use another protocol.
    InconsistentGroupProtocol = 23, "INCONSISTENT_GROUP_PROTOCOL", Invalid;
    /// A classic consumer group is rebalancing. The member must rejoin.
    RebalanceInProgress = 27, "REBALANCE_IN_PROGRESS", Invalid;
    /// The client's leader epoch is older than the broker's.
    FencedLeaderEpoch = 74, "FENCED_LEADER_EPOCH", Redirect;
    /// The client's leader epoch is newer than the broker's.
    UnknownLeaderEpoch = 75, "UNKNOWN_LEADER_EPOCH", Retry;
    /// Another static member with the same instance id is still running.
    UnreleasedInstanceId = 111, "UNRELEASED_INSTANCE_ID", Invalid;
    /// The broker has no partition assignor with this name.
    UnsupportedAssignor = 112, "UNSUPPORTED_ASSIGNOR", Invalid;
    /// The broker's `security.authorization` is `off`.
    SecurityDisabled = 54, "SECURITY_DISABLED", Invalid;
    /// The caller has used up one of its quotas.
    QuotaExceeded = 89, "THROTTLING_QUOTA_EXCEEDED", Retry;
    /// The user, token, queue, exchange, schema or event does not exist.
    ResourceNotFound = 91, "RESOURCE_NOT_FOUND", Invalid;
    /// The user already exists, or the queue exists with other settings.
    DuplicateResource = 92, "DUPLICATE_RESOURCE", Invalid;
    /// The user name or password is not allowed.
    UnacceptableCredential = 93, "UNACCEPTABLE_CREDENTIAL", Invalid;
    /// The caller's credentials are missing or wrong.
    Unauthenticated = 1005, "UNAUTHENTICATED", Invalid;
    /// The credential of an open call has expired or was revoked. A new call authenticates again.
    ReauthenticationRequired = 1006, "REAUTHENTICATION_REQUIRED", Retry;
    /// The queue is at its maximum length, or has too many delayed records.
    QueueFull = 1007, "QUEUE_FULL", Invalid;
    /// Another connection or consumer has exclusive use of the queue.
    QueueLocked = 1008, "QUEUE_LOCKED", Invalid;
    /// A condition of an append does not hold.
    ConditionFailed = 1009, "CONDITION_FAILED", Invalid;
    /// The schema does not parse, or is above a limit.
    InvalidSchema = 1010, "INVALID_SCHEMA", Invalid;
    /// The schema breaks the compatibility level of its subject.
    IncompatibleSchema = 1011, "INCOMPATIBLE_SCHEMA", Invalid;
    /// The request does not fit the state of the producer's transaction.
    InvalidTxnState = 48, "INVALID_TXN_STATE", Invalid;
    /// The transactional id has expired, or belongs to another producer id.
    InvalidProducerIdMapping = 49, "INVALID_PRODUCER_ID_MAPPING", Invalid;
    /// The transaction timeout exceeds the broker's `transactions.timeout_max`.
    InvalidTransactionTimeout = 50, "INVALID_TRANSACTION_TIMEOUT", Invalid;
    /// The previous transaction of the transactional id has not finished ending.
    ConcurrentTransactions = 51, "CONCURRENT_TRANSACTIONS", Retry;
    /// The caller lacks a permission on the transactional id.
    TransactionalIdAuthorizationFailed = 53, "TRANSACTIONAL_ID_AUTHORIZATION_FAILED", Invalid;
    /// An open transaction is about to change the committed offset.
    UnstableOffsetCommit = 88, "UNSTABLE_OFFSET_COMMIT", Retry;
    /// Another producer has taken over the transactional id.
    ProducerFenced = 90, "PRODUCER_FENCED", Fatal;
    /// The transactional id does not exist.
    TransactionalIdNotFound = 105, "TRANSACTIONAL_ID_NOT_FOUND", Invalid;
    /// The transaction cannot commit. The producer must abort it, and can then begin another.
    TransactionAbortable = 120, "TRANSACTION_ABORTABLE", Invalid;
    /// The broker has lost its data, and waits for its disk or a replacement.
    BrokerWiped = 1012, "BROKER_WIPED", Retry;
    /// The topic is read-only, or is a mirror that has not been promoted.
    PolicyViolation = 44, "POLICY_VIOLATION", Invalid;
    /// A mirror's source is unreachable, misconfigured or has refused a request.
    MirrorSourceFailed = 1013, "MIRROR_SOURCE_FAILED", Invalid;
    /// The object store is not configured, cannot be used, or lacks what a restore needs.
    RemoteStorageFailed = 1014, "REMOTE_STORAGE_FAILED", Invalid;
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_unique_and_lead_back() {
        for code in ErrorCode::ALL {
            assert_eq!(ErrorCode::from_number(code.number()), Some(*code));
        }
        assert_eq!(ErrorCode::from_number(31_337), None);
    }
}
