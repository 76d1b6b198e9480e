//! Counts the acknowledged records per partition.

use std::collections::BTreeMap;

use serde::Serialize;
use tidelog_terminal::{Column, Page};
use tidelog_types::{Offset, PartitionId, TopicName};

/// Counts the acknowledged records of each partition.
#[derive(Debug, Default)]
pub(super) struct Tally {
    partitions: BTreeMap<PartitionId, PartitionSummary>,
}

/// The summary that `produce` prints when it finishes.
#[derive(Debug, Serialize)]
pub(super) struct Summary {
    topic: String,
    acked: u64,
    partitions: Vec<PartitionSummary>,
}

/// The records written to one partition. The offset range may include other producers' records.
#[derive(Clone, Copy, Debug, Serialize)]
struct PartitionSummary {
    partition: u32,
    records: u64,
    first_offset: u64,
    last_offset: u64,
}

const COLUMNS: &[Column] = &[
    Column::number("PARTITION"),
    Column::number("RECORDS"),
    Column::number("FIRST-OFFSET"),
    Column::number("LAST-OFFSET"),
];

impl Tally {
    /// Counts one ack.
    pub(super) fn ack(&mut self, partition: PartitionId, offset: Offset) {
        let (first_offset, last_offset) = (offset.0, offset.0);
        let new =
            PartitionSummary { partition: partition.0, records: 0, first_offset, last_offset };
        let range = self.partitions.entry(partition).or_insert(new);
        range.records += 1;
        range.first_offset = range.first_offset.min(offset.0);
        range.last_offset = range.last_offset.max(offset.0);
    }

    /// Returns the total number of acknowledged records.
    pub(super) fn acked(&self) -> u64 {
        self.partitions.values().map(|range| range.records).sum()
    }

    /// Builds the result to print.
    pub(super) fn summary(&self, topic: &TopicName) -> Summary {
        let partitions = self.partitions.values().copied().collect();
        Summary { topic: topic.to_string(), acked: self.acked(), partitions }
    }
}

impl Summary {
    /// Renders the summary as a table.
    pub(super) fn page(&self) -> Page {
        let cells = |share: &PartitionSummary| {
            let numbers = [share.records, share.first_offset, share.last_offset];
            let numbers = numbers.iter().map(ToString::to_string);
            std::iter::once(share.partition.to_string()).chain(numbers).collect()
        };
        Page::new().table(COLUMNS, self.partitions.iter().map(cells))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acks_are_counted_by_partition() {
        let mut tally = Tally::default();
        for (partition, offset) in [(1, 7), (0, 3), (1, 8), (1, 6)] {
            tally.ack(PartitionId(partition), Offset(offset));
        }
        let summary = tally.summary(&TopicName::new("orders").unwrap());
        assert_eq!(tally.acked(), 4);
        let json = serde_json::to_string(&summary.partitions[1]).unwrap();
        assert_eq!(json, r#"{"partition":1,"records":3,"first_offset":6,"last_offset":8}"#);
    }
}
