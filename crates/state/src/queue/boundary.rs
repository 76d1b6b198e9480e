//! A position in a partition that splits no transaction.

use std::collections::BTreeMap;

use tidelog_types::{CollectTree, Offset, ProducerId};

/// Divides a partition's records into earlier and later ones.
///
/// No single offset can do that while transactions overlap. So a boundary has an offset, and the
/// transactions that are open there. All their records count as later ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Boundary {
    /// The offset.
    pub end: Offset,
    /// The first offset of each open transaction, by its producer.
    pub open: BTreeMap<ProducerId, Offset>,
}

stored! {
    struct Boundary { end, open };
}

impl Boundary {
    /// Creates a boundary at `end`. Transactions that begin at or after it are ignored.
    #[must_use]
    pub fn new(end: Offset, open: impl IntoIterator<Item = (ProducerId, Offset)>) -> Self {
        Self { end, open: open.into_iter().filter(|(_, first)| *first < end).collect_tree() }
    }

    /// The offset of the first later record.
    #[must_use]
    pub fn start(&self) -> Offset {
        self.open.values().copied().fold(self.end, Offset::min)
    }

    /// Whether the record at `offset` is a later one. `transaction` is its producer, if the record
    /// is transactional.
    #[must_use]
    pub fn precedes(&self, offset: Offset, transaction: Option<ProducerId>) -> bool {
        let first = transaction.and_then(|producer| self.open.get(&producer));
        offset >= first.copied().unwrap_or(self.end)
    }
}
