//! Reads one page of a topic, merged from its partitions by timestamp.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use futures_util::stream::{self, StreamExt, TryStreamExt};
use prost::Message;
use tidelog_listener::{Error, Session};
use tidelog_proto::v1::{Isolation, Record};
use tidelog_types::{CollectTree, Offset};

use super::read_decoded;
use crate::offsets;
use crate::offsets::Ranges;
use crate::params::PAGE_ROWS;

/// How many partitions are read at once.
const READS_MAX: usize = 8;

/// The bytes and the reads after which a partition contributes no more to a page. A page of large
/// records, or one behind a long gap, is therefore shorter.
const BYTES_MAX: usize = 4 << 20;
const STEPS_MAX: usize = 6;

/// The size of the first window when reading backwards. It is small in case the records are large.
const FIRST_WINDOW: i64 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    OldestFirst,
    NewestFirst,
}

/// Makes a row from a partition, an offset and a record. The record is then dropped.
pub(crate) type ToRow = fn(u32, i64, &Record) -> serde_json::Value;

pub(crate) struct Page {
    pub(crate) rows: Vec<serde_json::Value>,
    /// The offsets that are left for later pages.
    pub(crate) rest: Ranges,
}

/// What has been read of one partition.
struct Source {
    /// The offset, the timestamp and the row of each record, in the page's order.
    rows: VecDeque<(i64, i64, serde_json::Value)>,
    unread: Range<i64>,
}

pub(crate) async fn read_page(
    session: &Session,
    topic: &str,
    ranges: Ranges,
    order: Order,
    to_row: ToRow,
) -> Result<Page, Error> {
    // The more partitions share a page, the fewer records are read from each.
    let wanted = (8 * PAGE_ROWS / ranges.values().filter(|it| !it.is_empty()).count().max(1))
        .clamp(PAGE_ROWS / 4, PAGE_ROWS);
    let read = |(partition, unread)| async move {
        let mut source = Source { rows: VecDeque::new(), unread };
        source.fill(session, topic, partition, order, wanted, to_row).await?;
        Ok::<_, Error>((partition, source))
    };
    let sources = stream::iter(ranges).map(read).buffer_unordered(READS_MAX).try_collect().await?;
    Ok(merge(sources, order))
}

fn merge(mut sources: BTreeMap<u32, Source>, order: Order) -> Page {
    let mut rows = Vec::new();
    while rows.len() < PAGE_ROWS {
        let heads = sources.values_mut().filter_map(|it| Some((it.rows.front()?.1, it)));
        let next = match order {
            Order::OldestFirst => heads.min_by_key(|(time, _)| *time),
            Order::NewestFirst => heads.max_by_key(|(time, _)| *time),
        };
        let Some((_, source)) = next else { break };
        rows.extend(source.rows.pop_front().map(|(_, _, row)| row));
        // This partition's next record might belong before those of the others.
        if source.rows.is_empty() && !source.unread.is_empty() {
            break;
        }
    }
    let rest = sources.into_iter().map(|(partition, Source { rows, unread })| {
        match (rows.front(), order) {
            (None, _) => (partition, unread),
            (Some((offset, ..)), Order::OldestFirst) => (partition, *offset..unread.end),
            (Some((offset, ..)), Order::NewestFirst) => (partition, unread.start..offset + 1),
        }
    });
    Page { rows, rest: rest.filter(|(_, range)| !range.is_empty()).collect_tree() }
}

impl Source {
    /// A log can only be read forwards. To go backwards, this reads windows from the end, and widens
    /// them while compaction or transactions have left few records in them.
    async fn fill(
        &mut self,
        session: &Session,
        topic: &str,
        partition: u32,
        order: Order,
        wanted: usize,
        to_row: ToRow,
    ) -> Result<(), Error> {
        let (mut bytes, mut width) = (0, FIRST_WINDOW);
        for _ in 0..STEPS_MAX {
            if self.unread.is_empty() || self.rows.len() >= wanted || bytes >= BYTES_MAX {
                break;
            }
            let row = |(offset, record): (i64, Record), bytes: &mut usize| {
                *bytes += record.encoded_len();
                (offset, record.time_ms.unwrap_or_default(), to_row(partition, offset, &record))
            };
            if order == Order::OldestFirst {
                let chunk = read_decoded(
                    session,
                    topic,
                    partition,
                    self.unread.clone(),
                    wanted - self.rows.len(),
                )
                .await?;
                self.rows.extend(chunk.records.into_iter().map(|it| row(it, &mut bytes)));
                self.unread.start = chunk.next;
                continue;
            }
            let start = self.unread.start.max(self.unread.end - width);
            let (mut window, mut found) = (start..self.unread.end, Vec::new());
            while !window.is_empty() {
                let chunk = read_decoded(session, topic, partition, window.clone(), 1_000).await?;
                found.extend(chunk.records.into_iter().map(|it| row(it, &mut bytes)));
                window.start = chunk.next;
                // The window is larger than its neighbour suggested. Leave it to the next page.
                if bytes >= 2 * BYTES_MAX && width > FIRST_WINDOW && !window.is_empty() {
                    return Ok(());
                }
            }
            let is_sparse = (found.len() as i64) * 4 < width;
            let start = if found.is_empty() {
                before_gap(session, topic, partition, start).await?.max(self.unread.start)
            } else {
                start
            };
            self.rows.extend(found.into_iter().rev());
            self.unread.end = start;
            let affordable =
                BYTES_MAX.saturating_sub(bytes) * self.rows.len().max(1) / bytes.max(1);
            let missing = wanted.saturating_sub(self.rows.len()).min(affordable).max(1) as i64;
            width = if is_sparse { (width * 8).min(4_096) } else { missing * 2 };
        }
        Ok(())
    }
}

/// Moves `end` back across a mirror's gap, which can be far too wide to search.
async fn before_gap(
    session: &Session,
    topic: &str,
    partition: u32,
    end: i64,
) -> Result<i64, Error> {
    let latest =
        offsets::look_up(session, [(topic, partition, offsets::END)], Isolation::ReadCommitted)
            .await?;
    let gaps = latest.iter().flatten().next().map(|latest| latest.to_gaps()).unwrap_or_default();
    Ok(Offset::from_wire(end).map_or(end, |end| gaps.records_end(end).to_wire()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(records: &[(i64, i64)], unread: Range<i64>) -> Source {
        Source {
            rows: records.iter().map(|&(offset, time)| (offset, time, time.into())).collect(),
            unread,
        }
    }

    #[test]
    fn a_page_ends_where_a_partition_may_have_an_earlier_record() {
        let sources =
            [(0, source(&[(0, 10), (1, 30)], 2..9)), (1, source(&[(5, 20), (7, 40)], 8..8))];
        let page = merge(sources.into(), Order::OldestFirst);
        assert_eq!(
            (page.rows, page.rest),
            ([10, 20, 30].map(Into::into).to_vec(), [(0, 2..9), (1, 7..8)].into())
        );
    }

    #[test]
    fn going_backwards_leaves_the_records_that_were_not_shown() {
        let sources = [
            (0, source(&[(8, 30)], 0..8)),
            (1, source(&[(7, 40), (5, 20)], 0..0)),
            (2, source(&[], 3..3)),
        ];
        let page = merge(sources.into(), Order::NewestFirst);
        assert_eq!(
            (page.rows, page.rest),
            ([40, 30].map(Into::into).to_vec(), [(0, 0..8), (1, 0..6)].into())
        );
    }
}
