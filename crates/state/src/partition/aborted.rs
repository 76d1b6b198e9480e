//! A partition's index of aborted transactions.
//!
//! The markers in the log are the source of truth, and the index only saves readers the search for
//! them. So a full index can drop entries. It drops those of short transactions, whose markers are
//! close to their records and cheap to find.

use tidelog_types::Offset;
use tidelog_types::transaction::AbortedTransaction;

/// The maximum number of aborted transactions in a partition's index. Each takes 24 bytes.
pub const ABORTED_INDEX_MAX: usize = 4_096;

/// A full index keeps this many of its newest entries, for readers near the end of the log, and as
/// many of its longest older ones.
const KEPT: usize = ABORTED_INDEX_MAX / 4;

/// The aborted transactions whose markers are not below the log start offset.
///
/// Invariant: a transaction is missing only if its marker is below `dropped_to`, and at most
/// `dropped_span` offsets after its first record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AbortedIndex {
    /// Sorted by marker offset.
    entries: Vec<AbortedTransaction>,
    dropped_to: Offset,
    dropped_span: u64,
    /// The log start offset when entries were last dropped for being below it.
    trimmed_to: Offset,
}

stored! {
    struct AbortedIndex { entries, dropped_to, dropped_span, trimmed_to } check |index| {
        index.entries.is_sorted_by(|earlier, later| earlier.marker < later.marker)
            && index.entries.iter().all(|entry| entry.first <= entry.marker)
    };
    struct AbortedTransaction { producer, first, marker } = Self::new(producer, first, marker);
}

impl AbortedIndex {
    /// The indexed transactions that have a record or their marker in `start..end`.
    pub fn overlapping(
        &self,
        start: Offset,
        end: Offset,
    ) -> impl Iterator<Item = AbortedTransaction> {
        let earlier = self.entries.partition_point(|entry| entry.marker < start);
        self.entries[earlier..].iter().copied().filter(move |entry| entry.first < end)
    }

    /// If the index may lack transactions of `start..end`, returns the offset up to which a reader
    /// must search the log for their markers.
    #[must_use]
    pub fn search_end(&self, start: Offset, end: Offset) -> Option<Offset> {
        let furthest = Offset(end.0.saturating_add(self.dropped_span));
        (start < self.dropped_to).then_some(furthest.min(self.dropped_to))
    }

    /// Whether the index may have forgotten the transaction of a batch that ends at `end`, because
    /// the batch is below the log start offset.
    #[must_use]
    pub fn is_trimmed(&self, end: Offset) -> bool {
        end < self.trimmed_to
    }

    pub(super) fn push(&mut self, aborted: AbortedTransaction) {
        self.entries.push(aborted);
        if self.entries.len() > ABORTED_INDEX_MAX {
            self.drop_short_entries();
        }
    }

    /// Whether [`AbortedIndex::trim`] would drop an entry.
    pub(super) fn starts_below(&self, log_start: Offset) -> bool {
        self.entries.first().is_some_and(|entry| entry.marker < log_start)
    }

    pub(super) fn trim(&mut self, log_start: Offset) {
        self.entries.retain(|entry| entry.marker >= log_start);
        self.trimmed_to = log_start;
    }

    fn drop_short_entries(&mut self) {
        let older = self.entries.len() - KEPT;
        let mut spans: Vec<_> = self.entries[..older].iter().map(span).collect();
        spans.sort_unstable();
        let (to, longest) = (self.entries[older].marker, spans[older - KEPT - 1]);
        self.entries.retain(|entry| entry.marker >= to || span(entry) > longest);
        self.dropped_to = self.dropped_to.max(to);
        self.dropped_span = self.dropped_span.max(longest);
    }
}

const fn span(entry: &AbortedTransaction) -> u64 {
    entry.marker.0 - entry.first.0
}

#[cfg(test)]
mod tests {
    use tidelog_types::ProducerId;

    use super::*;

    #[test]
    fn a_dropped_transaction_is_always_within_the_range_to_search() {
        let length = |n: u64| if n.is_multiple_of(100) { 5_000 } else { 1 + n % 7 };
        let all: Vec<_> = (1_000..30_000_u64)
            .map(|n| (ProducerId(n as i64), Offset(n * 10 - length(n)), Offset(n * 10)))
            .map(|(producer, first, marker)| AbortedTransaction::new(producer, first, marker))
            .collect();
        let mut index = AbortedIndex::default();
        all.iter().for_each(|aborted| index.push(*aborted));
        assert!(index.entries.len() <= ABORTED_INDEX_MAX);
        assert!(index.dropped_span < 10, "long transactions stay in the index");
        for aborted in all {
            let (start, end) = (aborted.first, aborted.first.next());
            let is_listed = index.overlapping(start, end).any(|it| it == aborted);
            assert!(
                is_listed || index.search_end(start, end) > Some(aborted.marker),
                "{aborted:?}"
            );
        }
    }
}
