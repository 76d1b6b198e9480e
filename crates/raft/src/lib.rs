//! Replication for Tidelog: thousands of Raft groups per broker, built on openraft.
//!
//! Raft keeps a log identical on several nodes. They elect a leader, the leader replicates its
//! entries, and an entry is committed once a majority has stored it. Every node applies the
//! committed entries, in order, to a deterministic state machine. Section numbers below refer to
//! the Raft paper (Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm",
//! extended version) and to Ongaro's thesis ("Consensus: Bridging Theory and Practice").
//!
//! openraft implements that protocol. This crate supplies its storage ([`tidelog_log`]), its state
//! machines ([`tidelog_state`]) and its network, and adds fast failover, quiescence and repair. No
//! other crate depends on openraft, and none of its types appear in this crate's API.
//!
//! # Actors
//!
//! Each broker runs one [`Node`], which hosts one replica of each Raft group assigned to it. There
//! are three kinds of Raft group:
//!
//! - A [`Partition`] stores records. Its Raft log *is* its record log, so records are written once.
//! - The [`Metadata`] Raft group stores brokers, topics and replica assignments, like the KRaft
//!   quorum (KIP-500, KIP-595).
//! - A [`Coordinator`] stores consumer groups and their committed offsets.
//!
//! Unlike Kafka, partitions use Raft too. There is no in-sync replica set: a write needs any
//! majority, and the replicas elect their own leader without the controller. Leaders push entries
//! as in the paper, whereas Kafka's followers pull them. The Raft term is the leader epoch
//! (KIP-101).
//!
//! The replicas on a node share its connections, failure detector, vote journal, cache and
//! background tasks.
//!
//! # Writes
//!
//! 1. The broker calls [`Partition::enqueue`] on the leader, which queues the batch for the
//!    partition's sequencer task.
//! 2. The sequencer checks the producer's epoch and sequence number (KIP-98), packs the waiting
//!    batches into one entry, and proposes it. It keeps several entries in flight (thesis 10.2.2).
//! 3. The leader's log assigns offsets and writes the entry. At the same time, the leader sends the
//!    entry to its followers (thesis 10.2.1).
//! 4. Each follower verifies the checksums, writes the entry, and acks after its fsync.
//! 5. When a majority has acked, the entry is committed (paper 5.3). Applying it advances the high
//!    watermark, and the sequencer then returns the offsets to the producers.
//!
//! Metadata and coordinator commands skip the sequencer and are otherwise replicated the same way.
//!
//! # Reads
//!
//! [`Partition::read`] reads the local log up to the high watermark, without contacting other
//! nodes. It may be stale, but it never returns an uncommitted record. A caller that needs the
//! latest state first calls [`Partition::linearize`], which confirms leadership with a quorum and
//! waits for the commit index to be applied (ReadIndex, thesis 6.4). We don't use lease reads
//! (thesis 6.4.1), so clock skew cannot cause a stale result.
//!
//! # Elections
//!
//! Elections follow the paper (5.2, 5.4.1), with pre-vote (thesis 9.6, KIP-996) and leadership
//! transfer (thesis 3.10). We depart from it in four ways:
//!
//! - **Fast failover.** Nodes probe each other. When a node fails, the followers of its leaders
//!   campaign in a fixed order, once a quorum agrees that the leader is gone. Randomized election
//!   timeouts are only the fallback, so they can be long.
//! - **Coalesced heartbeats.** One heartbeat per pair of nodes replaces the heartbeats and timers
//!   of all their Raft groups. An idle Raft group then costs nothing: it is *quiesced*.
//! - **Readiness.** A leader that loses its quorum doesn't step down (compare thesis 6.2), but
//!   stops serving after 2 s. A new leader starts serving only after it has applied an entry of its
//!   own term (paper 8), so the high watermark that consumers see never moves back (compare
//!   KIP-207). See [`Leadership::ready`].
//! - **Restarts.** A restarted leader campaigns only once it is known to have kept every entry that
//!   it acked.
//!
//! # Membership and snapshots
//!
//! A new replica joins as a learner and is promoted by joint consensus once it has caught up (paper
//! 6, thesis 4.2.1). See [`Partition::step_towards`].
//!
//! A snapshot (paper 7) is the checkpoint that the log stores at the start of each segment. For a
//! partition it holds producer state and offsets, but no records. The log is purged only as far as
//! retention allows, so a new replica receives the oldest checkpoint and then all retained entries.
//!
//! # Disk faults
//!
//! Raft assumes that a node never loses what it has stored (thesis 3.8). Real disks do, so:
//!
//! - A scrubber rereads all logs, and repairs corrupt closed segments from other replicas.
//! - A replica whose log starts after the replicated log start offset has lost its oldest segments. It
//!   fetches those records from another replica, and until then sends no snapshot.
//! - A replica with other corruption is quarantined ([`Error::Quarantined`]) until it has copied
//!   the leader's whole log ([`Node::repair`]). So is a replica that acked before fsync and then
//!   lost power.
//! - A replica that may have lost acked entries, for example with a torn tail, doesn't vote for a
//!   candidate that lacks them. It waits for absent voters without a timeout ([`Node::waits`]).
//! - If a majority is lost permanently, an operator can continue from one replica
//!   ([`Node::recover`]), which may lose acked records.
//!
//! # Invariants
//!
//! - A term has at most one leader.
//! - A producer gets an ack only after a majority has synced the entry. A topic can opt out of the
//!   fsync, but not of the majority.
//! - A vote is saved only after all earlier appends are durable.
//! - A running replica applies entries in index order without gaps, and its high watermark and log
//!   start offset never decrease.
//! - Consumers read only below the high watermark.
//! - A move removes a voter only after a majority of the new voters has reported a complete log.
//! - Every copy, repair, move and compaction reserves its disk space first.
//! - A failed fsync is never retried. It stops the replica.
//! - No safety property depends on a wall clock or a lease.
//!
//! # Modules
//!
//! | Module | Contents |
//! |---|---|
//! | `node` | Opens replicas, and runs background tasks and recovery |
//! | `partition`, `metadata`, `coordinator` | The handles that the broker uses |
//! | `replica` | One openraft instance: leadership, failover, liveness, membership changes |
//! | `link` | Connections, failure detection and the gRPC service |
//! | `store` | openraft's log storage and state machine |
//! | `throttle` | Rate limits for background work |
//! | `config` | openraft's types and settings |
//! | `runtime` | The async runtime that openraft runs on |
//! | `environment` | Clock, executor and ticker |
//!
//! Each module imports only from the rows below it.

mod config;
mod coordinator;
mod environment;
mod follower_reads;
mod link;
mod metadata;
mod node;
mod partition;
mod replica;
mod runtime;
mod signals;
mod store;
mod throttle;

pub use coordinator::Coordinator;
pub use environment::Environment;
pub use environment::clock::{Clock, SystemClock};
pub use environment::connector::{BoxedIo, Connector, Dial, Io, Lookup, TcpConnector};
pub use environment::executor::compute;
pub use environment::executor::{
    Executor, InlineExecutor, Job, ThreadExecutor, run as run_blocking,
};
pub use environment::hooks::{RecoveryEvent, SimulationHooks};
pub use environment::ticker::Ticker;
pub use link::decoders;
pub use link::handshake::{PeerIdentity, handshake};
pub use link::peer::PeerStatus;
pub use link::reachability::OneWayLink;
pub use link::server::{Introduce, RaftServer};
pub use metadata::Metadata;
pub use node::Node;
pub use node::bootstrap::Bootstrap;
pub use node::compaction::{COMPACT_DECOMPRESS_BYTES_MAX, CompactionConfig};
pub use node::error::Error;
pub use node::recovery::repair::{RepairError, RepairStats};
pub use node::recovery::scrub::{QuarantineRequest, ScrubConfig, ScrubReport};
pub use node::recovery::unsafe_recovery::{LogStatus, RecoverError, RecoveryLock};
pub use node::settings::NodeConfig;
pub use node::status::Stats;
pub use partition::read::ReadError;
pub use partition::sequencing::requests::{Appended, ProposeError};
pub use partition::settings::{Configs, PartitionConfig};
pub use partition::watermarks::Watermarks;
pub use partition::{Partition, PendingAppend};
pub use replica::commands::CommandError;
pub use replica::leadership::{Leadership, Role};
pub use replica::reconfigure::{MemberError, MemberStep, Target};
pub use replica::status::RaftStatus;
pub use replica::transfer::TransferError;
pub use signals::Signals;
pub use store::disk_space::{DiskSpace, StorageFault};
pub use store::group_changes::GroupChange;
pub use store::log_store::REPLICA_CLOSED;
pub use store::machines::Progress;
pub use store::space_budget::NoSpace;
pub use throttle::Throttle;
pub use throttle::background::{BackgroundLimits, ReadPause};
pub use tidelog_log::Read;
