//! The task that runs all queues of one partition, for as long as this broker leads it.
//!
//! Each round takes the operations that have arrived, lets every queue decide, replicates all
//! changes as one command, and then responds. Only one command is in flight, so rounds grow with
//! the load. If a command fails, the working copies are ahead of the log. The task then ends, and
//! its successor starts from the applied state.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;

use tidelog_core::features::Internals;
use tidelog_core::{Error, Limit};
use tidelog_proto::v1::dispatch_request::Operation;
use tidelog_raft::Leadership;
use tidelog_state::queue::{
    Backlog, ENTRIES_PER_PARTITION_MAX, ENTRIES_PER_QUEUE_MAX, Table, TableChange,
};
use tidelog_types::sync::MutexExt;
use tidelog_types::{ErrorCode, LogPosition};
use tokio::sync::{OwnedMutexGuard, mpsc};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tracing::debug;

use super::active::{ActiveQueue, Response};
use super::dead_letters::Written;
use super::{Context, Job};
use crate::{Queue, QueueId, QueueRuntime, deleted, interrupted};

/// A round takes no more operations once this many entries have changed.
const CHANGES_PER_ROUND_MAX: usize = 4_096;

/// A queue may always have this many entries, so that others cannot starve it.
const ENTRIES_PER_QUEUE_MIN: usize = 100;
/// How long a queue whose start could not be read waits for the next attempt.
const REOPEN_DELAY: std::time::Duration = std::time::Duration::from_secs(5);

struct Dispatcher {
    cx: Context,
    /// The revision of the replicated tables that the working copies started from.
    revision: u64,
    queues: BTreeMap<QueueId, ActiveQueue>,
    /// The tables of queues that this broker's metadata does not know yet.
    unknown: BTreeMap<QueueId, Table>,
    /// The tables of deleted queues, which the next command removes.
    removed: Vec<QueueId>,
    /// The last metadata entry that the queues have followed.
    followed: Option<LogPosition>,
    /// Whether the log has a history yet.
    has_histories: bool,
    /// The responses that wait for the end of the round.
    responses: Vec<Response>,
    dead_letters: JoinSet<Written>,
    /// The new queues whose start could not be read from the log, and when to try again.
    unopened: BTreeMap<QueueId, (Error, Instant)>,
    /// Held from a round's first redrive until its commit. A redrive makes the original record
    /// unfinished again. If retention deleted the record before that was committed, a new leader would
    /// count it as dropped, although its dead letter remains.
    retention_pause: Option<OwnedMutexGuard<()>>,
}

pub(super) async fn run(cx: Context, mut jobs: mpsc::Receiver<Job>) {
    let (core, group) = (Arc::clone(&cx.core), cx.partition.group());
    let mut leadership = cx.partition.leadership();
    let term = leadership.borrow().term;
    let is_deposed = |now: &Leadership| !now.ready || now.term != term;
    tokio::select! {
        biased;
        () = core.stopped() => {}
        () = async { drop(leadership.wait_for(is_deposed).await) } => {}
        Err(err) = serve(cx, &mut jobs) => debug!(%group, %err, "a queue dispatcher has ended"),
    }
    // The mailbox is still open, so no successor has published its progress yet.
    core.runtime::<QueueRuntime>().progress.0.locked().remove(&group);
}

async fn serve(cx: Context, jobs: &mut mpsc::Receiver<Job>) -> Result<(), Error> {
    cx.partition.linearize().await.map_err(|_| interrupted())?;
    let tables = cx.partition.queue_tables().await.map_err(|_| interrupted())?;
    let (revision, unknown) = (tables.revision(), tables.all().clone());
    let has_histories = tables.has_histories();
    drop(tables);
    let (mut metadata, mut watermarks) = (
        cx.core.runtime::<QueueRuntime>().topic_changes.subscribe(cx.partition.group().topic),
        cx.partition.watch_watermarks(),
    );
    let (queues, removed, responses, dead_letters) = Default::default();
    let mut dispatcher = Dispatcher {
        cx,
        revision,
        queues,
        unknown,
        removed,
        followed: None,
        unopened: BTreeMap::new(),
        retention_pause: None,
        has_histories,
        responses,
        dead_letters,
    };
    let mut first = None;
    loop {
        metadata.mark_unchanged();
        let seen = watermarks.borrow_and_update().readable;
        dispatcher.run_round(first.take(), jobs).await?;
        let mut wake_at =
            dispatcher.queues.values().filter_map(|it| it.wake_at(&dispatcher.cx)).min();
        let log_start = dispatcher.cx.partition.watermarks().progress.log_start;
        let has_news = |now: &tidelog_raft::Watermarks| {
            now.readable != seen || now.progress.log_start > log_start
        };
        // A job that needs no round must not keep the other events waiting, so jobs come last.
        first = loop {
            let job = tokio::select! {
                biased;
                Some(written) = dispatcher.dead_letters.join_next() => {
                    dispatcher.finish_dead_letters(written.map_err(|_| interrupted())?);
                    break None;
                }
                is_open = async { watermarks.wait_for(has_news).await.is_ok() } => {
                    break is_open.then_some(None).ok_or_else(interrupted)?;
                }
                changed = metadata.changed() => break changed.map(|()| None).map_err(|_| interrupted())?,
                () = sleep_until_some(wake_at) => break None,
                job = jobs.recv() => job.ok_or_else(interrupted)?,
            };
            let Some(queue) = dispatcher.queues.get_mut(&job.queue) else { break Some(job) };
            match queue.serve_idle(&dispatcher.cx, job) {
                Ok(due_at) => wake_at = wake_at.into_iter().chain(due_at).min(),
                Err(job) => break Some(job),
            }
        };
    }
}

async fn sleep_until_some(time: Option<Instant>) {
    match time {
        Some(time) => sleep_until(time).await,
        None => pending().await,
    }
}

impl Dispatcher {
    async fn run_round(
        &mut self,
        mut next: Option<Job>,
        jobs: &mut mpsc::Receiver<Job>,
    ) -> Result<(), Error> {
        self.queues.values_mut().for_each(ActiveQueue::admit_newcomers);
        self.follow_metadata().await?;
        while let Some(job) = next.take().or_else(|| jobs.try_recv().ok()) {
            self.handle(job).await?;
            let changed = self.queues.values().map(|queue| queue.backlog.changed_entries());
            if changed.sum::<usize>() + self.responses.len() >= CHANGES_PER_ROUND_MAX {
                break;
            }
        }
        self.set_entry_limits();
        for queue in self.queues.values_mut() {
            queue.run_round(&self.cx, &mut self.responses).await;
        }
        self.commit().await?;
        self.retention_pause = None;
        for queue in self.queues.values_mut().filter(|queue| !queue.is_standby) {
            queue.consumers.delete_if_unused(&self.cx, &queue.backlog);
        }
        for response in std::mem::take(&mut self.responses) {
            if let Some(queue) = self.queues.get_mut(&response.queue) {
                queue.respond(&self.cx, response);
            }
        }
        self.after_commit().await;
        if self.queues.is_empty() && self.unknown.is_empty() && self.unopened.is_empty() {
            Err(deleted())
        } else {
            Ok(())
        }
    }

    async fn handle(&mut self, job: Job) -> Result<(), Error> {
        if !self.queues.contains_key(&job.queue) {
            self.follow_metadata().await?;
        }
        if matches!(job.operation, Operation::Revive(_)) && self.retention_pause.is_none() {
            self.retention_pause = Some(self.cx.partition.pause_retention().await);
        }
        match self.queues.get_mut(&job.queue) {
            Some(queue) => {
                queue.handle(&self.cx, job.operation, job.reply, &mut self.responses).await
            }
            None => {
                let error =
                    self.unopened.get(&job.queue).map_or_else(deleted, |(error, _)| error.clone());
                drop(job.reply.send(Err(error)));
            }
        }
        Ok(())
    }

    /// Starts new queues, applies new settings, and drops deleted queues.
    async fn follow_metadata(&mut self) -> Result<(), Error> {
        let machine = self.cx.cluster.machine();
        let definitions = machine.queues();
        let failed = self.unopened.len();
        self.unopened.retain(|_, (_, retry_at)| *retry_at > Instant::now());
        if std::mem::replace(&mut self.followed, machine.applied()) == machine.applied()
            && failed == self.unopened.len()
        {
            return Ok(());
        }
        for queue in definitions.on_topic(self.cx.partition.group().topic) {
            if !self.queues.contains_key(&queue.id) && !self.unopened.contains_key(&queue.id) {
                match self.open(Arc::clone(queue)).await {
                    Ok(backlog) => _ = self.queues.insert(queue.id, ActiveQueue::new(backlog)),
                    // An outage of the object store must not stop the partition's other queues.
                    Err(error)
                        if matches!(
                            error.error_code(),
                            Ok(ErrorCode::StorageError | ErrorCode::CorruptMessage)
                        ) =>
                    {
                        self.unopened.insert(queue.id, (error, Instant::now() + REOPEN_DELAY));
                    }
                    Err(error) => return Err(error),
                }
            }
            let Some(active) = self.queues.get_mut(&queue.id) else { continue };
            active.set_queue(Arc::clone(queue));
            active.backlog.set_retains(machine.protects(queue));
            let is_standby =
                machine.mirrors().copying(queue.topic).is_some() || queue.is_placeholder();
            if std::mem::replace(&mut active.is_standby, is_standby) != is_standby {
                active.consumers.restart_idle_time();
                active.forget_unread();
            }
            let end = self.cx.partition.watermarks().progress.high_watermark;
            if !is_standby && active.backlog.resume_ttls(end, self.cx.core.now()) {
                active.forget_unread();
            }
        }
        // A queue's id is the metadata index of its creation. This broker has not applied the
        // creation of a queue with a higher id yet, so it must not remove that queue's state.
        let applied =
            machine.applied().unwrap_or_default().index.0 + machine.tiering().queue_id_base();
        let ids = self.queues.keys().chain(self.unknown.keys()).copied();
        let gone: Vec<_> =
            ids.filter(|id| id.0 <= applied && definitions.get(*id).is_none()).collect();
        for id in &gone {
            self.queues.remove(id);
            self.unknown.remove(id);
        }
        self.removed.extend(gone);
        Ok(())
    }

    /// Continues from a queue's replicated table, or starts the queue if it has none.
    async fn open(&mut self, queue: Arc<Queue>) -> Result<Backlog, Error> {
        let Some(table) = self.unknown.remove(&queue.id) else { return self.cx.start(queue).await };
        let mut backlog = Backlog::resume(queue, table, self.cx.core.now());
        backlog.doubt_expiries();
        Ok(backlog)
    }

    /// Divides the partition's free entries among its queues.
    fn set_entry_limits(&mut self) {
        let used = |queue: &ActiveQueue| queue.backlog.table().entries.len();
        let free = ENTRIES_PER_PARTITION_MAX.saturating_sub(self.queues.values().map(used).sum());
        let share = free / self.queues.len().max(1);
        for queue in self.queues.values_mut() {
            queue.entries_max =
                (used(queue) + share).clamp(ENTRIES_PER_QUEUE_MIN, ENTRIES_PER_QUEUE_MAX);
            if used(queue) >= queue.entries_max {
                self.cx.core.limits().report(
                    Limit::QueueRecords,
                    Some(&format!("queue {}", queue.backlog.queue().name)),
                );
            }
        }
    }

    async fn commit(&mut self) -> Result<(), Error> {
        let mut changes: Vec<_> = self.removed.drain(..).map(TableChange::Remove).collect();
        for queue in self.queues.values_mut() {
            changes.extend(queue.backlog.take_change());
            changes.extend(queue.backlog.take_lanes_change());
            changes.extend(queue.backlog.take_history_change(!self.has_histories));
        }
        self.has_histories |= !self.queues.is_empty();
        if !changes.is_empty() {
            let changed = self.cx.partition.change_queues(self.revision, changes).await;
            self.revision += 1;
            return changed.map_err(|_| interrupted());
        }
        // Without a commit, only a quorum can tell that this broker's copy is the current one.
        if self.responses.iter().any(|response| response.needs_quorum) {
            self.cx.partition.linearize().await.map_err(|_| interrupted())?;
        }
        Ok(())
    }

    async fn after_commit(&mut self) {
        let mut board = Vec::new();
        for queue in self.queues.values_mut() {
            if !queue.is_standby
                && let Some(letters) = queue.next_dead_letters(&self.cx).await
            {
                self.dead_letters.spawn(letters.write(self.cx.clone()));
            }
            board.push(queue.report(&self.cx));
        }
        self.cx
            .core
            .runtime::<QueueRuntime>()
            .progress
            .0
            .locked()
            .insert(self.cx.partition.group(), board);
    }

    fn finish_dead_letters(&mut self, written: Written) {
        if let Some(queue) = self.queues.get_mut(&written.queue) {
            queue.finish_dead_letters(&self.cx, written);
        }
    }
}
