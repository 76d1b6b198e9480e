//! The state shared by a consumer, its partition streams and its background tasks.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};

use tidelog_types::sync::MutexExt;
use tidelog_types::{TopicName, TopicPartition, with_sources};
use tokio::sync::{Notify, mpsc, watch};

use super::config::Config;
use super::cursor::{Cursor, Pause};
use super::event::{Event, Notifier};
use super::finished::Finished;
use super::heartbeat::TargetAssignment;
use super::listener::Listener;
use super::session::Session;
use super::{CommitError, ConsumeError};
use crate::cluster::Cluster;
use crate::fetch::{Credit, FetchPosition, Fetcher, Source};
use crate::group::GroupClient;
use crate::monitor::EventKind;
use crate::{Admin, CommittedOffset, Error, Position};

/// The state shared by a consumer and its background tasks. Only the task that manages the group
/// membership adds and removes owned partitions.
#[derive(derive_more::Debug)]
#[debug("Core {{ config: {config:?}, .. }}")]
pub(super) struct Core {
    pub(super) cluster: Arc<Cluster>,
    pub(super) config: Config,
    pub(super) calls: GroupClient,
    pub(super) listener: Option<Listener>,
    pub(super) session: Arc<Session>,
    source: Arc<Source>,
    credit: Credit,
    state: Mutex<State>,
    /// Counts heartbeat responses, so that a commit can wait for a new member epoch.
    pub(super) responses: watch::Sender<u64>,
    /// Notified to request an immediate heartbeat.
    pub(super) heartbeat_now: Notify,
    /// Notified when the application polls for records.
    pub(super) polled: Notify,
    /// The name of the listener's last callback, unless it has returned.
    pub(super) unfinished_callback: Mutex<Option<&'static str>>,
    /// Notified when the application changes the subscription, or a topic may have been deleted.
    pub(super) topics_changed: Notify,
    /// Orders the commits of a runner.
    pub(super) committing: tokio::sync::Mutex<()>,
    /// The result for `Consumer::close`, once the consumer has ended.
    pub(super) outcome: watch::Sender<Option<Result<(), CommitError>>>,
}

/// The topics that a member reads.
#[derive(Clone, Debug, Default)]
pub(super) struct Subscription {
    pub(super) topics: Vec<TopicName>,
    pub(super) pattern: Option<String>,
}

struct State {
    /// The subscription, and how often it has been changed.
    subscription: (u64, Subscription),
    member: Option<Member>,
    /// The partitions that the coordinator wants this member to own (the target assignment), as of
    /// the latest heartbeat response.
    target: Option<Arc<TargetAssignment>>,
    owned: BTreeMap<TopicPartition, Arc<Cursor>>,
    /// For each partition that this member has released: the epoch in which it was assigned, and
    /// the last position that the member committed. The coordinator may hand the partition back
    /// with an outdated committed offset. The member then resumes from this position instead.
    released: BTreeMap<TopicPartition, Released>,
    events: mpsc::UnboundedSender<Event>,
    /// Whether the application has called `partition_streams`.
    streamed: bool,
}

/// What a member remembers of a partition that it has released.
struct Released {
    granted_epoch: u32,
    committed: FetchPosition,
    finished: Option<Finished>,
}

/// The member id and epoch that commits are sent with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Member {
    pub(super) id: String,
    pub(super) epoch: u32,
}

/// The difference between the partitions that the member owns and those that the coordinator wants
/// it to own (the target assignment).
#[derive(Debug, Default)]
pub(super) struct Changes {
    /// The version number of the target assignment that was compared.
    pub(super) revision: u64,
    /// The revoked partitions, which have stopped delivering records.
    pub(super) revoked: Vec<Arc<Cursor>>,
    /// The partitions whose assignment to this member is no longer valid: another member has owned
    /// them in the meantime, or their offsets were reset. The consumer reports them to the
    /// rebalance listener as lost.
    pub(super) reassigned: Vec<TopicPartition>,
    /// Whether the member must give up a partition in `reassigned` instead of starting it again,
    /// because the coordinator no longer assigns it to this member. The next heartbeat must then
    /// confirm the release.
    pub(super) freed: bool,
}

impl Core {
    pub(super) fn new(
        cluster: Arc<Cluster>,
        config: Config,
        calls: GroupClient,
        listener: Option<Listener>,
        events: mpsc::UnboundedSender<Event>,
    ) -> Self {
        let reporter = cluster.reporter().component(format!("group {}", calls.group()));
        let source = Arc::new(Source::new(
            Arc::clone(&cluster),
            config.fetch.clone(),
            Arc::clone(&reporter),
        ));
        let credit = Credit::share(config.buffer_bytes, 1);
        let state = State {
            subscription: (0, config.subscription.clone()),
            member: None,
            target: None,
            owned: BTreeMap::new(),
            released: BTreeMap::new(),
            events,
            streamed: false,
        };
        Self {
            cluster,
            config,
            calls,
            listener,
            session: Arc::new(Session::new(reporter)),
            source,
            credit,
            state: Mutex::new(state),
            responses: watch::Sender::new(0),
            heartbeat_now: Notify::new(),
            polled: Notify::new(),
            unfinished_callback: Mutex::default(),
            topics_changed: Notify::new(),
            committing: tokio::sync::Mutex::default(),
            outcome: watch::Sender::new(None),
        }
    }

    pub(super) fn subscription(&self) -> (u64, Subscription) {
        self.state.locked().subscription.clone()
    }

    pub(super) fn subscribe(&self, subscription: Subscription) {
        let mut state = self.state.locked();
        state.subscription = (state.subscription.0 + 1, subscription);
        self.heartbeat_now.notify_one();
        self.topics_changed.notify_one();
    }

    /// Names the log that a list of finished records belongs to.
    pub(super) fn scope(&self, topic_id: &str) -> String {
        format!("{}:{topic_id}", self.cluster.id())
    }

    /// The records of the owned partitions that the application has not processed.
    pub(super) fn lag(&self) -> Option<u64> {
        self.owned().iter().map(|cursor| cursor.lag().unprocessed).sum()
    }

    /// An admin client that looks up offsets with the consumer's isolation level.
    pub(super) fn admin(&self) -> Admin {
        Admin::new(Arc::clone(&self.cluster)).isolation(self.config.fetch.isolation)
    }

    pub(super) fn member(&self) -> Option<Member> {
        self.state.locked().member.clone()
    }

    /// Stores the member epoch and the target assignment from a heartbeat response.
    ///
    /// After an offset reset, the coordinator assigns the partition to the member again, in a new
    /// epoch. Whenever an owned partition has a new epoch, this method stops its commits
    /// immediately. Otherwise, the consumer could commit records from before the reset under the
    /// new member epoch, and undo the reset.
    ///
    /// A partition that is only being revoked keeps its epoch, so the member can commit its offset
    /// until it releases the partition.
    pub(super) fn adopt(&self, member: Member, target: &Arc<TargetAssignment>) {
        let mut state = self.state.locked();
        (state.member, state.target) = (Some(member), Some(Arc::clone(target)));
        for (partition, cursor) in &state.owned {
            let grant = target.partitions.get(partition).map(|grant| grant.epoch);
            let grant = grant.or_else(|| target.revoking.get(partition).copied());
            if grant.is_some_and(|epoch| epoch != cursor.granted_epoch) {
                cursor.end();
            }
        }
        if self.session.renew(target.valid_until) {
            state.owned.values().for_each(Cursor::wake);
            self.session.announce_change();
            self.session.reporter.resolve(EventKind::SessionExpired, None);
        }
    }

    pub(super) fn owned(&self) -> Vec<Arc<Cursor>> {
        self.state.locked().owned.values().cloned().collect()
    }

    pub(super) fn cursor(&self, partition: &TopicPartition) -> Option<Arc<Cursor>> {
        self.state.locked().owned.get(partition).cloned()
    }

    /// Returns whether this member still owns `partition` under the assignment made in `epoch`.
    /// Only then may it commit the partition's offset.
    pub(super) fn is_assigned(&self, partition: &TopicPartition, epoch: u32) -> bool {
        let cursor = self.cursor(partition);
        cursor.is_some_and(|cursor| cursor.granted_epoch == epoch && cursor.is_current())
    }

    /// Returns a partition with records that are marked as processed, but not known to be
    /// committed.
    pub(super) fn first_uncommitted(&self) -> Option<TopicPartition> {
        let owned = self.owned().into_iter().find(|cursor| cursor.uncommitted().is_some());
        owned.map(|cursor| cursor.partition.clone())
    }

    /// Compares the partitions that the member owns with those that the coordinator wants it to
    /// own. Stops delivering records from revoked partitions, and drops the partitions that were
    /// already reassigned.
    pub(super) fn diff_assignment(&self) -> Changes {
        let mut state = self.state.locked();
        let Some(target) = state.target.clone() else { return Changes::default() };
        let mut changes = Changes { revision: target.revision, ..Changes::default() };
        state.owned.retain(|partition, cursor| {
            if !cursor.is_current() {
                changes.freed |= !target.partitions.contains_key(partition);
                changes.reassigned.push(partition.clone());
                return false;
            }
            if !target.partitions.contains_key(partition) {
                cursor.stop();
                changes.revoked.push(Arc::clone(cursor));
            }
            true
        });
        changes
    }

    /// Releases revoked partitions.
    pub(super) fn release(&self, cursors: &[Arc<Cursor>]) {
        let mut state = self.state.locked();
        for cursor in cursors {
            state.owned.remove(&cursor.partition);
            if let Some(committed) = cursor.committed() {
                let finished = cursor.finished_behind_gap().filter(|_| self.config.shares_finished);
                let (granted_epoch, finished) =
                    (cursor.granted_epoch, finished.map(|(_, finished)| finished));
                state.released.insert(
                    cursor.partition.clone(),
                    Released { granted_epoch, committed, finished },
                );
            }
            cursor.end();
        }
        self.credit.divide(self.config.buffer_bytes, state.owned.len());
    }

    /// Passes on a transaction's commit through `old`, in case the consumer has released that cursor
    /// meanwhile. If the coordinator then cancels the revocation, it hands the partition back with
    /// the offset from before the transaction, and the records would be processed twice.
    pub(super) fn carry_over_commit(self: &Arc<Self>, old: &Arc<Cursor>) {
        let Some(committed) = old.committed() else { return };
        let mut state = self.state.locked();
        let current = state.owned.get(&old.partition).cloned();
        if current.is_none() {
            let released = Released { granted_epoch: old.granted_epoch, committed, finished: None };
            state.released.insert(old.partition.clone(), released);
        }
        drop(state);
        let is_behind = |it: &Arc<Cursor>| {
            it.granted_epoch == old.granted_epoch && it.committed() < Some(committed)
        };
        if let Some(current) = current.filter(is_behind) {
            current.set_committed(committed);
            match self.restart(&current) {
                Ok(restarted) => self.begin(&restarted, committed),
                // The partition is being revoked again. Keep its repeated records from committing.
                Err(_) => current.end(),
            }
        }
    }

    /// Forgets the member id and gives up all owned partitions without committing their offsets.
    /// Returns those partitions.
    pub(super) fn lose_all(&self) -> Vec<TopicPartition> {
        let mut state = self.state.locked();
        (state.member, state.target) = (None, None);
        state.released.clear();
        let owned = std::mem::take(&mut state.owned);
        owned.values().for_each(|cursor| cursor.end());
        owned.into_keys().collect()
    }

    /// Takes ownership of newly assigned partitions, and returns their cursors. It must read the
    /// assignment from the latest heartbeat response. With an older one, the consumer could commit
    /// outdated offsets under the new member epoch.
    pub(super) fn take(&self) -> Vec<Arc<Cursor>> {
        let mut state = self.state.locked();
        let Some(target) = state.target.clone() else { return Vec::new() };
        let mut new = Vec::new();
        for (partition, grant) in &target.partitions {
            if state.owned.contains_key(partition) {
                continue;
            }
            let before =
                state.released.remove(partition).filter(|it| it.granted_epoch == grant.epoch);
            let granted = grant.committed.as_ref().map(CommittedOffset::position);
            let committed = granted.max(before.as_ref().map(|before| before.committed));
            let notifier = state.notifier();
            let (name, id) = (partition.clone(), grant.topic_id.clone());
            let session = Arc::clone(&self.session);
            let cursor = Arc::new(Cursor::new(name, id, grant.epoch, committed, notifier, session));
            cursor.pause(Pause::Assignment, true);
            let stored = grant.committed.as_ref().filter(|_| self.config.shares_finished);
            let decode = |it: &CommittedOffset| {
                Finished::decode(&it.metadata, &self.scope(&grant.topic_id), it.offset)
            };
            cursor.inherit(before.and_then(|before| before.finished).or_else(|| decode(stored?)));
            state.owned.insert(partition.clone(), Arc::clone(&cursor));
            new.push(cursor);
        }
        self.credit.divide(self.config.buffer_bytes, state.owned.len());
        new
    }

    /// Gives the application a `PartitionStream` for each partition in `cursors` that has none yet.
    /// Does nothing unless the application has called `partition_streams`.
    pub(super) fn emit_streams(&self, cursors: &[Arc<Cursor>]) {
        let state = self.state.locked();
        let is_new = |cursor: &&Arc<Cursor>| !cursor.has_stream.load(Ordering::Relaxed);
        if state.streamed {
            cursors.iter().filter(is_new).for_each(|cursor| state.give_stream(cursor));
        }
    }

    /// Prepares a partition for a seek. Replaces its cursor `old` with an empty one, which discards
    /// the buffered records and the read position. Fails if `old` is no longer the partition's
    /// active cursor.
    pub(super) fn restart(&self, old: &Arc<Cursor>) -> Result<Arc<Cursor>, Error> {
        let mut state = self.state.locked();
        let owned = state.owned.get_mut(&old.partition).filter(|owned| Arc::ptr_eq(owned, old));
        let owned = owned.filter(|owned| !owned.is_stopped());
        let Some(owned) = owned else {
            return Err(Error::NotAssigned { partition: old.partition.clone() });
        };
        *owned = Arc::new(old.again());
        let new = Arc::clone(owned);
        // The application must not get a `PartitionStream` for the old cursor, which delivers no
        // more records. Setting `has_stream` prevents that.
        old.has_stream.store(true, Ordering::Relaxed);
        if state.streamed {
            state.give_stream(&new);
        }
        Ok(new)
    }

    /// Starts fetching and delivering a partition at `start`.
    pub(super) fn begin(&self, cursor: &Arc<Cursor>, start: FetchPosition) {
        self.begin_from(cursor, start, false);
    }

    /// Like [`Core::begin`]. If `or_later` is set and retention has just deleted the record at
    /// `start`, reading begins at the log start offset instead of failing.
    pub(super) fn begin_from(&self, cursor: &Arc<Cursor>, start: FetchPosition, or_later: bool) {
        let (source, credit) = (Arc::clone(&self.source), self.credit.clone());
        let task = read(source, credit, Arc::clone(cursor), start, or_later);
        cursor.begin(start, || tokio::spawn(task).abort_handle());
    }

    /// Switches the consumer from one merged stream of records to one stream per partition. Returns
    /// the channel on which the application receives those streams.
    pub(super) fn split(&self) -> mpsc::UnboundedReceiver<Event> {
        let (events, receiver) = mpsc::unbounded_channel();
        let mut state = self.state.locked();
        (state.events, state.streamed) = (events, true);
        for cursor in state.owned.values() {
            cursor.set_notifier(Notifier::Stream);
            state.give_stream(cursor);
        }
        receiver
    }

    /// Reports an error to the application.
    pub(super) fn report_error(&self, error: ConsumeError) {
        self.send(Event::Failed(error));
    }

    /// Reports the error that ends the consumer, and returns it for `Consumer::close`.
    pub(super) fn fail(&self, error: ConsumeError) -> Result<(), CommitError> {
        self.session.reporter.fail(with_sources(&error));
        self.report_error(error.clone());
        Err(CommitError::Failed(Box::new(error)))
    }

    /// Tells the application that the consumer has stopped and will deliver no more records.
    pub(super) fn finish(&self, outcome: Result<(), CommitError>) {
        // A consumer that was dropped has no caller to return the error to.
        if let Err(error) = &outcome
            && !matches!(error, CommitError::Failed(_))
        {
            self.session.reporter.report(EventKind::CommitFailed, with_sources(error));
        }
        self.session.reporter.stop();
        self.outcome.send_replace(Some(outcome));
        self.send(Event::Ended);
    }

    pub(super) fn group_error(&self, error: Error) -> ConsumeError {
        ConsumeError::Group { group: self.calls.group().clone(), source: Box::new(error) }
    }

    /// Records that the application asked for records. If the consumer left the group because the
    /// application missed the processing deadline, this makes it rejoin.
    pub(super) fn record_poll(&self) {
        if self.config.processing_deadline.is_some() {
            self.polled.notify_one();
        }
    }

    fn send(&self, event: Event) {
        // The send fails only if the consumer was dropped.
        let _ = self.state.locked().events.send(event);
    }
}

impl State {
    fn give_stream(&self, cursor: &Arc<Cursor>) {
        cursor.has_stream.store(true, Ordering::Relaxed);
        // The send fails only if the application dropped its `PartitionStreams`.
        let _ = self.events.send(Event::Ready(Arc::clone(cursor)));
    }

    fn notifier(&self) -> Notifier {
        if self.streamed {
            return Notifier::Stream;
        }
        Notifier::Consumer(self.events.clone())
    }
}

/// Fetches a partition from `start`, and restarts the fetcher after retriable errors.
async fn read(
    source: Arc<Source>,
    credit: Credit,
    cursor: Arc<Cursor>,
    start: FetchPosition,
    mut or_later: bool,
) {
    let mut next = Some(start);
    while let Some(start) = next {
        let (name, topic_id) = (cursor.partition.clone(), cursor.topic_id.clone());
        let (source, credit) = (Arc::clone(&source), credit.clone());
        let (from, sink) = (Position::Offset(start.offset), Arc::clone(&cursor));
        let fetcher = Fetcher::new(source, name, topic_id, from, start.epoch, credit, sink);
        let fetcher = if or_later { fetcher.or_later() } else { fetcher };
        or_later &= !fetcher.run().await;
        next = cursor.retry();
    }
}
