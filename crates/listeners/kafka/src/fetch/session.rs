//! Fetch sessions (KIP-227): requests and responses name only the partitions that have changed.
//!
//! Each partition of a session is either *due* or *idle*. A request opens readers only on the due
//! ones. An idle partition becomes due when its replica, the caller's access or the client's
//! position changes. So a request's cost does not depend on the number of idle partitions.
//!
//! Unlike in Kafka, a session belongs to its connection. It then needs no eviction, and no
//! other client can use or close it. Clients start a new session after a reconnect anyway.
//!
//! # Invariants
//!
//! - A partition is idle only if the client has its current watermarks and all readable records.
//! - Between requests, a session holds only partitions that the client may read.
//! - Only the client advances a fetch offset. Until it does, it gets the same records again.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use futures_util::future::{AbortHandle, Abortable, BoxFuture, FutureExt, abortable, pending};
use futures_util::stream::{FuturesUnordered, StreamExt};
use tidelog_kafka_wire::code;
use tidelog_kafka_wire::messages::FetchRequest;
use tidelog_kafka_wire::messages::fetch::FetchPartition;
use tidelog_listener::{FetchSessions, Reservation};
use tidelog_types::TOPIC_NAME_BYTES_MAX;
use tidelog_types::sync::MutexExt;
use tokio::task::unconstrained;

use super::slot::{PartitionKey, Slot, TopicKey, Watermarks};
use crate::Context;
use crate::session_epoch::{CLOSE, OPEN};
use crate::topic::names_by_id;

/// Holds a connection's fetch session between its requests.
#[derive(Clone, Debug, Default)]
pub(crate) struct FetchSessionSlot(Arc<Mutex<Option<Box<FetchSession>>>>);

/// Whether a fetch is full or incremental.
pub(super) enum Fetch {
    /// The request names all its partitions. It may ask to [open](FetchSession::open) a session.
    Full,
    /// The request continues this session, which already has its changes.
    Incremental(Box<FetchSession>),
}

#[derive(Debug)]
pub(super) struct FetchSession {
    pub(super) id: i32,
    /// The epoch that the next request must have.
    epoch: i32,
    names_by_id: bool,
    isolation_level: i8,
    partitions: BTreeMap<PartitionKey, Partition>,
    /// The partitions that the next request reads, by their turn.
    due: BTreeMap<Turn, PartitionKey>,
    last_turn: Turn,
    /// One future for each idle partition, which completes when it becomes due.
    idle: FuturesUnordered<Abortable<BoxFuture<'static, PartitionKey>>>,
    memory: Reservation,
    /// The same bytes in the user's share.
    share: Option<Reservation>,
}

/// A partition's place in the order of reading. A partition that has delivered records moves to the
/// end, so that the size limit of a response starves no partition.
type Turn = u64;

#[derive(Debug)]
struct Partition {
    requested: FetchPartition,
    turn: Turn,
    /// The watermarks that the client has, unless it last got an error.
    reported: Option<Watermarks>,
    /// Set while the partition is idle.
    watch: Option<AbortHandle>,
}

impl FetchSessionSlot {
    /// Takes the session that `request` continues. Return it with [`FetchSessionSlot::put`].
    ///
    /// # Errors
    /// Kafka's error code, after which the client starts again with a full fetch.
    pub(super) fn take(&self, cx: &Context, request: &FetchRequest) -> Result<Fetch, i16> {
        let mut slot = self.0.locked();
        let named = slot.take_if(|session| session.id == request.session_id);
        if request.session_epoch == OPEN {
            *slot = None;
        }
        if matches!(request.session_epoch, OPEN | CLOSE) || request.session_id == 0 {
            return Ok(Fetch::Full);
        }
        let mut session = named.ok_or(code::FETCH_SESSION_ID_NOT_FOUND)?;
        if let Err(error) = session.check(cx.version, request) {
            *slot = Some(session);
            return Err(error);
        }
        // If the session now exceeds a limit, drop it and respond as Kafka does after an eviction.
        let updated = session.update(cx.core.fetch_sessions(), request);
        updated.map(|()| Fetch::Incremental(session)).ok_or(code::FETCH_SESSION_ID_NOT_FOUND)
    }

    pub(super) fn put(&self, session: Box<FetchSession>) {
        *self.0.locked() = Some(session);
    }
}

impl FetchSession {
    /// Opens a session if the full fetch `request` asks for one. `slots` holds the result of
    /// reading each partition, in the order of the request.
    ///
    /// Returns `None` if the request names a partition twice, exceeds a limit on sessions, failed
    /// for every partition, or names one that the client may not read.
    pub(super) fn open(cx: &Context, request: &FetchRequest, slots: &[Slot]) -> Option<Box<Self>> {
        let is_readable = slots.iter().any(|slot| slot.reader.is_ok())
            && !slots.iter().any(|slot| slot.is_denied(cx));
        if request.session_epoch != OPEN || !is_readable || has_overlong_name(request) {
            return None;
        }
        let shared = cx.core.fetch_sessions();
        let mut session = Box::new(Self {
            id: shared.next_id(),
            epoch: OPEN + 1,
            names_by_id: names_by_id(cx.version),
            isolation_level: request.isolation_level,
            partitions: BTreeMap::new(),
            due: BTreeMap::new(),
            last_turn: 0,
            idle: FuturesUnordered::new(),
            memory: shared.empty_reservation(&cx.session),
            share: shared.share_of(&cx.session),
        });
        if !session.resize(shared, slots.len()) {
            return None;
        }
        let requested = request.topics.iter().flat_map(|topic| &topic.partitions);
        for (slot, requested) in slots.iter().zip(requested) {
            session.set(&slot.key, requested.clone());
        }
        if session.partitions.len() < slots.len() {
            return None;
        }
        slots.iter().for_each(|slot| _ = session.settle(slot));
        Some(session)
    }

    fn resize(&mut self, shared: &FetchSessions, partitions: usize) -> bool {
        self.share.as_mut().is_none_or(|share| shared.resize_share(share, partitions))
            && shared.resize(&mut self.memory, partitions)
    }

    fn check(&self, version: i16, request: &FetchRequest) -> Result<(), i16> {
        if request.session_epoch != self.epoch {
            Err(code::INVALID_FETCH_SESSION_EPOCH)
        } else if names_by_id(version) != self.names_by_id {
            Err(code::FETCH_SESSION_TOPIC_ID_ERROR)
        } else {
            Ok(())
        }
    }

    /// Applies a request's changes. Returns `None` if its partitions do not fit into a session.
    fn update(&mut self, shared: &FetchSessions, request: &FetchRequest) -> Option<()> {
        if has_overlong_name(request) {
            return None;
        }
        self.epoch = self.epoch.checked_add(1).unwrap_or(1);
        for forgotten in &request.forgotten_topics_data {
            let topic = TopicKey::new(&forgotten.topic, forgotten.topic_id);
            forgotten.partitions.iter().for_each(|index| self.forget(&topic.partition(*index)));
        }
        let named = PartitionKey::all_of(&request.topics);
        let added = named.iter().filter(|(key, _)| !self.partitions.contains_key(key)).count();
        if !self.resize(shared, self.partitions.len() + added) {
            return None;
        }
        for (key, requested) in named {
            self.set(&key, requested);
            self.mark_due(key);
        }
        if request.isolation_level != self.isolation_level {
            self.isolation_level = request.isolation_level;
            let all = Vec::from_iter(self.partitions.keys().cloned());
            all.into_iter().for_each(|key| self.mark_due(key));
        }
        Some(())
    }

    fn set(&mut self, key: &PartitionKey, requested: FetchPartition) {
        if let Some(partition) = self.partitions.get_mut(key) {
            partition.requested = requested;
        } else {
            self.last_turn += 1;
            let partition =
                Partition { requested, turn: self.last_turn, reported: None, watch: None };
            self.partitions.insert(key.clone(), partition);
        }
    }

    fn forget(&mut self, key: &PartitionKey) {
        if let Some(mut partition) = self.partitions.remove(key) {
            partition.stop_watching();
            self.due.remove(&partition.turn);
        }
    }

    fn mark_due(&mut self, key: PartitionKey) {
        let partition = self.partitions.get_mut(&key).expect("the session has the partition");
        partition.stop_watching();
        self.due.insert(partition.turn, key);
    }

    /// Whether any partition is idle.
    pub(super) fn has_idle(&self) -> bool {
        !self.idle.is_empty()
    }

    /// Waits until an idle partition becomes due. Cancel safe.
    pub(super) async fn changed(&mut self) {
        while let Some(woken) = self.idle.next().await {
            if let Ok(key) = woken {
                return self.mark_due(key);
            }
        }
        pending().await
    }

    /// Takes the due partitions, in their order. Pass each one's result to [`FetchSession::settle`].
    pub(super) fn take_due(&mut self) -> Vec<(PartitionKey, FetchPartition)> {
        // With Tokio's task budget used up, a partition that has changed would still look idle.
        while unconstrained(self.changed()).now_or_never().is_some() {}
        let due = std::mem::take(&mut self.due).into_values();
        due.map(|key| (key.clone(), self.partitions[&key].requested.clone())).collect()
    }

    /// Records the result of a partition's read. Returns whether the response must list it.
    pub(super) fn settle(&mut self, slot: &Slot) -> bool {
        let key = slot.key.clone();
        let partition = self.partitions.get_mut(&key).expect("the session has the partition");
        let previous = std::mem::replace(&mut partition.reported, slot.watermarks());
        let has_records = !slot.batches.is_empty();
        if has_records {
            self.last_turn += 1;
            partition.turn = self.last_turn;
        }
        match &slot.reader {
            Ok(reader) if !has_records && !reader.is_behind() => {
                let (change, watch) = abortable(reader.next_change().map(|()| key).boxed());
                partition.watch = Some(watch);
                self.idle.push(change);
            }
            _ => _ = self.due.insert(partition.turn, key),
        }
        has_records || slot.needs_action() || previous != partition.reported
    }
}

impl Partition {
    fn stop_watching(&mut self) {
        if let Some(watch) = self.watch.take() {
            watch.abort();
        }
    }
}

/// Whether a topic name exceeds the legal length. Such a request gets no session, because a session
/// stores the names and compares them in every lookup.
fn has_overlong_name(request: &FetchRequest) -> bool {
    let forgotten = request.forgotten_topics_data.iter().map(|forgotten| &forgotten.topic);
    let mut names = request.topics.iter().map(|named| &named.topic).chain(forgotten);
    names.any(|name| name.len() > TOPIC_NAME_BYTES_MAX)
}
