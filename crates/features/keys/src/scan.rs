//! `Scan`: the latest values of the keys with a prefix, merged from all partitions.
//!
//! A cursor is a zero byte and the last key that a page covers, as the index stores that key.

use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use prost::Message;
use tidelog_core::index::{IndexKey, Rows};
use tidelog_core::request::at_most;
use tidelog_core::{Error, Session, invalid};
use tidelog_proto::v1::{KeyRecord, KeyScanRequest, KeyScanResponse};
use tidelog_types::RaftGroupId;
use tidelog_types::key::{PREFIX_BYTES_MAX, before_delimiter};

use crate::freshness::Read;
use crate::locate::{current, is_tombstone, key_of, needs_all_partitions};
use crate::read::{CONCURRENCY, PageLimits, SKIPPED_ROWS_MAX};
use crate::route::Call;
use crate::view::View;

const CURSOR_BYTES_MAX: usize = 600;

/// Extra records that a scan requests from each partition, because the few keys of a small page are
/// spread unevenly over the partitions.
const SHARE_MARGIN: usize = 16;

pub(crate) async fn scan(
    session: &Session,
    mut request: KeyScanRequest,
) -> Result<KeyScanResponse, Error> {
    if request.cursor.first().is_some_and(|it| *it != 0) || request.cursor.len() > CURSOR_BYTES_MAX
    {
        return Err(invalid("the cursor is not from an earlier page"));
    }
    let read =
        Read::open(session, &request.topic, request.freshness.take(), request.timeout_ms).await?;
    let groups = partitions(&read.call, &request.prefix, request.partition)?;
    if let [group] = groups[..] {
        return scan_partition(&read, group, &request).await;
    }
    let limits = PageLimits::new(session, request.max_records)?;
    // Keys are spread evenly, so twice a partition's share almost always fills the merged page.
    let share = 2 * limits.records / groups.len() + SHARE_MARGIN;
    request.max_records = share.min(limits.records) as u32;
    // A tombstone in one partition may have deleted a value in another.
    let (topic, wants_tombstones) = (read.call.topic(), request.include_tombstones);
    request.include_tombstones |= needs_all_partitions(topic);
    let pages = stream::iter(groups).map(|group| scan_partition(&read, group, &request));
    let (mut pages, mut merged) = (pages.buffered(CONCURRENCY), KeyScanResponse::default());
    while let Some(page) = pages.next().await {
        merge(&mut merged, page?, &limits);
    }
    if needs_all_partitions(topic) {
        let records = std::mem::take(&mut merged.records);
        for latest in records.chunk_by(|left, right| key_of(left) == key_of(right)) {
            let record = current(topic, latest)?;
            merged.records.extend(record.filter(|it| wants_tombstones || !is_tombstone(it)));
        }
    }
    Ok(merged)
}

/// The partitions that can hold keys with `prefix`.
pub(crate) fn partitions(
    call: &Call<'_>,
    prefix: &[u8],
    named: Option<u32>,
) -> Result<Vec<RaftGroupId>, Error> {
    at_most(prefix.len(), PREFIX_BYTES_MAX, "bytes of prefix")?;
    if named.is_some() || before_delimiter(prefix, call.delimiter()).is_some() {
        return Ok(vec![call.partition(named, prefix)?]);
    }
    Ok(call.partitions().collect())
}

async fn scan_partition(
    read: &Read<'_>,
    group: RaftGroupId,
    request: &KeyScanRequest,
) -> Result<KeyScanResponse, Error> {
    let partition = Some(group.partition.0);
    let forwarded = |timeout_ms| KeyScanRequest { partition, timeout_ms, ..request.clone() };
    read.partition(group, forwarded, |view| scan_in(read.call.session, view, request)).await
}

async fn scan_in(
    session: &Session,
    view: View<'_>,
    request: &KeyScanRequest,
) -> Result<KeyScanResponse, Error> {
    let limits = PageLimits::new(session, request.max_records)?;
    let mut after = request.cursor.get(1..).map(|key| IndexKey(key.to_vec()));
    let (prefix, wanted, start) = (request.prefix.clone(), limits.records + 1, view.start());
    let skips_tombstones = !request.include_tombstones;
    let find = move |rows: &Rows<'_>| {
        let (mut live, mut skipped) = (Vec::new(), 0);
        while live.len() < wanted && skipped < SKIPPED_ROWS_MAX {
            let count = wanted.max(skipped);
            let page = rows.latest_with_prefix(&prefix, after.as_ref(), count)?;
            after = page.get(count - 1).map(|(key, _)| key.clone());
            for (key, row) in page {
                match (row.is_tombstone && skips_tombstones) || row.offset < start {
                    true => skipped += 1,
                    false => live.push((key, row)),
                }
            }
            if after.is_none() {
                break;
            }
        }
        Ok((live, after))
    };
    let (live, mut last) = view.rows(find).await?;
    let (page, rest) =
        live.split_at(limits.fitting(live.iter().map(|(_, row)| row.bytes as usize)));
    if !rest.is_empty() {
        last = page.last().map(|(key, _)| key.clone());
    }
    Ok(KeyScanResponse {
        records: view.records(&Vec::from_iter(page.iter().map(|(key, row)| (key, *row)))).await?,
        cursor: last.map(|key| cursor(&key)).unwrap_or_default(),
        end_offset: view.end().to_wire(),
        complete_from: view.complete_from().to_wire(),
    })
}

/// Adds one partition's page. The result ends where the first of the pages does, because the keys after
/// that are not complete.
fn merge(merged: &mut KeyScanResponse, page: KeyScanResponse, limits: &PageLimits) {
    let records = &mut merged.records;
    records.extend(page.records);
    records.sort_by_cached_key(cursor_at);
    let fitting = limits.fitting(records.iter().map(Message::encoded_len));
    let full_at = (fitting < records.len()).then(|| cursor_at(&records[fitting - 1]));
    let ends = [std::mem::take(&mut merged.cursor), page.cursor].into_iter().chain(full_at);
    if let Some(end) = ends.filter(|it| !it.is_empty()).min() {
        records.truncate(records.partition_point(|record| cursor_at(record) <= end));
        merged.cursor = end;
    }
}

fn cursor_at(record: &KeyRecord) -> Bytes {
    cursor(&IndexKey::of(
        record.record.as_ref().and_then(|it| it.key.as_deref()).unwrap_or_default(),
    ))
}

fn cursor(key: &IndexKey) -> Bytes {
    [&[0], &key.0[..]].concat().into()
}
