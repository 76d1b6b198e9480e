//! Finds where the last N records of a partition begin.
//!
//! Compaction leaves gaps in the offsets, so the last N offsets may hold fewer than N records.
//! Brokers cannot count the records in a range, so the search reads backwards from the end, and
//! doubles the range that it reads at each step.

use std::collections::VecDeque;
use std::ops::Range;

use futures_util::{StreamExt, TryStreamExt, stream};
use tidelog_client::admin::OffsetAt;
use tidelog_client::{Client, Position, Until};
use tidelog_types::{CollectTree, Gaps, Offset, TopicPartition};

use super::{compacted_topics, list, look_up};
use crate::Failure;

/// The largest N for which the last N records are found by reading the log, whatever the topic.
///
/// That search reads the records an extra time, so for a larger N it is used only on compacted
/// topics and mirrors. Elsewhere, the last N offsets are taken to be the last N records. They can hold
/// fewer records if the topic was compacted in the past.
const ALWAYS_SEARCH_MAX: u64 = 10_000;

/// How many partitions are searched for their last records at the same time.
const CONCURRENCY: usize = 8;

/// For each partition, the range of offsets that holds its last `count` records, or all of its
/// records if it has fewer.
pub async fn last_records(
    client: &Client,
    partitions: &[TopicPartition],
    count: u64,
) -> Result<Vec<Range<Offset>>, Failure> {
    let starts = list(client, partitions, OffsetAt::Earliest).await?;
    let ends = look_up(client, partitions, OffsetAt::Latest).await?;
    let topics = partitions.iter().map(|partition| partition.topic.clone()).collect_tree();
    let searched = &match count <= ALWAYS_SEARCH_MAX {
        true => topics,
        false => compacted_topics(&client.admin(), topics).await?,
    };
    let logs = starts.into_iter().zip(ends).map(|(start, end)| (start..end.offset, end.gaps));
    let ranges = partitions.iter().zip(logs).map(|(partition, (log, gaps))| async move {
        let start = match searched.contains(&partition.topic) || gaps != Gaps::default() {
            true => search(client, partition, log.clone(), gaps, count).await?,
            false => last_offsets(&log, count),
        };
        Ok(start..log.end)
    });
    stream::iter(ranges).buffered(CONCURRENCY).try_collect().await
}

/// Returns the offset at which the last `count` records begin. `log` is the partition's range of
/// offsets.
async fn search(
    client: &Client,
    partition: &TopicPartition,
    mut log: Range<Offset>,
    gaps: Gaps,
    count: u64,
) -> Result<Offset, Failure> {
    let (mut missing, mut window) = (count, count);
    while missing > 0 {
        log.end = gaps.records_end(log.end).max(log.start);
        if log.end.0.saturating_sub(log.start.0) <= missing {
            return Ok(log.start);
        }
        let start = last_offsets(&log, window);
        let found = read_offsets(client, partition, start..log.end, missing).await?;
        missing -= found.len() as u64;
        log.end = found.front().copied().filter(|_| missing == 0).unwrap_or(start);
        window = window.saturating_mul(2);
    }
    Ok(log.end)
}

/// Returns `log.end - count`, or `log.start` if the range has fewer than `count` offsets.
fn last_offsets(log: &Range<Offset>, count: u64) -> Offset {
    Offset(log.end.0.saturating_sub(count)).max(log.start)
}

/// The offsets of the last `count` records in `range`, in ascending order.
async fn read_offsets(
    client: &Client,
    partition: &TopicPartition,
    range: Range<Offset>,
    count: u64,
) -> Result<VecDeque<Offset>, Failure> {
    let reader = client.reader().until(Until::Offset(range.end));
    let start = Position::Offset(range.start);
    let mut reader = reader.partition(&partition.topic, partition.partition, start).build().await?;
    let mut offsets = VecDeque::new();
    while let Some(record) = reader.recv().await? {
        offsets.push_back(record.offset);
        if offsets.len() as u64 > count {
            offsets.pop_front();
        }
    }
    Ok(offsets)
}
