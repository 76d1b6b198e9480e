//! Opens, closes and deletes a node's replicas.

use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, RwLock};

use futures_util::future::{BoxFuture, FutureExt};
use openraft::Raft;
use tidelog_log::{self as log, Log};
use tidelog_remote::RemoteLog;
use tidelog_state::group;
use tidelog_types::opaque::Opaque;
use tidelog_types::sync::RwLockExt;
use tidelog_types::{CollectTree, LogIndex, NodeId, RaftGroupId, Term, with_sources};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tracing::{error, warn};

use super::bootstrap::{self, Bootstrap};
use super::error::Error;
use super::recovery::repair::RepairGuard;
use super::{Hosted, Kind, Node};
use crate::config::{TypeConfig, raft_settings};
use crate::coordinator::Coordinator;
use crate::link::contact::Contact;
use crate::link::network::Network;
use crate::link::peers::CAMPAIGN_TIMEOUT;
use crate::link::rejections::PreVoteRejections;
use crate::link::stragglers::Stragglers;
use crate::metadata::Metadata;
use crate::partition::sequencing::mode_gate::ModeGate;
use crate::partition::sequencing::queue::AppendQueue;
use crate::partition::sequencing::{NodeLimits, SequencerTask};
use crate::partition::settings::PartitionConfig;
use crate::partition::watermarks::track_watermarks;
use crate::partition::{Partition, QUEUE_REQUESTS_MAX};
use crate::replica::catch_up_barrier::CatchUpBarrier;
use crate::replica::divergence::Divergence;
use crate::replica::liveness::Liveness;
use crate::replica::torn_tail::LastTerm;
use crate::replica::transfer::ask_successor;
use crate::replica::{PeerHandles, Replica};
use crate::store::applier::{Applier, Machine};
use crate::store::completion;
use crate::store::log_store::LogStore;
use crate::store::machines::{CoordinatorMachine, MetadataMachine, PartitionMachine, Progress};
use crate::throttle::reads::ReadShare;

impl Node {
    /// Opens the metadata replica, and creates it if the disk is empty. `initial_voters` is the
    /// initial membership. Pass it on exactly one node of a new cluster.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn open_metadata(
        &self,
        initial_voters: Option<BTreeSet<NodeId>>,
    ) -> Result<Metadata, Error> {
        let group = RaftGroupId::METADATA;
        let _lock = self.shared.replica_locks.lock(group).await;
        let (machine, published) = watch::channel(Arc::default());
        let (progress, applied) = watch::channel(Progress::default());
        let machine = Box::new(MetadataMachine::new(machine, progress));
        let config = self.commands_log_config();
        let bootstrap = if initial_voters.is_some() { Bootstrap::Leads } else { Bootstrap::Over };
        let initial_voters = initial_voters.unwrap_or_default();
        let replica = self
            .open_group(group, config, machine, applied.clone(), bootstrap, initial_voters)
            .await?;
        self.host(&replica, Kind::Metadata, bootstrap);
        let clock = Arc::clone(&self.shared.env.clock);
        Ok(Metadata { replica: Opaque::new(replica), machine: published, progress: applied, clock })
    }

    /// Opens a partition's replica, and creates it if this node has none. If it is already open,
    /// updates its configuration and returns it.
    ///
    /// # Errors
    /// See [`Error`]. A quarantined replica stays out of its Raft group.
    pub async fn open_partition(
        &self,
        group: RaftGroupId,
        voters: &[NodeId],
        config: PartitionConfig,
        bootstrap: Bootstrap,
    ) -> Result<Partition, Error> {
        let _lock = self.shared.replica_locks.lock(group).await;
        if let Some(open) = self.partition(group) {
            open.set_config(config);
            return Ok(open);
        }
        let (progress, applied) = watch::channel(Progress::default());
        let machine = Box::new(PartitionMachine::new(progress));
        let (transactions, has_queues) = (machine.transactions(), machine.has_queues());
        let writes = machine.writes();
        let tier = machine.tier();
        let log_config = self.log_config(config.segment_bytes);
        let voters = voters.iter().copied().collect_tree();
        let replica =
            self.open_group(group, log_config, machine, applied.clone(), bootstrap, voters).await?;

        let (appends, queue) = mpsc::channel(QUEUE_REQUESTS_MAX);
        let (controls, sent) = mpsc::channel(QUEUE_REQUESTS_MAX);
        let clock = Arc::clone(&self.shared.env.clock);
        let limits = NodeLimits {
            producers_max: Arc::clone(&self.shared.producers_max),
            background: Arc::clone(&self.shared.background),
            peers: Arc::clone(&self.shared.peers),
        };
        let queue = AppendQueue::new(queue, Arc::clone(&self.shared.proposals));
        let mode = ModeGate::new(writes.clone(), transactions.clone(), applied.clone());
        let sequencing = SequencerTask::new(replica.clone(), clock, limits, queue, sent, mode);
        let sequencing = tokio::spawn(sequencing.run());
        let (handle, shared) = (replica.clone(), Arc::clone(&self.shared));
        tokio::spawn(async move {
            // If the task that appends the partition's batches panics, stop the replica too. The
            // replica must not look healthy while it cannot write.
            if let Err(err) = sequencing.await
                && err.is_panic()
            {
                error!(%group, "the task that appends the partition's batches panicked: stopping the replica");
                // Transfer leadership first, so that the followers don't have to wait for a
                // timeout.
                handle.hand_over(&shared.peers.live()).await;
                ask_successor(group, handle.successors(), &shared.peers).await;
                drop(handle.raft.shutdown().await);
            }
        });
        replica.log.set_durability(config.durability);
        let partition = Partition {
            watermarks: track_watermarks(&replica.log, applied.clone()),
            progress: applied,
            transactions,
            has_queues,
            writes,
            replica: Opaque::new(replica),
            appends,
            controls,
            executor: Arc::clone(&self.shared.env.executor),
            config: Arc::new(Mutex::new(config)),
            cleaned_at: Arc::default(),
            compacted_everywhere: Arc::default(),
            retention_turn: Arc::default(),
            tier,
            remote: self.bucket().map(|bucket| RemoteLog::new(Arc::clone(bucket), group)),
            suspects: self.shared.scrubber.suspects.clone(),
            space: self.shared.space.subscribe(),
            cache: Arc::clone(&self.shared.cache),
            reads: self.shared.reads.clone().map(ReadShare::of).map(Arc::new),
            background: Arc::clone(&self.shared.background),
        };
        self.host(&partition.replica, Kind::Partition(partition.clone()), bootstrap);
        Ok(partition)
    }

    /// Returns the partition's replica if it is open on this node.
    #[must_use]
    pub fn partition(&self, group: RaftGroupId) -> Option<Partition> {
        match &self.shared.groups().get(&group)?.kind {
            Kind::Partition(partition) => Some(partition.clone()),
            Kind::Metadata | Kind::Coordinator(_) => None,
        }
    }

    /// Opens a coordinator's replica, and creates it if this node has none.
    ///
    /// # Errors
    /// See [`Error`]. A quarantined replica stays out of its Raft group.
    pub async fn open_coordinator(
        &self,
        group: RaftGroupId,
        voters: &[NodeId],
        bootstrap: Bootstrap,
    ) -> Result<Coordinator, Error> {
        let _lock = self.shared.replica_locks.lock(group).await;
        if let Some(Kind::Coordinator(open)) =
            self.shared.groups().get(&group).map(|hosted| &hosted.kind)
        {
            return Ok(open.clone());
        }
        let machine = Arc::new(RwLock::new(group::Machine::new()));
        let (change_sender, changes) = watch::channel(0);
        let (progress, applied) = watch::channel(Progress::default());
        let driven =
            Box::new(CoordinatorMachine::new(Arc::clone(&machine), change_sender, progress));
        let group_changes = driven.group_changes();
        let config = self.commands_log_config();
        let voters = voters.iter().copied().collect_tree();
        let replica = self.open_group(group, config, driven, applied, bootstrap, voters).await?;
        let coordinator = Coordinator {
            replica: Opaque::new(replica),
            machine,
            changes,
            group_changes,
            clock: Arc::clone(&self.shared.env.clock),
        };
        self.host(&coordinator.replica, Kind::Coordinator(coordinator.clone()), bootstrap);
        Ok(coordinator)
    }

    /// Whether this node stores a replica of the Raft group, open or not.
    #[must_use]
    pub fn holds(&self, group: RaftGroupId) -> bool {
        self.shared.votes.get(group).is_some_and(|record| !record.deleted)
    }

    /// Discards the Raft votes that are still stored for deleted replicas, if `is_gone` says that
    /// their Raft group will never exist again.
    pub fn forget(&self, is_gone: impl Fn(RaftGroupId) -> bool) {
        self.shared.votes.forget(is_gone);
    }

    /// Stops a replica and deletes its files, but keeps its vote. Does nothing if there is no
    /// replica. Call this only in one of two cases:
    ///
    /// - A membership entry has removed this node. Pass that entry's index as `released`.
    /// - The topic's deletion is committed. Pass 0 as `released`.
    ///
    /// If the replica is later recreated, it stays out of elections until its log reaches
    /// `released`. Other replicas may have missed the removal, and would still count the empty
    /// replica as a voter.
    ///
    /// # Errors
    /// The disk failed.
    pub async fn delete_replica(
        &self,
        group: RaftGroupId,
        released: LogIndex,
    ) -> Result<(), Error> {
        let _lock = self.shared.replica_locks.lock(group).await;
        if self.shared.votes.waits_for_space() {
            // The disk is full, so the deletion cannot be recorded in `votes.log`. Fail instead of
            // waiting for space, which would block other work.
            return Err(io::Error::from(io::ErrorKind::StorageFull).into());
        }
        self.close_group(group).await;
        self.shared.set_closed(group, None);
        self.shared.budget.forget(group);
        // Take the repair lock, so that we don't delete a log that a repair has open. If a repair
        // is in progress, the deletion fails.
        let repair_guard = RepairGuard::take(&self.shared, group);
        let _repair_guard = repair_guard.map_err(|err| io::Error::other(err.to_string()))?;
        self.close_catch_up_log(group).await?;
        let env = self.shared.log_env();
        if env.votes.get(group).is_none() {
            // `votes.log` has no record of the replica. If it has no directory either, it was
            // assigned to this node but never created, so there is nothing to delete.
            let (disk, data) = (Arc::clone(&env.disk), env.data.clone());
            let dir = data.join(group.to_string());
            if !self.shared.blocking(move || disk.exists(&dir)).await?? {
                return Ok(());
            }
        }
        // Record the deletion in `votes.log` before removing any files, so that a half-deleted
        // directory is never opened as a replica after a crash.
        let (done, deleted) = completion::channel();
        self.shared.votes.give_up(group, released, done);
        deleted.await?;
        let delete = self.shared.blocking(move || Log::delete(&env, group));
        delete.await?.map_err(|source| Error::Log { what: group.to_string(), source })
    }

    /// Quarantines a corrupt replica: transfers leadership if it is the leader, stops it, and marks
    /// its files as damaged for [`Node::repair`]. Returns `false` if the replica is not open, in
    /// which case it is already offline and may be under repair.
    ///
    /// # Errors
    /// The disk failed.
    pub async fn quarantine(&self, group: RaftGroupId) -> Result<bool, Error> {
        let _lock = self.shared.replica_locks.lock(group).await;
        let Some(replica) = self.shared.replica(group) else { return Ok(false) };
        let live = self.live();
        drop(timeout(CAMPAIGN_TIMEOUT, replica.hand_over(&live)).await);
        // If the transfer timed out, ask a follower to campaign now instead of waiting for its
        // election timeout.
        ask_successor(group, replica.successors(), &self.shared.peers).await;
        self.close_group(group).await;
        self.shared.set_closed(group, Some("it is corrupt, and is being repaired".to_owned()));
        // Mark the log as corrupt on disk. Otherwise the next open could mistake the corruption for
        // a write that a crash interrupted, and truncate the log.
        let env = self.shared.log_env();
        let last = replica.log.segments().last().map(|segment| segment.first_index);
        let has_diverged = replica.divergence.is_found();
        let mark = move || match has_diverged {
            true => Log::set_aside_except(&env, group, last),
            false => Log::mark_damaged(&env, group),
        };
        let marked = self.shared.blocking(mark).await?;
        marked.map_err(|source| Error::Log { what: group.to_string(), source })?;
        Ok(true)
    }

    async fn close_group(&self, group: RaftGroupId) {
        let hosted = self.shared.groups.write_locked().remove(&group);
        let Some(hosted) = hosted else { return };
        hosted.replica.stop().await;
        // Wait for any compaction or repair to release the files before they can be reopened.
        let log = hosted.log();
        if let Err(err) = self.shared.blocking(move || log.retire()).await {
            warn!(%group, %err, "cannot close the log cleanly");
        }
    }

    /// Registers a replica so that peers can reach it, and starts an election if needed.
    fn host(&self, replica: &Replica, kind: Kind, bootstrap: Bootstrap) {
        let hosted = Hosted { replica: Arc::new(replica.clone()), kind };
        let mut groups = self.shared.groups.write_locked();
        if self.shared.is_closing.load(Ordering::SeqCst) {
            // The node is shutting down and has already collected the replicas to stop. Stop this
            // replica here, or it would keep running.
            tokio::spawn(replica.stop());
            return;
        }
        let previous = groups.insert(replica.group, Arc::new(hosted));
        drop(groups);
        self.shared.heartbeats.record_change();
        debug_assert!(previous.is_none(), "the replica of {} is open twice", replica.group);
        match bootstrap {
            Bootstrap::Leads => drop(tokio::spawn(bootstrap::run_first_election(replica.clone()))),
            // The designated leader starts the first election, so the replicas don't split the
            // vote.
            Bootstrap::Follows => {}
            Bootstrap::Over => {
                tokio::spawn(bootstrap::campaign_while_leaderless(replica.clone()));
                tokio::spawn(replica.clone().replace_silent_leader());
            }
        }
    }

    /// Opens a Raft group's log and starts its replica. This returns a boxed future, because an
    /// `async fn` would compile openraft again in every crate that opens a Raft group.
    #[inline(never)]
    fn open_group(
        &self,
        group: RaftGroupId,
        config: log::Config,
        machine: Box<dyn Machine>,
        progress: watch::Receiver<Progress>,
        bootstrap: Bootstrap,
        voters: BTreeSet<NodeId>,
    ) -> BoxFuture<'_, Result<Replica, Error>> {
        let open = async move {
            let shared = &self.shared;
            // Never write the initial membership if this node has had a replica of the Raft group
            // before, even if stale metadata says that the Raft group is new.
            let was_here = shared.votes.get(group).is_some_and(|record| {
                record.deleted || record.owed > LogIndex::ZERO || record.vote.is_some()
            });
            let bootstraps = bootstrap != Bootstrap::Over && !was_here;
            let first = bootstraps.then(|| bootstrap::first_membership(voters)).transpose()?;
            let (log, discarded) = self.open_log(group, config, first.clone()).await?;
            if let Some(first) = first {
                bootstrap::write_if_missing(&log, first).await?;
            }
            self.cover_log_with_vote(&log).await?;
            let (close, closing) = watch::channel(false);
            let store = LogStore::new(
                group,
                Arc::clone(&log),
                Arc::clone(&shared.votes),
                Arc::clone(&shared.env.executor),
                shared.scrubber.suspects.clone(),
                Arc::clone(&shared.background),
                closing,
            );
            let opening = store.clone();
            let applier = move || Applier::open(opening, machine);
            let applier = shared.blocking(applier).await??;
            let (peers, rejections) =
                (Arc::clone(&shared.peers), Arc::<PreVoteRejections>::default());
            let me = shared.config.node;
            let slots = Arc::clone(&shared.proposals);
            let stragglers = Arc::new(Stragglers::new(me, slots, shared.started));
            let contact = Arc::new(Contact::new(shared.config.sleep_after));
            let network = Network {
                group,
                peers,
                rejections: Arc::clone(&rejections),
                stragglers,
                contact: Arc::clone(&contact),
                log: Arc::clone(&log),
                start: Arc::clone(&store.start),
            };
            let record = shared.votes.get(group).unwrap_or_default();
            let torn_in = discarded.map(|_| record.vote.map_or(Term(0), |vote| vote.term));
            let barrier = CatchUpBarrier::new(record.owed, torn_in);
            let (config, elects) = (&shared.config, barrier.may_campaign(&log));
            let election = config.election_min..config.election_max;
            let settings = raft_settings(group.to_string(), config.heartbeat, election, elects);
            let (damage, disk_wait) = (Arc::clone(&store.damage), store.disk_wait.clone());
            let raft: Raft<TypeConfig, Applier> =
                Raft::new(me, settings, network, store.clone(), applier).await.map_err(|err| {
                    // On startup, openraft reads entries that were not verified when the log was
                    // opened, so it can be the first to find corruption.
                    match damage.get().cloned() {
                        Some(reason) => self.count_corruption(group, reason),
                        None => Error::Engine { group, reason: err.to_string() },
                    }
                })?;
            let liveness = Liveness::new(
                contact,
                Arc::clone(&shared.heartbeats),
                Arc::clone(&shared.peers),
                disk_wait,
            );
            let others = PeerHandles {
                liveness: Arc::new(liveness),
                peers: Arc::clone(&shared.peers),
                space: shared.space.subscribe(),
                rejections,
                slots: Arc::clone(&shared.recovery_slots),
                votes: Arc::clone(&shared.votes),
                budget: Arc::clone(&shared.budget),
                divergence: Arc::new(Divergence::new(shared.diverged.clone())),
            };
            let replica = Replica::new(raft, store, barrier, progress, others, close);
            if let Some((term, discarded)) = torn_in.zip(discarded) {
                let leader = record.vote.filter(|vote| vote.committed).and_then(|vote| vote.node);
                let last_term = LastTerm { term, leader, discarded };
                tokio::spawn(
                    replica.clone().verify_torn_tail(last_term, Arc::clone(&shared.env.executor)),
                );
            }
            Ok(replica)
        };
        Box::pin(open.inspect(move |opened: &Result<Replica, Error>| {
            let reason = opened.as_ref().err().map(|err| match err {
                Error::Quarantined { reason, .. } => reason.clone(),
                err => with_sources(err),
            });
            self.shared.set_closed(group, reason);
        }))
    }
}
