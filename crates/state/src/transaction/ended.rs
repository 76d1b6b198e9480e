//! What a participant remembers about the transactions that have ended.

use std::collections::BTreeMap;

use tidelog_types::transaction::{Marker, ProducerIdentity, TransactionNumber};
use tidelog_types::{CollectTree, ProducerEpoch, ProducerId};

/// The number of producers whose last marker a partition or a group coordinator remembers. A write
/// would have to be overtaken by the markers of this many producers to be forgotten.
pub const ENDED_PRODUCERS_MAX: usize = 10_000;

/// The last marker of each producer.
///
/// Invariant: `by_age` lists each producer once, under its `order`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ended {
    producers: BTreeMap<ProducerId, LastMarker>,
    by_age: BTreeMap<u64, ProducerId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct LastMarker {
    epoch: ProducerEpoch,
    number: TransactionNumber,
    /// Later markers have higher values.
    order: u64,
}

stored! {
    struct Ended { producers } derived { by_age } check |ended| {
        ended.by_age = ended.producers.iter().map(|(id, last)| (last.order, *id)).collect_tree();
        ended.by_age.len() == ended.producers.len()
    };
    struct LastMarker { epoch, number, order };
}

impl Ended {
    pub(crate) fn is_empty(&self) -> bool {
        self.producers.is_empty()
    }

    /// Whether a marker has raised the producer's epoch above this one.
    pub(crate) fn is_fenced(&self, producer: ProducerIdentity) -> bool {
        self.producers.get(&producer.id).is_some_and(|last| producer.epoch < last.epoch)
    }

    /// Whether the marker of this transaction, or of a later one, has arrived.
    pub(crate) fn contains(&self, producer: ProducerId, number: TransactionNumber) -> bool {
        self.producers.get(&producer).is_some_and(|last| !number.is_after(last.number))
    }

    /// Records a marker, unless it is a repeat or has no number.
    pub(crate) fn record(&mut self, marker: &Marker) {
        let ProducerIdentity { id, epoch, .. } = marker.producer;
        let Some(number) = marker.number.filter(|it| !self.contains(id, *it)) else { return };
        let order = self.by_age.last_key_value().map_or(0, |(order, _)| order.saturating_add(1));
        if let Some(replaced) = self.producers.insert(id, LastMarker { epoch, number, order }) {
            self.by_age.remove(&replaced.order);
        }
        self.by_age.insert(order, id);
        if self.producers.len() > ENDED_PRODUCERS_MAX
            && let Some((_, oldest)) = self.by_age.pop_first()
        {
            self.producers.remove(&oldest);
        }
    }
}
