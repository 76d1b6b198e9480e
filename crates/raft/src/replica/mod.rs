//! One replica of a Raft group. Partitions, coordinators and the metadata all build on it.
//!
//! A [`Replica`] wraps one openraft instance and adds what openraft lacks:
//!
//! - [`leadership`] decides when a leader may serve, and [`read_index`] confirms it for a read.
//! - [`failover`] replaces a failed leader quickly, and [`transfer`] moves leadership on request.
//! - [`liveness`] replaces the heartbeats and the [`election_timer`] with the node's own.
//! - [`recovery_slots`] bounds the work after a broker has stopped or returned.
//! - [`catch_up_barrier`] and [`torn_tail`] restrict the votes of a replica that lost entries.
//! - [`divergence`] notices committed entries that an operator has given up.
//! - [`completeness`] finds out whether a replica has lost its oldest records.
//! - [`reconfigure`] changes the membership.
//! - [`snapshot`] copies the records that the snapshot of a compacted partition includes.
//!
//! Requests from peers pass through [`handler`], which applies these rules before openraft sees
//! them.

pub(crate) mod catch_up_barrier;
pub(crate) mod commands;
pub(crate) mod completeness;
pub(crate) mod divergence;
mod election_timer;
mod failover;
pub(crate) mod handle;
mod handler;
mod heartbeat;
pub(crate) mod leadership;
pub(crate) mod liveness;
mod metrics;
mod read_index;
pub(crate) mod reconfigure;
pub(crate) mod recovery_slots;
mod snapshot;
pub(crate) mod status;
pub(crate) mod torn_tail;
pub(crate) mod transfer;
mod unsafe_recovery;

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use openraft::{Raft, RaftMetrics};
use tidelog_log::{Log, VotesLog};
use tidelog_types::opaque::Opaque;
use tidelog_types::{CollectTree, NodeId, RaftGroupId};
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{debug, error};

use self::catch_up_barrier::CatchUpBarrier;
use self::completeness::RestoreFailure;
use self::divergence::Divergence;
use self::election_timer::ElectionTimer;
use self::failover::Failover;
use self::leadership::{Leadership, Role, failure, track_leadership};
use self::liveness::Liveness;
use self::metrics::latest;
use self::read_index::Rounds;
use self::recovery_slots::RecoverySlots;
use self::snapshot::Snapshots;
use self::transfer::ask_successor;
use crate::config::TypeConfig;
use crate::follower_reads::FollowerReads;
use crate::link::peers::Peers;
use crate::link::rejections::PreVoteRejections;
use crate::store::applier::Applier;
use crate::store::completion;
use crate::store::disk_space::DiskSpace;
use crate::store::log_start::LogStart;
use crate::store::log_store::LogStore;
use crate::store::machines::Progress;
use crate::store::space_budget::SpaceBudget;

/// The handles through which a replica reaches its peers and observes its node.
pub(crate) struct PeerHandles {
    pub(crate) liveness: Arc<Liveness>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) space: watch::Receiver<DiskSpace>,
    pub(crate) rejections: Arc<PreVoteRejections>,
    pub(crate) slots: Arc<RecoverySlots>,
    pub(crate) votes: Arc<VotesLog>,
    pub(crate) budget: Arc<SpaceBudget>,
    pub(crate) divergence: Arc<Divergence>,
}

/// A running openraft instance and our state around it. Clones refer to the same replica.
///
/// Methods that the node's public `async fn`s call return boxed futures. Otherwise their openraft
/// code would be compiled again in every crate that polls them.
#[derive(Clone, derive_more::Debug)]
#[debug("Replica {{ group: {group:?}, .. }}")]
pub(crate) struct Replica {
    pub(crate) group: RaftGroupId,
    pub(crate) me: NodeId,
    pub(crate) raft: Opaque<Raft<TypeConfig, Applier>>,
    pub(crate) log: Arc<Log>,
    pub(crate) start: Arc<LogStart>,
    /// Why the missing records at the start of the log could not be restored.
    pub(crate) loss: Arc<Mutex<Option<RestoreFailure>>>,
    /// Restricts voting and campaigning while this replica may be missing entries that it once
    /// acked.
    barrier: Arc<CatchUpBarrier>,
    pub(crate) divergence: Arc<Divergence>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) liveness: Arc<Liveness>,
    slots: Arc<RecoverySlots>,
    votes: Arc<VotesLog>,
    pub(crate) rejections: Arc<PreVoteRejections>,
    /// The state of the node's disk.
    space: watch::Receiver<DiskSpace>,
    election_timer: Arc<ElectionTimer>,
    failover: Arc<Failover>,
    rounds: Arc<Rounds>,
    snapshots: Arc<Snapshots>,
    pub(crate) follower_reads: Arc<FollowerReads>,
    /// Set to true to abort whatever openraft is waiting for, so that it can stop.
    closing: Arc<watch::Sender<bool>>,
}

/// Why a replica rejected an operation. Nothing was written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Rejected {
    #[error("this broker is not the leader of the Raft group")]
    NotLeader(Option<NodeId>),
    #[error("{0}")]
    Other(String),
}

impl Replica {
    /// Wraps an openraft instance, and spawns a task that tracks its leadership until it stops.
    pub(crate) fn new(
        raft: Raft<TypeConfig, Applier>,
        store: LogStore,
        barrier: CatchUpBarrier,
        progress: watch::Receiver<Progress>,
        others: PeerHandles,
        closing: watch::Sender<bool>,
    ) -> Self {
        let PeerHandles { liveness, peers, space, rejections, slots, votes, budget, divergence } =
            others;
        let (log, start) = (Arc::clone(&store.log), Arc::clone(&store.start));
        let snapshots = Arc::new(Snapshots::new(store, progress.clone(), budget));
        let (me, group) = (*raft.node_id(), log.group());
        let (sender, leadership) = watch::channel(Leadership::default());
        let is_caught_up = raft.config().enable_elect;
        let instance = raft.clone();
        let switch = Box::new(move |on| instance.runtime_config().elect(on));
        let wake_delay = Duration::from_millis(raft.config().election_timeout_min) / 2;
        let election_timer = Arc::new(ElectionTimer::new(switch, is_caught_up, wake_delay));
        let following = track_leadership(
            Arc::downgrade(&log),
            group,
            raft.clone(),
            progress,
            Arc::clone(&liveness),
            Arc::clone(&election_timer),
            sender,
        );
        let (failover, closing) = (Arc::new(Failover::new(Arc::clone(&peers))), Arc::new(closing));
        let (instance, is_closing) = (raft.clone(), closing.subscribe());
        tokio::spawn(async move {
            let successors = following.await;
            // Closing a replica fails the write that openraft is waiting for.
            if let Some(failure) = failure(&instance).filter(|_| !*is_closing.borrow()) {
                error!(%group, failure, "replica failed and is offline");
            }
            // If openraft fails while this replica leads, ask another voter to take over. The other
            // voters would not start a failover by themselves, because this node still responds to
            // their liveness probes.
            ask_successor(group, successors, &peers).await;
        });
        let barrier = Arc::new(barrier);
        let replica = Self {
            group,
            me,
            raft: Opaque::new(raft),
            log,
            start,
            loss: Arc::default(),
            barrier,
            divergence,
            leadership,
            liveness,
            slots,
            votes,
            rejections,
            space,
            election_timer,
            failover,
            rounds: Arc::default(),
            snapshots,
            follower_reads: Arc::default(),
            closing,
        };
        if !is_caught_up {
            replica.campaign_when_caught_up();
        }
        replica
    }

    /// Returns a copy of openraft's metrics. Holding a borrow instead would block openraft.
    pub(crate) fn metrics(&self) -> RaftMetrics<TypeConfig> {
        latest(&self.raft.metrics(), Clone::clone)
    }

    /// Returns the error that stopped openraft, or `None` if it is still running or was shut down
    /// on request. A closed leadership channel shows that openraft has stopped.
    pub(crate) fn failure(&self) -> Option<String> {
        let has_ended = self.leadership.has_changed().is_err();
        has_ended.then(|| failure(&self.raft)).flatten()
    }

    /// When this follower last got a message from its leader, including a coalesced heartbeat.
    pub(crate) fn heard_from_leader(&self) -> Option<Instant> {
        self.failover.heard().max(self.confirmed_claim().map(|claim| claim.time.get()))
    }

    /// Counts an entry that this leader proposes.
    pub(crate) fn count_proposal(&self) {
        self.failover.peers.traffic.proposals.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the voters.
    pub(crate) fn voters(&self) -> BTreeSet<NodeId> {
        latest(&self.raft.metrics(), |metrics| metrics.membership_config.voter_ids().collect_tree())
    }

    /// Returns the voters and learners in this replica's membership.
    pub(crate) fn all(&self) -> BTreeSet<NodeId> {
        self.metrics().membership_config.membership().nodes().map(|(node, ())| *node).collect_tree()
    }

    /// Whether this replica and `other` are the only voters. Every commit then needs this replica, and so
    /// does every change of the voters.
    pub(crate) fn is_paired_with(&self, other: NodeId) -> bool {
        latest(&self.raft.metrics(), |metrics| {
            let configs = metrics.membership_config.membership().get_joint_config();
            matches!(&configs[..], [voters] if *voters == BTreeSet::from([self.me, other]))
        })
    }

    /// Whether the voters other than the `lost` nodes still form a quorum. During a membership
    /// change (joint consensus), that takes a majority of both the old and the new voters.
    pub(crate) fn has_majority(&self, lost: &BTreeSet<NodeId>) -> bool {
        latest(&self.raft.metrics(), |metrics| {
            let configs = metrics.membership_config.membership().get_joint_config();
            configs.iter().all(|voters| voters.difference(lost).count() * 2 > voters.len())
        })
    }

    /// Whether this replica is a ready leader, and the voters that are up and not `unable` to store
    /// an entry form a quorum.
    pub(crate) fn can_commit(&self, unable: impl FnOnce(&Peers) -> BTreeSet<NodeId>) -> bool {
        let peers = &self.failover.peers;
        let is_ready = self.leadership.borrow().ready;
        is_ready && self.has_majority(&(&(&self.voters() - &peers.live()) | &unable(peers)))
    }

    /// The followers whose lack of disk space keeps this leader from admitting records.
    pub(crate) fn full_quorum(&self) -> Option<BTreeSet<NodeId>> {
        self.liveness.contact.full_quorum(&self.failover.peers)
    }

    /// Whether this replica may have lost its leadership without noticing yet.
    pub(crate) fn may_be_deposed(&self) -> bool {
        let is_silent =
            |voter: &&NodeId| **voter != self.me && self.failover.peers.may_have_lost_us(**voter);
        self.liveness.tracker.was_paused()
            || latest(&self.raft.metrics(), |metrics| {
                let mut configs = metrics.membership_config.membership().get_joint_config().iter();
                configs.any(|voters| voters.iter().filter(is_silent).count() * 2 > voters.len())
            })
    }

    /// Resets the replication backoff for `node`, which is reachable again.
    pub(crate) fn peer_returned(&self, node: NodeId) -> BoxFuture<'static, ()> {
        if self.leadership.borrow().role != Role::Leader || self.liveness.contact.is_paused(node) {
            return Box::pin(std::future::ready(()));
        }
        let raft = self.raft.clone();
        Box::pin(async move {
            // This fails only if openraft has stopped.
            let _ = raft.trigger().reset_backoff([node]).await;
        })
    }

    /// Deletes the segments at the start of the log that the state machine no longer needs, and backs
    /// up the checkpoint that it starts from.
    pub(crate) fn clean(&self) -> BoxFuture<'static, ()> {
        if !self.log.has_closed() && !self.log.is_copying() && !self.log.needs_backup() {
            return Box::pin(std::future::ready(()));
        }
        let replica = self.clone();
        Box::pin(async move {
            let found = replica.raft.with_state_machine(|applier| {
                Box::pin(std::future::ready((applier.purge_due(), applier.retained_from())))
            });
            let Ok((is_due, retained)) = found.await else { return };
            let mut deleted = replica.expire_partial_copy().await;
            // openraft no longer knows the released segments, so it will not ask to purge them.
            if retained.is_some_and(|retained| replica.log.keep_from(retained)) {
                deleted = replica.blocking(Log::delete_released).await;
            }
            if let Err(err) = deleted {
                debug!(group = %replica.group, %err, "cannot delete old log segments");
            }
            if replica.log.needs_backup()
                && let Err(err) = replica.blocking(Log::back_up_checkpoints).await
            {
                debug!(group = %replica.group, %err, "cannot back up a checkpoint");
            }
            if !is_due {
                return;
            }
            // A leader postpones the purge of entries that it is sending, and openraft forgets that
            // when it steps down. Only a higher index than before makes it try again.
            let trigger = replica.raft.trigger();
            if let Err(err) = trigger.snapshot().await.and(trigger.purge_log(u64::MAX).await) {
                debug!(group = %replica.group, %err, "cannot delete old log segments");
            }
            // openraft keeps the entries that a paused replication stream is about to send.
            replica.liveness.contact.touch();
        })
    }

    /// Stops openraft and waits for the log's last flush.
    pub(crate) fn stop(&self) -> BoxFuture<'static, ()> {
        // Release the paused replication streams.
        self.liveness.contact.touch();
        // Abort any wait for disk space or a repair, or openraft would never stop. Do so before the
        // future runs: the process may exit first, and the cancelled Raft task would be logged as a
        // panic.
        self.log.set_wait_on_full_disk(false);
        self.closing.send_replace(true);
        let raft = self.raft.clone();
        let log = Arc::clone(&self.log);
        let group = self.group;
        Box::pin(async move {
            if let Err(err) = raft.shutdown().await {
                debug!(%group, %err, "Raft had already stopped");
            }
            // Wait for the last flush, successful or not, so that nothing writes to the files
            // afterwards.
            let (done, flushed) = completion::channel();
            log.after_flush(done);
            drop(flushed.await);
        })
    }
}
