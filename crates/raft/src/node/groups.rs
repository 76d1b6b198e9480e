//! The groups of a node: opened, given up, and closed.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use futures_util::future::BoxFuture;
use openraft::Raft;
use tidelog_log as log;
use tidelog_log::{Log, NewEntry, NewLog};
use tidelog_state::group;
use tidelog_types::{GroupId, LogIndex, NodeId, Term};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;
use tracing::{error, warn};

use super::scrub::Counters;
use super::{CAMPAIGN_PATIENCE, Error, Founding, Hosted, Kind, Node, founding, repair, upkeep};
use crate::config::{Timings, TypeConfig, engine};
use crate::coordinator::Coordinator;
use crate::executor;
use crate::link::network::Network;
use crate::link::refusals::Refusals;
use crate::metadata::Metadata;
use crate::partition::{Partition, PartitionConfig, QUEUE_REQUESTS_MAX};
use crate::replica::{Member, Others, Owed, Replica, call_heir};
use crate::sequencing::Sequencing;
use crate::store::applier::{Applier, Machine};
use crate::store::log_store::LogStore;
use crate::store::machines::{CoordinatorMachine, MetadataMachine, PartitionMachine, Progress};
use crate::throttle::ReadShare;

impl Node {
    /// Opens the metadata group, creating it on an empty disk. `founders`, which exactly one node of
    /// a new cluster is given, are its first members.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn open_metadata(
        &self,
        founders: Option<BTreeSet<NodeId>>,
    ) -> Result<Metadata, Error> {
        let group = GroupId::METADATA;
        let _opening = self.shared.opening.lock(group).await;
        let (machine, published) = watch::channel(Arc::default());
        let (progress, applied) = watch::channel(Progress::default());
        let machine = Box::new(MetadataMachine::new(machine, progress));
        let config = self.commands_log_config();
        let founding = if founders.is_some() { Founding::Leads } else { Founding::Over };
        let founders = founders.unwrap_or_default();
        let replica =
            self.open_group(group, config, machine, applied.clone(), founding, founders).await?;
        let metadata = Metadata {
            replica,
            machine: published,
            progress: applied,
            clock: Arc::clone(&self.shared.env.clock),
            campaigner: Arc::clone(&self.shared) as _,
        };
        self.host(&metadata.replica, Kind::Metadata, founding);
        Ok(metadata)
    }

    /// Opens a partition's replica, creating it when this node never had it. Opening it twice gives
    /// the same.
    ///
    /// # Errors
    /// See [`Error`]; a quarantined replica stays out of its group.
    pub async fn open_partition(
        &self,
        group: GroupId,
        voters: &[NodeId],
        config: PartitionConfig,
        founding: Founding,
    ) -> Result<Partition, Error> {
        let _opening = self.shared.opening.lock(group).await;
        if let Some(open) = self.partition(group) {
            open.set_config(config);
            return Ok(open);
        }
        let (progress, applied) = watch::channel(Progress::default());
        let machine = Box::new(PartitionMachine::new(progress));
        let log_config = self.log_config(config.segment_bytes);
        let voters = voters.iter().copied().collect();
        let replica =
            self.open_group(group, log_config, machine, applied.clone(), founding, voters).await?;

        let (appends, queue) = mpsc::channel(QUEUE_REQUESTS_MAX);
        let (errands, sent) = mpsc::channel(QUEUE_REQUESTS_MAX);
        let (clock, bulk) = (Arc::clone(&self.shared.env.clock), Arc::clone(&self.shared.bulk));
        let sequencing = Sequencing::new(replica.clone(), clock, bulk, queue, sent);
        let sequencing = tokio::spawn(sequencing.run());
        let (member, shared) = (replica.clone(), Arc::clone(&self.shared));
        tokio::spawn(async move {
            // A partition without its sequencer must not look alive: the engine goes with it.
            if let Err(err) = sequencing.await
                && err.is_panic()
            {
                error!(%group, "sequencer broke an invariant, the replica stops");
                // While the engine can: the others would wait for its heartbeats.
                member.hand_over(&shared.peers.live(), &*shared).await;
                call_heir(group, member.heirs(), &*shared).await;
                drop(member.raft.shutdown().await);
            }
        });
        replica.log.set_durability(config.durability);
        let partition = Partition {
            view: upkeep::follow_view(&replica.log, applied.clone()),
            progress: applied,
            replica,
            appends,
            errands,
            executor: Arc::clone(&self.shared.env.executor),
            config: Arc::new(Mutex::new(config)),
            cleaned_at: Arc::default(),
            campaigner: Arc::clone(&self.shared) as _,
            suspects: self.shared.scrubber.suspects(),
            space: self.shared.space.subscribe(),
            cache: Arc::clone(&self.shared.cache),
            reads: self.shared.reads.clone().map(ReadShare::of).map(Arc::new),
            bulk: Arc::clone(&self.shared.bulk),
        };
        self.host(&partition.replica, Kind::Partition(partition.clone()), founding);
        Ok(partition)
    }

    /// The partition's replica, if it is open here.
    #[must_use]
    pub fn partition(&self, group: GroupId) -> Option<Partition> {
        match &self.shared.groups().get(&group)?.kind {
            Kind::Partition(partition) => Some(partition.clone()),
            Kind::Metadata | Kind::Coordinator(_) => None,
        }
    }

    /// Opens a coordinator's replica, as [`Node::open_partition`] opens a partition's.
    ///
    /// # Errors
    /// See [`Error`]; a quarantined replica stays out of its group.
    pub async fn open_coordinator(
        &self,
        group: GroupId,
        voters: &[NodeId],
        founding: Founding,
    ) -> Result<Coordinator, Error> {
        let _opening = self.shared.opening.lock(group).await;
        if let Some(Kind::Coordinator(open)) =
            self.shared.groups().get(&group).map(|hosted| &hosted.kind)
        {
            return Ok(open.clone());
        }
        let machine = Arc::new(RwLock::new(group::Machine::new()));
        let (tell, changes) = watch::channel(0);
        let (progress, applied) = watch::channel(Progress::default());
        let driven = Box::new(CoordinatorMachine::new(Arc::clone(&machine), tell, progress));
        let config = self.commands_log_config();
        let voters = voters.iter().copied().collect();
        let replica = self.open_group(group, config, driven, applied, founding, voters).await?;
        let coordinator = Coordinator {
            replica,
            machine,
            changes,
            clock: Arc::clone(&self.shared.env.clock),
            campaigner: Arc::clone(&self.shared) as _,
        };
        self.host(&coordinator.replica, Kind::Coordinator(coordinator.clone()), founding);
        Ok(coordinator)
    }

    /// Whether this node holds the group's replica, open or not.
    #[must_use]
    pub fn holds(&self, group: GroupId) -> bool {
        self.shared.votes.get(group).is_some_and(|record| !record.deleted)
    }

    /// Forgets what this node has voted in groups that it has given up and that will never be again, as `is_gone` tells.
    pub fn forget(&self, is_gone: impl Fn(GroupId) -> bool) {
        self.shared.votes.forget(is_gone);
    }

    /// Stops a replica and deletes its files: only for a topic whose deletion is committed, with
    /// `released` 0, or when the group has done without this node, by the membership at `released`. What
    /// it has voted stays known. Giving up what is not there is no error.
    ///
    /// If the replica is made anew, this node takes part in no election before it holds everything up to
    /// `released` again: others may not have heard of that membership yet, and count it as a voter still.
    ///
    /// # Errors
    /// The disk failed.
    pub async fn give_up(&self, group: GroupId, released: LogIndex) -> Result<(), Error> {
        let _opening = self.shared.opening.lock(group).await;
        if self.shared.votes.waits_for_room() {
            // Its record could not be written now, and everybody would wait for that.
            return Err(io::Error::from(io::ErrorKind::StorageFull).into());
        }
        self.close_group(group).await;
        // Whoever fills the replica up has its log open.
        let filled_up = repair::Turn::take(&self.shared, group);
        let _filled_up = filled_up.map_err(|err| io::Error::other(err.to_string()))?;
        self.close_behind(group).await?;
        let env = self.log_env();
        if env.votes.get(group).is_none() {
            // A node that was to have a replica and never came to it has nothing to delete; a directory
            // without a record is another matter, and refused below.
            let (disk, data) = (Arc::clone(&env.disk), env.data.clone());
            let dir = data.join(group.to_string());
            if !executor::run(&*self.shared.env.executor, move || disk.exists(&dir)).await?? {
                return Ok(());
            }
        }
        // The record goes first: without it nothing takes the directory for a replica.
        let (done, deleted) = oneshot::channel();
        let done = Box::new(move |result| drop(done.send(result)));
        self.shared.votes.give_up(group, released, done);
        let deleted = deleted.await.map_err(|_| io::Error::other("flusher stopped"))?;
        deleted.map_err(|err| io::Error::new(err.kind(), err))?;
        let delete = executor::run(&*self.shared.env.executor, move || Log::delete(&env, group));
        delete.await?.map_err(|source| Error::Log { what: group.to_string(), source })
    }

    /// Takes a damaged replica out of its group: hands leadership over, if it has it, and stops it. Its
    /// files stay, marked as damaged: see [`Node::refill`]. `false` when the group is not open here: it
    /// is out already, and may be on its way back.
    ///
    /// # Errors
    /// The disk failed.
    pub async fn step_out(&self, group: GroupId) -> Result<bool, Error> {
        let _opening = self.shared.opening.lock(group).await;
        let member = self.shared.groups().get(&group).map(|hosted| Arc::clone(&hosted.member));
        let Some(member) = member else { return Ok(false) };
        let live = self.live();
        drop(timeout(CAMPAIGN_PATIENCE, member.hand_over(&live, &*self.shared)).await);
        // Who leads still was not relieved in time; the others would wait for its heartbeats.
        call_heir(group, member.heirs(), &*self.shared).await;
        self.close_group(group).await;
        // What was found may look torn to the one who opens it next, and must not be cut as such.
        let env = self.log_env();
        let mark = move || Log::mark_damaged(&env, group);
        let marked = executor::run(&*self.shared.env.executor, mark).await?;
        marked.map_err(|source| Error::Log { what: group.to_string(), source })?;
        Ok(true)
    }

    async fn close_group(&self, group: GroupId) {
        let hosted = {
            let mut groups = self.shared.groups.write().unwrap_or_else(PoisonError::into_inner);
            groups.remove(&group)
        };
        let Some(hosted) = hosted else { return };
        hosted.member.stop().await;
        // A compaction or a repair may be at work on the files, which somebody may open anew.
        let log = hosted.port.log();
        if let Err(err) = executor::run(&*self.shared.env.executor, move || log.retire()).await {
            warn!(%group, %err, "log was not closed in order");
        }
    }

    /// Lets the other nodes reach a replica, and has it stand for the group's first election.
    fn host(&self, replica: &Replica, kind: Kind, founding: Founding) {
        let hosted =
            Hosted { port: Arc::new(replica.clone()), member: Arc::new(replica.clone()), kind };
        let mut groups = self.shared.groups.write().unwrap_or_else(PoisonError::into_inner);
        groups.insert(replica.group, Arc::new(hosted));
        drop(groups);
        // No timeout is near, and as a rule a leader is there before the timers are needed.
        replica.quiescence.doze(founding != Founding::Over);
        match founding {
            Founding::Leads => drop(tokio::spawn(founding::stand_first(replica.clone()))),
            // Whoever leads it stands.
            Founding::Follows => {}
            Founding::Over => {
                tokio::spawn(founding::stand_without_a_leader(replica.clone()));
            }
        }
    }

    /// The body of an `async fn` is compiled in the crate that polls it. This box keeps openraft
    /// from being compiled again in every crate that opens a Raft group.
    #[inline(never)]
    fn open_group(
        &self,
        group: GroupId,
        config: log::Config,
        machine: Box<dyn Machine>,
        progress: watch::Receiver<Progress>,
        founding: Founding,
        voters: BTreeSet<NodeId>,
    ) -> BoxFuture<'_, Result<Replica, Error>> {
        Box::pin(self.start_replica(group, config, machine, progress, founding, voters))
    }

    async fn start_replica(
        &self,
        group: GroupId,
        config: log::Config,
        machine: Box<dyn Machine>,
        progress: watch::Receiver<Progress>,
        founding: Founding,
        voters: BTreeSet<NodeId>,
    ) -> Result<Replica, Error> {
        let shared = &self.shared;
        // Who had a replica once and gave it up is no founder, whatever old news says.
        let was_here = shared.votes.get(group).is_some_and(|record| {
            record.deleted || record.owed > LogIndex::ZERO || record.vote.is_some()
        });
        let founds = founding != Founding::Over && !was_here;
        let first = founds.then(|| founding::first_membership(voters)).transpose()?;
        let (log, is_torn) = self.open_log(group, config, first.clone()).await?;
        if let Some(first) = first {
            founding::write_if_missing(&log, first).await?;
        }
        let (close, closing) = watch::channel(false);
        let store = LogStore::new(
            group,
            Arc::clone(&log),
            Arc::clone(&shared.votes),
            Arc::clone(&shared.env.executor),
            shared.scrubber.suspects(),
            Arc::clone(&shared.bulk),
            closing,
        );
        let opening = store.clone();
        let applier = move || Applier::open(opening, machine);
        let applier = executor::run(&*shared.env.executor, applier).await??;
        let timings = Timings {
            heartbeat: shared.config.heartbeat,
            election_min: shared.config.election_min,
            election_max: shared.config.election_max,
        };
        let refusals = Arc::<Refusals>::default();
        let network =
            Network { group, peers: Arc::clone(&shared.peers), refusals: Arc::clone(&refusals) };
        let me = shared.config.node;
        let record = shared.votes.get(group).unwrap_or_default();
        let torn_in = is_torn.then(|| record.vote.map_or(Term(0), |vote| vote.term));
        let owed = Owed::new(record.owed, torn_in);
        let settings = engine(group.to_string(), &timings, owed.may_stand(&log));
        let (damage, timers) = (store.damage(), Arc::clone(&store.timers));
        let raft: Raft<TypeConfig, Applier> =
            Raft::new(me, settings, network, store, applier).await.map_err(|err| {
                // The engine looks at entries which recovery has not read, for it needs none of them.
                match damage.get().cloned() {
                    Some(reason) => self.found_damaged(group, reason),
                    None => Error::Engine { group, reason: err.to_string() },
                }
            })?;
        let others = Others {
            pulse: Arc::clone(&shared.pulse),
            peers: Arc::clone(&shared.peers),
            campaigner: Arc::clone(shared) as _,
            refusals,
        };
        let replica = Replica::new(raft, log, owed, progress, others, close);
        drop(timers.set(Arc::clone(&replica.quiescence)));
        if let Some(term) = torn_in {
            tokio::spawn(replica.clone().verify_torn_tail(term, Arc::clone(&shared.env.executor)));
        }
        Ok(replica)
    }

    /// Opens the group's log, or creates it, with its `first` entry, when this node has no trace of it. Anything between
    /// is a lost replica: it may have voted and forgotten. Also returns whether the log has an
    /// unverified torn tail.
    async fn open_log(
        &self,
        group: GroupId,
        config: log::Config,
        first: Option<NewEntry>,
    ) -> Result<(Arc<Log>, bool), Error> {
        let (env, shared) = (self.log_env(), &self.shared);
        let opened = if self.holds(group) {
            let open =
                move || (Log::open(env.clone(), group, config), Log::has_torn_marker(&env, group));
            let (opened, has_marker) = executor::run(&*shared.env.executor, open).await?;
            opened.map(|opened| {
                // If the marker cannot be read, assume that it is there: that is always safe.
                let is_torn = opened.torn_bytes > 0 || has_marker.unwrap_or(true);
                (recovered(opened, &shared.scrubber.counters), is_torn)
            })
        } else {
            let build = move || NewLog::build(env, group, config, first);
            shared.creating.create(&*shared.env.executor, build).await?.map(|log| (log, false))
        };
        let quarantined = |err: &log::OpenError, is_repairable| {
            Err(Error::Quarantined { group, reason: err.to_string(), is_repairable })
        };
        match opened {
            Ok(opened) => Ok(opened),
            Err(err @ log::OpenError::Corrupt { .. }) => {
                Err(self.found_damaged(group, err.to_string()))
            }
            // Whoever marked it so has counted what was found.
            Err(err @ log::OpenError::Unfinished { .. }) => quarantined(&err, true),
            Err(err @ (log::OpenError::Missing { .. } | log::OpenError::Exists { .. })) => {
                quarantined(&err, false)
            }
            // To be tried again.
            Err(full @ log::OpenError::Full { .. }) => {
                Err(io::Error::new(io::ErrorKind::StorageFull, full).into())
            }
            Err(source) => Err(Error::Log { what: group.to_string(), source }),
        }
    }

    /// Counts damage that keeps a replica from being opened: it is back too soon for anything else to be seen by monitoring.
    fn found_damaged(&self, group: GroupId, reason: String) -> Error {
        self.shared.scrubber.counters.found();
        Error::Quarantined { group, reason, is_repairable: true }
    }
}

/// Tells what recovery had to do to a log.
fn recovered(opened: log::Opened, counters: &Counters) -> Arc<Log> {
    let group = opened.log.group();
    if opened.torn_bytes > 0 {
        warn!(%group, bytes = opened.torn_bytes, "discarded a torn tail; checking it against the other replicas");
    }
    for segment in opened.damaged_starts {
        error!(%group, %segment, "damage was found on disk, in a start point that is done without");
        counters.found();
        counters.repaired();
    }
    opened.log
}
