//! The openraft setup: its type configuration, log entry type and settings.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::entry::RaftEntry;
use openraft::impls::{self, leader_id_std};
use openraft::{EntryPayload, Membership, OptionalSend, RaftTypeConfig, SnapshotPolicy};
use smallvec::SmallVec;
use tidelog_log as log;
use tidelog_state::{group, partition, transaction};
use tidelog_types::batch::Info;
use tidelog_types::{LogIndex, LogPosition, NodeId, Offset, Term, Timestamp, canary};

use crate::runtime::Runtime;

/// The type configuration of all Raft groups, so that openraft is compiled only once. Each kind of
/// Raft group uses its own variants of `Proposal` and `Outcome`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TypeConfig;

impl RaftTypeConfig for TypeConfig {
    type D = Proposal;
    type R = Outcome;
    type NodeId = NodeId;
    // openraft stores no data about a node, such as its address, in membership entries. Addresses
    // come from the broker registry instead.
    type Node = ();
    type Term = u64;
    // Allow one leader per term, as in the Raft paper, so that the term can serve as the leader
    // epoch. openraft's default allows several.
    type LeaderId = leader_id_std::LeaderId<u64, NodeId>;
    type Vote = impls::Vote<Self::LeaderId>;
    type Membership = Members;
    type MembershipEdit = impls::ChangeMembers<NodeId, ()>;
    type Payload = Payload;
    type Entry = Entry;
    type Responder<T: OptionalSend + 'static> = impls::ProgressResponder<Self, T>;
    type Batch<T: OptionalSend + 'static> = impls::InlineBatch<T>;
    type AsyncRuntime = Runtime;
    type ErrorSource = impls::BoxedErrorSource;
}

pub(crate) type LogId = openraft::type_config::alias::LogIdOf<TypeConfig>;
pub(crate) type LeaderId = openraft::type_config::alias::CommittedLeaderIdOf<TypeConfig>;
pub(crate) type Vote = openraft::type_config::alias::VoteOf<TypeConfig>;
pub(crate) type StoredMembership = openraft::type_config::alias::StoredMembershipOf<TypeConfig>;
pub(crate) type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<TypeConfig>;
pub(crate) type Snapshot = openraft::type_config::alias::SnapshotOf<TypeConfig, SnapshotData>;
pub(crate) type Members = Membership<NodeId, ()>;
pub(crate) type Payload = EntryPayload<Proposal, Members>;

/// The application data in a log entry.
#[derive(Clone, Debug)]
pub(crate) enum Proposal {
    /// Record batches of a partition.
    Records(Records),
    /// A command for the Raft group's state machine.
    Command {
        /// The leader's wall clock at the time of the proposal.
        append_time: Timestamp,
        /// The command, in the state machine's own encoding.
        body: Bytes,
    },
}

/// Record batches that a partition's leader has checked and packed into one log entry.
#[derive(Clone, Debug)]
pub(crate) struct Records {
    /// The leader's wall clock at the time of the proposal.
    pub(crate) append_time: Timestamp,
    /// The proposal's sequence number, which the leader counts up within its term. If a proposal is
    /// rejected, its number is missing from the log, and the log assigns no offsets to the records
    /// after that gap. So a later batch cannot take effect once an earlier batch has been rejected.
    pub(crate) ordinal: u64,
    /// The batch headers. Their offsets are assigned when the entry is appended to the log.
    pub(crate) batches: SmallVec<Info, 1>,
    /// The batches, or their location on disk. Applying an entry never reads them.
    pub(crate) body: log::Body,
    /// For a compacted entry, the size and checksum of each batch as it was first appended.
    pub(crate) original: Option<SmallVec<log::Part, 1>>,
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Records(records) => {
                write!(f, "records(ordinal={}, batches={})", records.ordinal, records.batches.len())
            }
            Self::Command { body, .. } => write!(f, "command(bytes={})", body.len()),
        }
    }
}

/// The result of applying an entry, which is returned to its proposer.
#[derive(Clone, Debug, derive_more::Display)]
#[display("{self:?}")]
pub(crate) enum Outcome {
    /// No result: the entry is a no-op or a membership change in the metadata log or a consumer
    /// group coordinator's log.
    None,
    /// The result from a partition's state machine.
    Partition(partition::Outcome),
    /// The result from the metadata state machine.
    Metadata(Result<tidelog_metadata::Outcome, tidelog_state::Rejection>),
    /// The result from a coordinator's state machine.
    Group(Result<group::Outcome, group::Rejection>),
    /// The result of a transaction command on a coordinator.
    Transaction(Result<transaction::Outcome, group::Rejection>),
}

/// A log entry in the form that openraft uses.
#[derive(Clone, Debug, derive_more::Display)]
#[display("{}:{payload}", self.position())]
pub(crate) struct Entry {
    leader: LeaderId,
    index: u64,
    /// The entry's contents: a no-op, a membership change, or application data.
    pub(crate) payload: Payload,
    /// The entry's header as it is stored on disk. `None` unless the entry was read from the log.
    pub(crate) header: Option<log::Header>,
    /// The running checksum of the leader's log, up to and including this entry. If the follower
    /// computes a different checksum for its own log, the two logs have diverged.
    pub(crate) expect_chain: Option<u32>,
}

impl Entry {
    /// An entry at a known position.
    pub(crate) fn at(position: LogPosition, payload: Payload) -> Self {
        Self {
            leader: LeaderId::new(position.term.0),
            index: position.index.0,
            payload,
            header: None,
            expect_chain: None,
        }
    }

    /// The size of the entry's record batches.
    pub(crate) fn record_bytes(&self) -> usize {
        let EntryPayload::Normal(Proposal::Records(records)) = &self.payload else { return 0 };
        records.batches.iter().map(|batch| batch.bytes as usize).sum()
    }

    /// The entry's term and index.
    pub(crate) fn position(&self) -> LogPosition {
        LogPosition { term: Term(self.leader.term), index: LogIndex(self.index) }
    }
}

impl RaftEntry for Entry {
    type CommittedLeaderId = LeaderId;
    type Payload = Payload;

    fn new(log_id: LogId, payload: Payload) -> Self {
        Self::at(position(&log_id), payload)
    }

    fn log_id_parts(&self) -> (&LeaderId, u64) {
        (&self.leader, self.index)
    }

    fn get_membership(&self) -> Option<Members> {
        match &self.payload {
            EntryPayload::Membership(members) => Some(members.clone()),
            EntryPayload::Blank | EntryPayload::Normal(_) => None,
        }
    }
}

/// A Raft snapshot. That of a compacted partition also includes the records before its checkpoint.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotData {
    pub(crate) checkpoint: log::Checkpoint,
    /// The base offsets of the sender's segments with those records.
    pub(crate) segments: Vec<Offset>,
    /// The size of those segments, or 0 if the sender did not report it.
    pub(crate) segment_bytes: u64,
    /// The receiver's copy of them, unless its log has them already.
    pub(crate) copy: Option<Arc<log::CopiedLog>>,
}

impl SnapshotData {
    pub(crate) fn with_records_of(log: &log::Log, checkpoint: log::Checkpoint) -> Self {
        let end = checkpoint.frontier.next_offset;
        let segments = log.snapshot_segments(end);
        let segment_bytes = segments.first().map_or(0, |start| log.bytes_of(*start..end));
        Self { checkpoint, segments, segment_bytes, copy: None }
    }

    /// The offset at which the receiver's log will start.
    pub(crate) fn first_offset(&self) -> Offset {
        self.segments.first().copied().unwrap_or(self.checkpoint.frontier.next_offset)
    }
}

impl From<log::Checkpoint> for SnapshotData {
    fn from(checkpoint: log::Checkpoint) -> Self {
        Self { checkpoint, segments: Vec::new(), segment_bytes: 0, copy: None }
    }
}

/// Converts openraft's log id to a log position.
pub(crate) fn position(log_id: &LogId) -> LogPosition {
    LogPosition { term: Term(log_id.leader_id.term), index: LogIndex(log_id.index) }
}

/// Converts a log position to openraft's log id.
pub(crate) fn log_id(position: LogPosition) -> LogId {
    LogId::new(LeaderId::new(position.term.0), position.index.0)
}

/// Converts openraft's vote (a term, a candidate, and whether that candidate won) to the form that
/// is stored in `votes.log`.
pub(crate) fn stored_vote(vote: &Vote) -> log::Vote {
    log::Vote {
        term: Term(vote.leader_id.term),
        node: Some(vote.leader_id.voted_for),
        committed: vote.committed,
    }
}

/// Converts a stored vote to openraft's. Returns `None` if the vote names no candidate.
pub(crate) fn raft_vote(vote: &log::Vote) -> Option<Vote> {
    let node = vote.node?;
    Some(if vote.committed {
        Vote::new_committed(vote.term.0, node)
    } else {
        Vote::new(vote.term.0, node)
    })
}

/// The maximum number of entries in one append request. Their total size is limited separately,
/// when they are read from the log.
const PAYLOAD_ENTRIES_MAX: u64 = 256;

/// How long a snapshot may take to send and install.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(30);

/// Builds the openraft settings for one Raft group. If `elects` is true, openraft starts an
/// election by itself when its election timer expires.
pub(crate) fn raft_settings(
    name: String,
    heartbeat: Duration,
    election: Range<Duration>,
    elects: bool,
) -> Arc<openraft::Config> {
    let millis = |duration: Duration| duration.as_millis() as u64;
    Arc::new(openraft::Config {
        cluster_name: name,
        heartbeat_interval: millis(heartbeat),
        election_timeout_min: millis(election.start),
        election_timeout_max: millis(election.end),
        max_payload_entries: PAYLOAD_ENTRIES_MAX,
        install_snapshot_timeout: millis(SNAPSHOT_TIMEOUT),
        // Turn off openraft's periodic snapshots. Our log already saves the state machine's state
        // whenever a segment rolls, and that checkpoint serves as the snapshot. We ask openraft for
        // a snapshot only when old segments are due for deletion.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: 0,
        replication_lag_threshold: u64::MAX,
        // Replicate while the leader's own fsync is still in progress (Raft thesis, section
        // 10.2.1).
        broadcast_submitted_on_append: Some(true),
        // By default, a restarted leader campaigns at once, even with elections turned off. It must
        // not, because it may have discarded acked entries (see `catch_up_barrier`).
        enable_leader_restore: Some(canary!(LeaderRestored)),
        enable_elect: elects,
        // The leader sends heartbeats from a timer of our own (see `replica::heartbeat`).
        enable_tick: false,
        // Pre-vote keeps a node that rejoins after a network partition from deposing the leader
        // (Raft thesis, section 9.6).
        enable_pre_vote: Some(true),
        // openraft allocates a buffer for its statistics in every Raft group. We don't use them, so
        // keep the buffer as small as possible.
        log_stage_capacity: Some(1),
        // Allow a follower's log to get shorter, as it does when the follower's disk loses the last
        // entries. The leader then resends the lost entries. Until they arrive, the follower votes
        // only for candidates that have them (see `catch_up_barrier`). A voter that lost its whole
        // disk instead rejoins under a new node id.
        allow_log_reversion: Some(true),
        ..openraft::Config::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// With openraft's default leader id, votes for two nodes in one term are ordered. Both nodes
    /// could then lead that term, and one leader epoch would identify two different logs.
    #[test]
    fn votes_for_two_nodes_in_one_term_exclude_each_other() {
        let vote = |term, broker| Vote::new(term, NodeId::new(broker, 1));
        assert_eq!(vote(1, 1).partial_cmp(&vote(1, 2)), None);
        assert!(vote(1, 2) < vote(2, 1));
    }
}
