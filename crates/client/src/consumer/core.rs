//! The state shared by a consumer, its partition streams and its background tasks.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};

use tidelog_types::TopicPartition;
use tokio::sync::{Notify, mpsc, watch};

use super::builder::Config;
use super::event::{Announce, Event};
use super::membership::Target;
use super::reading::Reading;
use super::{ConsumeError, RebalanceListener};
use crate::cluster::{Cluster, locked};
use crate::fetch::{Credit, Fetcher, Place, Source};
use crate::group::Calls;
use crate::{Error, Position};

/// The consumer's shared state. Only the membership task adds and removes owned partitions.
pub(super) struct Core {
    pub(super) cluster: Arc<Cluster>,
    pub(super) config: Config,
    pub(super) calls: Calls,
    pub(super) listener: Arc<dyn RebalanceListener>,
    source: Arc<Source>,
    credit: Credit,
    state: Mutex<State>,
    /// Counts heartbeat responses, so that a commit can wait for a new member epoch.
    pub(super) heard: watch::Sender<u64>,
    /// Notified to request an immediate heartbeat.
    pub(super) poke: Notify,
    /// Notified when the application polls for records.
    pub(super) wanted: Notify,
}

struct State {
    member: Option<Member>,
    /// The latest target assignment from the coordinator.
    target: Option<Arc<Target>>,
    held: BTreeMap<TopicPartition, Arc<Reading>>,
    /// The assignment epoch and the last committed position of each released partition. The
    /// coordinator can return a partition with an older committed offset than the one we just
    /// committed.
    given_up: BTreeMap<TopicPartition, (u32, Place)>,
    events: mpsc::UnboundedSender<Event>,
    /// Whether the application has called `partition_streams`.
    streamed: bool,
}

/// The member id and epoch that commits are sent with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Member {
    pub(super) id: String,
    pub(super) epoch: u32,
}

/// The difference between the owned partitions and the target assignment.
#[derive(Debug, Default)]
pub(super) struct Changes {
    /// The revision of the target assignment.
    pub(super) revision: u64,
    /// The revoked partitions, which have stopped delivering records.
    pub(super) gone: Vec<Arc<Reading>>,
    /// The partitions whose assignment epoch changed, for example after an offset reset. They count
    /// as lost.
    pub(super) moved: Vec<TopicPartition>,
    /// Whether any of the lost partitions is also missing from the target assignment.
    pub(super) freed: bool,
}

impl Core {
    pub(super) fn new(
        cluster: Arc<Cluster>,
        config: Config,
        calls: Calls,
        listener: Arc<dyn RebalanceListener>,
        events: mpsc::UnboundedSender<Event>,
    ) -> Self {
        let source = Arc::new(Source::new(Arc::clone(&cluster), config.fetch.clone()));
        let credit = Credit::share(config.buffer_bytes, 1);
        let state = State {
            member: None,
            target: None,
            held: BTreeMap::new(),
            given_up: BTreeMap::new(),
            events,
            streamed: false,
        };
        Self {
            cluster,
            config,
            calls,
            listener,
            source,
            credit,
            state: Mutex::new(state),
            heard: watch::Sender::new(0),
            poke: Notify::new(),
            wanted: Notify::new(),
        }
    }

    pub(super) fn member(&self) -> Option<Member> {
        locked(&self.state).member.clone()
    }

    /// Stores the member epoch and the target assignment from a heartbeat response.
    ///
    /// A partition whose assignment epoch changed is ended here rather than during reconciliation.
    /// Otherwise, marks from before an offset reset could be committed under the new member epoch,
    /// and undo the reset. A partition that is being revoked under its known epoch can be committed
    /// until it is released.
    pub(super) fn adopt(&self, member: Member, target: &Arc<Target>) {
        let mut state = locked(&self.state);
        (state.member, state.target) = (Some(member), Some(Arc::clone(target)));
        for (partition, reading) in &state.held {
            let grant = target.partitions.get(partition).map(|grant| grant.epoch);
            let grant = grant.or_else(|| target.revoking.get(partition).copied());
            if grant.is_some_and(|epoch| epoch != reading.granted_epoch) {
                reading.end();
            }
        }
    }

    pub(super) fn held(&self) -> Vec<Arc<Reading>> {
        locked(&self.state).held.values().cloned().collect()
    }

    pub(super) fn reading(&self, partition: &TopicPartition) -> Option<Arc<Reading>> {
        locked(&self.state).held.get(partition).cloned()
    }

    /// Returns whether `partition` is owned under assignment epoch `epoch`, and can still be
    /// committed.
    pub(super) fn is_granted(&self, partition: &TopicPartition, epoch: u32) -> bool {
        let reading = self.reading(partition);
        reading.is_some_and(|reading| reading.granted_epoch == epoch && reading.is_held())
    }

    /// Returns a partition that has marked records that are not known to be committed.
    pub(super) fn first_due(&self) -> Option<TopicPartition> {
        let held = self.held().into_iter().find(|reading| reading.due().is_some());
        held.map(|reading| reading.partition.clone())
    }

    /// Compares the owned partitions with the target assignment. Stops the revoked partitions and
    /// removes the lost ones.
    pub(super) fn part_with(&self) -> Changes {
        let mut state = locked(&self.state);
        let Some(target) = state.target.clone() else { return Changes::default() };
        let mut changes = Changes { revision: target.revision, ..Changes::default() };
        state.held.retain(|partition, reading| {
            if !reading.is_held() {
                changes.freed |= !target.partitions.contains_key(partition);
                changes.moved.push(partition.clone());
                return false;
            }
            if !target.partitions.contains_key(partition) {
                reading.stop();
                changes.gone.push(Arc::clone(reading));
            }
            true
        });
        changes
    }

    /// Releases revoked partitions.
    pub(super) fn give_up(&self, readings: &[Arc<Reading>]) {
        let mut state = locked(&self.state);
        for reading in readings {
            state.held.remove(&reading.partition);
            if let Some(committed) = reading.committed() {
                let place = (reading.granted_epoch, committed);
                state.given_up.insert(reading.partition.clone(), place);
            }
            reading.end();
        }
        self.credit.divide(self.config.buffer_bytes, state.held.len());
    }

    /// Clears the membership and the assignment, and returns the partitions that were lost.
    pub(super) fn lose_all(&self) -> Vec<TopicPartition> {
        let mut state = locked(&self.state);
        (state.member, state.target) = (None, None);
        state.given_up.clear();
        let held = std::mem::take(&mut state.held);
        held.values().for_each(|reading| reading.end());
        held.into_keys().collect()
    }

    /// Takes ownership of newly assigned partitions. This must use the latest target assignment, or
    /// else offsets from an outdated assignment would be committed under the new member epoch.
    pub(super) fn take(&self) -> Vec<Arc<Reading>> {
        let mut state = locked(&self.state);
        let Some(target) = state.target.clone() else { return Vec::new() };
        let mut new = Vec::new();
        for (partition, grant) in &target.partitions {
            if state.held.contains_key(partition) {
                continue;
            }
            let before = state.given_up.remove(partition).filter(|place| place.0 == grant.epoch);
            let committed = grant.committed.max(before.map(|place| place.1));
            let announce = state.announce();
            let (name, id) = (partition.clone(), grant.topic_id.clone());
            let reading = Arc::new(Reading::new(name, id, grant.epoch, committed, announce));
            state.held.insert(partition.clone(), Arc::clone(&reading));
            new.push(reading);
        }
        self.credit.divide(self.config.buffer_bytes, state.held.len());
        new
    }

    /// Emits a stream for each new partition that has none yet, if the application uses partition
    /// streams.
    pub(super) fn present(&self, readings: &[Arc<Reading>]) {
        let state = locked(&self.state);
        let is_new = |reading: &&Arc<Reading>| !reading.has_stream.load(Ordering::Relaxed);
        if state.streamed {
            readings.iter().filter(is_new).for_each(|reading| state.give_stream(reading));
        }
    }

    /// Replaces a partition's cursor for a seek. Fails if `old` is no longer the active cursor.
    pub(super) fn restart(&self, old: &Arc<Reading>) -> Result<Arc<Reading>, Error> {
        let mut state = locked(&self.state);
        let held = state.held.get_mut(&old.partition).filter(|held| Arc::ptr_eq(held, old));
        let held = held.filter(|held| !held.is_stopped());
        let Some(held) = held else {
            return Err(Error::NotAssigned { partition: old.partition.clone() });
        };
        *held = Arc::new(old.again());
        let new = Arc::clone(held);
        // The old cursor has ended, so never emit a stream for it.
        old.has_stream.store(true, Ordering::Relaxed);
        if state.streamed {
            state.give_stream(&new);
        }
        Ok(new)
    }

    /// Starts fetching and delivering a partition at `start`.
    pub(super) fn begin(&self, reading: &Arc<Reading>, start: Place) {
        self.begin_from(reading, start, false);
    }

    /// Like [`Core::begin`]. With `or_later`, skips ahead if retention has just deleted `start`.
    pub(super) fn begin_from(&self, reading: &Arc<Reading>, start: Place, or_later: bool) {
        let (source, credit) = (Arc::clone(&self.source), self.credit.clone());
        let task = read(source, credit, Arc::clone(reading), start, or_later);
        reading.begin(start, || tokio::spawn(task).abort_handle());
    }

    /// Switches to one stream per partition, and returns the channel that emits the streams.
    pub(super) fn split(&self) -> mpsc::UnboundedReceiver<Event> {
        let (events, receiver) = mpsc::unbounded_channel();
        let mut state = locked(&self.state);
        (state.events, state.streamed) = (events, true);
        for reading in state.held.values() {
            reading.announce_by(Announce::Stream);
            state.give_stream(reading);
        }
        receiver
    }

    /// Reports an error to the application.
    pub(super) fn tell(&self, error: ConsumeError) {
        self.send(Event::Failed(error));
    }

    /// Tells the application that the consumer has ended.
    pub(super) fn finish(&self) {
        self.send(Event::Ended);
    }

    pub(super) fn group_error(&self, error: Error) -> ConsumeError {
        ConsumeError::Group { group: self.calls.group().clone(), source: Box::new(error) }
    }

    /// Records that the application polled, so that a consumer that missed its processing deadline
    /// rejoins.
    pub(super) fn want(&self) {
        if self.config.processing_deadline.is_some() {
            self.wanted.notify_one();
        }
    }

    fn send(&self, event: Event) {
        // The send fails only if the consumer was dropped.
        let _ = locked(&self.state).events.send(event);
    }
}

impl State {
    fn give_stream(&self, reading: &Arc<Reading>) {
        reading.has_stream.store(true, Ordering::Relaxed);
        // The send fails only if the application dropped its `PartitionStreams`.
        let _ = self.events.send(Event::Ready(Arc::clone(reading)));
    }

    fn announce(&self) -> Announce {
        if self.streamed {
            return Announce::Stream;
        }
        Announce::Consumer(self.events.clone())
    }
}

impl fmt::Debug for Core {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Core").field("config", &self.config).finish_non_exhaustive()
    }
}

/// Fetches a partition from `start`, and restarts the fetcher after retriable errors.
async fn read(
    source: Arc<Source>,
    credit: Credit,
    reading: Arc<Reading>,
    start: Place,
    mut or_later: bool,
) {
    let mut next = Some(start);
    while let Some(start) = next {
        let (name, topic_id) = (reading.partition.clone(), reading.topic_id.clone());
        let (source, credit) = (Arc::clone(&source), credit.clone());
        let (from, outlet) = (Position::Offset(start.offset), Arc::clone(&reading));
        let fetcher = Fetcher::new(source, name, topic_id, from, start.epoch, credit, outlet);
        let fetcher = if or_later { fetcher.or_later() } else { fetcher };
        or_later &= !fetcher.run().await;
        next = reading.retry();
    }
}
