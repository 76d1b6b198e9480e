//! Builds the reports that the unit tests decide on.

use std::ops::Range;

use tidelog_proto::v1::{MirrorPartition, MirrorTopic, OffsetRange};

pub(crate) const fn range(offsets: Range<i64>) -> OffsetRange {
    OffsetRange { start: offsets.start, end: offsets.end }
}

/// A partition whose records fill `log`.
pub(crate) fn partition(log: Range<i64>) -> MirrorPartition {
    MirrorPartition { records_end: log.end, log: Some(range(log)), ..Default::default() }
}

/// A copy from offset `start` on, which was promoted across `gap` and has no records of its own.
pub(crate) fn promoted(start: i64, gap: Range<i64>) -> MirrorPartition {
    let log = Some(range(start..gap.end));
    let (records_end, handover) = (gap.start, Some(range(gap)));
    MirrorPartition { log, records_end, handover, revision: 2, ..Default::default() }
}

/// The topic `orders`.
pub(crate) fn topic(partitions: impl IntoIterator<Item = MirrorPartition>) -> MirrorTopic {
    let numbered = partitions.into_iter().zip(0..);
    let partitions = numbered.map(|(report, partition)| MirrorPartition { partition, ..report });
    MirrorTopic { name: "orders".into(), partitions: partitions.collect(), ..Default::default() }
}
