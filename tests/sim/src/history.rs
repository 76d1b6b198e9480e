//! The history that clients observed: sends, acks and reads, with their times.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tidelog_client::{Offset, PartitionId};

use crate::figures::Figures;
use crate::torn_tail_wait::TornTailWaits;
use crate::transactions::Recorder;

/// The position of a record in the topic.
pub(crate) type Place = (PartitionId, Offset);

/// An acknowledged record.
#[derive(Clone, Debug)]
pub(crate) struct Ack {
    /// The record's value, which is unique.
    pub(crate) value: String,
    /// The producer instance that sent it. A recreated producer gets a new id.
    pub(crate) producer: u64,
    /// The acknowledged partition and offset.
    pub(crate) place: Place,
    /// When the send was called.
    pub(crate) invoked: Duration,
    /// When the send returned.
    pub(crate) completed: Duration,
}

/// The committed offset that a request returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shown {
    /// This offset is committed.
    Offset(Offset),
    /// No offset is committed.
    Nothing,
    /// The request failed or timed out, so its outcome is unknown.
    Unknown,
}

/// A read or commit of an offset in the group without members.
#[derive(Clone, Debug)]
pub(crate) struct RegisterCall {
    /// The partition.
    pub(crate) partition: PartitionId,
    /// The offset to commit, or `None` for a read.
    pub(crate) commit: Option<u64>,
    /// When the request was sent.
    pub(crate) invoked: Duration,
    /// When the request returned.
    pub(crate) completed: Duration,
    /// The result.
    pub(crate) shown: Shown,
}

/// A violation of an invariant.
#[derive(Clone, Debug)]
pub(crate) struct Violation {
    /// The name of the invariant.
    pub(crate) invariant: &'static str,
    /// A description of what was observed.
    pub(crate) what: String,
}

/// Cluster membership changes, by broker id.
#[derive(Clone, Debug, Default)]
pub(crate) struct Changes {
    /// The brokers that the operator has added to the clients' bootstrap list.
    pub(crate) bootstrap: BTreeSet<u32>,
    /// Brokers that joined successfully.
    pub(crate) joined: BTreeSet<u32>,
    /// The number of cancelled drains.
    pub(crate) called_off: u64,
    /// Brokers that were fully drained.
    pub(crate) drained: BTreeSet<u32>,
    /// Brokers that were removed, and when the removal was first observed.
    pub(crate) removed: BTreeMap<u32, Duration>,
}

/// Everything that clients observed.
#[derive(Debug, Default)]
pub(crate) struct History {
    /// Values that were sent, acked or not.
    pub(crate) sent: BTreeSet<String>,
    /// Acknowledged records, in the order of their acks.
    pub(crate) acks: Vec<Ack>,
    /// The file or folder that a fault has taken from a broker.
    pub(crate) lost_file: Option<PathBuf>,
    /// How many acknowledged records were verified on the disks.
    pub(crate) looked_up: u64,
    /// The acknowledged record with the highest offset in each partition.
    pub(crate) acked_last: BTreeMap<PartitionId, (Place, String)>,
    /// The first value read at each position while the load ran.
    pub(crate) read: BTreeMap<Place, String>,
    /// Requests on the offsets of the group without members.
    pub(crate) register: Vec<RegisterCall>,
    /// Records delivered to members of the consumer group.
    pub(crate) delivered: BTreeSet<Place>,
    /// The highest committed offset that members saw for each partition.
    pub(crate) shown: BTreeMap<PartitionId, Offset>,
    /// The consumer group's final committed offsets.
    pub(crate) committed: BTreeMap<PartitionId, Offset>,
    /// The contents of the topic in the final read.
    pub(crate) end: Option<BTreeMap<Place, String>>,
    /// The number of records sent to the compacted topic, and the number left at the end.
    pub(crate) viewed: Option<(u64, u64)>,
    /// The transactions, and the reads of their records.
    pub(crate) transactions: Recorder,
    /// What the clients of the queue did.
    pub(crate) queues: Figures,
    /// What the clients of the versioned topic did.
    pub(crate) keys: Figures,
    /// What happened to the mirror.
    pub(crate) mirror: Figures,
    /// What happened to the object store.
    pub(crate) tiering: Figures,
    /// What the balancer did.
    pub(crate) balancer: Figures,
    /// Cluster membership changes.
    pub(crate) changes: Changes,
    /// What the Kafka clients did.
    pub(crate) kafka: Figures,
    /// The outages that outlasted the faults, as documented.
    pub(crate) torn_tail_waits: TornTailWaits,
    /// The violations found so far.
    pub(crate) violations: Vec<Violation>,
}

impl History {
    /// Records an ack.
    pub(crate) fn ack(&mut self, ack: Ack) {
        let last = self.acked_last.get(&ack.place.0);
        if last.is_none_or(|(place, _)| *place < ack.place) {
            self.acked_last.insert(ack.place.0, (ack.place, ack.value.clone()));
        }
        self.acks.push(ack);
    }
}

/// A shared handle to the history of one run.
#[derive(Clone, Debug, Default)]
pub(crate) struct Shared(Arc<Mutex<History>>);

impl Shared {
    pub(crate) fn lock(&self) -> MutexGuard<'_, History> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the violations so far, or `None` if the history is locked.
    pub(crate) fn try_violations(&self) -> Option<Vec<Violation>> {
        self.0.try_lock().ok().map(|history| history.violations.clone())
    }

    /// Records a violation of `invariant` if `outcome` is an error.
    pub(crate) fn note(&self, invariant: &'static str, outcome: Result<(), String>) {
        if let Err(what) = outcome {
            self.violated(invariant, what);
        }
    }

    /// Records a violation.
    pub(crate) fn violated(&self, invariant: &'static str, what: String) {
        self.lock().violations.push(Violation { invariant, what });
    }
}

/// Builders of example histories for testing the invariants.
#[cfg(test)]
pub(crate) mod examples {
    use super::*;

    /// The position of `offset` in partition 0.
    pub(crate) fn place(offset: u64) -> Place {
        (PartitionId(0), Offset(offset))
    }

    /// A topic with `values` at consecutive offsets of partition 0.
    pub(crate) fn topic(values: &[&str]) -> BTreeMap<Place, String> {
        let records = (0..).zip(values);
        records.map(|(offset, value)| (place(offset), (*value).to_owned())).collect()
    }

    /// An ack for `value` at `offset`, sent at second `from` and completed at second `to`.
    pub(crate) fn ack(value: &str, offset: u64, from: u64, to: u64) -> Ack {
        let (invoked, completed) = (Duration::from_secs(from), Duration::from_secs(to));
        Ack { value: value.to_owned(), producer: 1, place: place(offset), invoked, completed }
    }
}
