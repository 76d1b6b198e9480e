//! Deliberately injected bugs ("canaries"), which prove that the tests can catch them.
//!
//! Only builds with `--cfg tidelog_faults` contain the bugs. In all other builds,
//! [`canary!`](crate::canary!) is the constant `false`.

use std::sync::OnceLock;

/// The environment variable that injects a bug by name, so that any test can be run against it.
pub const VARIABLE: &str = "TIDELOG_CANARY";

/// A bug that can be injected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Canary {
    /// A flush completes without its fdatasync.
    AckBeforeFsync,
    /// A write that failed because the disk is full is treated as successful.
    FullDiskAcked,
    /// A Raft vote is never written to disk.
    VoteNotSaved,
    /// A Raft vote is saved before the log entries that were appended earlier are on disk.
    VoteOvertakesAppend,
    /// A restarted leader campaigns at once, even if it may have lost acked entries.
    LeaderRestored,
    /// An entry's records are accepted even though an earlier proposal of the same leader is
    /// missing from the log.
    OrdinalNotChecked,
    /// Consumers can read records above the high watermark.
    ReadAboveCommit,
    /// After a restart, a replica trusts its saved commit index even if its log ends before that
    /// index.
    SavedCommitTrusted,
    /// A partition's checkpoints omit the producer state.
    ProducersForgotten,
    /// A new leader starts without the partition's producer state.
    ProducersReset,
    /// A read that continues into the next segment skips that segment's first entry.
    RollSkipsOne,
    /// The directory is not synced after a segment is created.
    SegmentNotInDirectory,
    /// Corruption of durable entries is truncated as if it were a torn tail.
    CorruptTakenForTorn,
    /// Record checksums are not verified when reading from disk.
    CrcNotChecked,
    /// A leader serves requests without a quorum confirming its leadership.
    DeposedLeaderServes,
    /// A purge deletes segments that still hold retained records.
    PurgeTakesRetained,
    /// When old segments are deleted, one segment too many is removed. Its checkpoint (snapshot),
    /// from which the remaining log should start, is lost with it.
    PurgePassesStart,
    /// A delayed offset commit moves a consumer group's offset backwards.
    CommitGoesBack,
    /// A consumer group member commits an offset that skips one record that it has not processed.
    CommitSkipsOne,
    /// An offset commit is accepted whatever its member epoch is.
    MemberEpochIgnored,
    /// A broker that lost its disk comes back under its old identity.
    WipedNodeAccepted,
    /// A reassigned replica is deleted at once, even if its Raft group still needs it.
    LeavesUnreleased,
    /// A replica that was removed and recreated votes before it has caught up.
    ForgottenLogVotes,
    /// Compaction removes a key's newest record and keeps the older ones.
    CompactionTakesNewest,
    /// A broker that was declared permanently lost can rejoin the cluster.
    LostLetIn,
    /// A broker is removed from the cluster while it still hosts replicas.
    RemovedWhileNeeded,
    /// A removed broker that restarts is not told that it was removed.
    RemovedNotTold,
    /// A replica that acknowledged unsynced entries votes after a power loss, before it has caught
    /// up.
    PowerLossForgotten,
    /// Read-committed consumers read past the first record of an open transaction.
    OpenTransactionVisible,
    /// A partition forgets that a transaction was aborted.
    AbortForgotten,
    /// A transaction completes before its last participant has the marker.
    MarkerSkipped,
    /// A new coordinator leader does not finish the transactions that its predecessor decided.
    DecisionNotResumed,
    /// A new producer of a transactional id gets the epoch of the previous one.
    InitDoesNotFence,
    /// A partition accepts a batch after the marker of the batch's transaction.
    LateWriteAccepted,
    /// A partition writes a repeated marker, which ends the producer's next transaction.
    MarkerRepeated,
    /// A consumer group commits the offsets of an aborted transaction.
    AbortedOffsetsCommitted,
    /// A transaction stays open after its timeout.
    TransactionNeverExpires,
    /// Compaction lets aborted records supersede committed ones.
    AbortedKeysCompact,
    /// A queue lets a worker settle a record that another worker has leased since.
    StaleLeaseAccepted,
    /// An ordered queue leases a record before the earlier records of its key are finished.
    KeyOrderIgnored,
    /// A queue finishes a rejected record without writing its dead letter.
    DeadLetterDropped,
    /// The conditions of an append ignore the earlier appends that share its batch.
    ConditionIgnoresBatch,
    /// A read by key does not wait for the index to catch up with the log.
    KeyReadSkipsIndexing,
    /// A retried append is not recognized by its id.
    AppendIdIgnored,
    /// A record's TTL starts at its producer's timestamp.
    TtlFromProducerClock,
    /// A queue's length limit counts offsets instead of records.
    OffsetsCountedAsRecords,
    /// A queue that did not create its topic is not protected from retention.
    ProtectionNeedsOwnership,
    /// A record that cannot be dead-lettered keeps holding back its key.
    SetAsideBlocksKey,
    /// A redrive revives whichever record a dead letter's headers name.
    RedriveTrustsHeaders,
    /// The internal writer does not check the topic that it writes to.
    DestinationNotAuthorized,
    /// A topic with `key.hash` accepts a key in the wrong partition.
    MisplacedKeyAccepted,
    /// A replica evicts segments that have not been uploaded.
    EvictsBeforeUpload,
    /// Garbage collection deletes the objects that a later leader has uploaded.
    SweepNotFenced,
    /// Objects are deleted while the newest manifest in the bucket still names them.
    DeletesBeforeManifest,
    /// A node confirms a leader for a replica that is not running.
    AbsentReplicaConfirms,
    /// A leader serves a read because of earlier coalesced heartbeats, without asking its quorum.
    ReadTrustsHeartbeats,
    /// A follower installs a compacted partition's snapshot without copying its records, and does not
    /// notice that they are missing.
    SnapshotWithoutRecords,
    /// A replica takes the loss of its oldest segments for retention.
    LogStartTrusted,
    /// A broker writes a copy of a partition without reserving its disk space.
    CopyNotReserved,
    /// The planner ignores how full a new replica's disk is.
    MovesWithoutRoom,
    /// A producer that its partition does not know may start at any sequence, as in Kafka.
    UnknownProducerAccepted,
    /// A replica that discarded a torn tail stops waiting for absent voters after a timeout.
    TornTailTimesOut,
    /// The balancer keeps the receiver of a copy that makes no progress.
    StalledCopyKept,
    /// A replica that is still being copied counts towards the replication factor.
    LearnerCountsAsReplica,
    /// The cache evicts an entry that only the journal has.
    LateEntryEvicted,
}

impl Canary {
    /// All bugs that can be injected.
    pub const ALL: [Self; 65] = [
        Self::AckBeforeFsync,
        Self::FullDiskAcked,
        Self::VoteNotSaved,
        Self::VoteOvertakesAppend,
        Self::LeaderRestored,
        Self::OrdinalNotChecked,
        Self::ReadAboveCommit,
        Self::SavedCommitTrusted,
        Self::ProducersForgotten,
        Self::ProducersReset,
        Self::RollSkipsOne,
        Self::SegmentNotInDirectory,
        Self::CorruptTakenForTorn,
        Self::CrcNotChecked,
        Self::DeposedLeaderServes,
        Self::PurgeTakesRetained,
        Self::PurgePassesStart,
        Self::CommitGoesBack,
        Self::CommitSkipsOne,
        Self::MemberEpochIgnored,
        Self::WipedNodeAccepted,
        Self::LeavesUnreleased,
        Self::ForgottenLogVotes,
        Self::CompactionTakesNewest,
        Self::LostLetIn,
        Self::RemovedWhileNeeded,
        Self::RemovedNotTold,
        Self::PowerLossForgotten,
        Self::OpenTransactionVisible,
        Self::AbortForgotten,
        Self::MarkerSkipped,
        Self::DecisionNotResumed,
        Self::InitDoesNotFence,
        Self::LateWriteAccepted,
        Self::MarkerRepeated,
        Self::AbortedOffsetsCommitted,
        Self::TransactionNeverExpires,
        Self::AbortedKeysCompact,
        Self::StaleLeaseAccepted,
        Self::KeyOrderIgnored,
        Self::DeadLetterDropped,
        Self::ConditionIgnoresBatch,
        Self::KeyReadSkipsIndexing,
        Self::AppendIdIgnored,
        Self::TtlFromProducerClock,
        Self::OffsetsCountedAsRecords,
        Self::ProtectionNeedsOwnership,
        Self::SetAsideBlocksKey,
        Self::RedriveTrustsHeaders,
        Self::DestinationNotAuthorized,
        Self::MisplacedKeyAccepted,
        Self::EvictsBeforeUpload,
        Self::SweepNotFenced,
        Self::DeletesBeforeManifest,
        Self::AbsentReplicaConfirms,
        Self::ReadTrustsHeartbeats,
        Self::SnapshotWithoutRecords,
        Self::LogStartTrusted,
        Self::CopyNotReserved,
        Self::MovesWithoutRoom,
        Self::UnknownProducerAccepted,
        Self::TornTailTimesOut,
        Self::StalledCopyKept,
        Self::LearnerCountsAsReplica,
        Self::LateEntryEvicted,
    ];

    /// Finds a bug by name, ignoring case.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|bug| format!("{bug:?}").eq_ignore_ascii_case(name))
    }
}

static PLANTED: OnceLock<Option<Canary>> = OnceLock::new();

/// Injects a bug for the rest of this process's life.
///
/// # Panics
/// If a bug has already been injected, or any code has already checked for one.
pub fn plant(canary: Canary) {
    PLANTED.set(Some(canary)).expect("a bug is planted before anything runs");
}

/// Whether this bug is injected.
///
/// # Panics
/// If the environment names an unknown bug. The test would otherwise pass for the wrong reason.
#[must_use]
pub fn planted(canary: Canary) -> bool {
    *PLANTED.get_or_init(from_environment) == Some(canary)
}

#[expect(
    clippy::disallowed_methods,
    reason = "tests can reach a child process only through its environment"
)]
fn from_environment() -> Option<Canary> {
    let name = std::env::var(VARIABLE).ok()?;
    Some(Canary::named(&name).unwrap_or_else(|| panic!("{VARIABLE}: unknown bug {name:?}")))
}
