//! `Get` and `History`: the records of one key.

use std::io;
use std::ops::Range;

use futures_util::stream::{self, StreamExt};
use tidelog_core::fetch::reader::READ_BYTES_MIN;
use tidelog_core::index::{IndexKey, KeyRow, Rows};
use tidelog_core::{Error, Reservation, Session, invalid, limits, size};
use tidelog_proto::v1::{
    KeyGetRequest, KeyGetResponse, KeyHistoryRequest, KeyHistoryResponse, KeyRecord,
};
use tidelog_types::{Offset, RaftGroupId};

use crate::freshness::Read;
use crate::locate::{current, needs_all_partitions, time_of};
use crate::view::View;

/// How many partitions one call reads at a time.
pub(crate) const CONCURRENCY: usize = 8;

/// The most rows that a page skips, because they are tombstones or outside the request's bounds.
pub(crate) const SKIPPED_ROWS_MAX: usize = 4_096;

/// The limits of one page.
#[derive(Debug)]
pub(crate) struct PageLimits {
    pub(crate) records: usize,
    memory: Reservation,
}

impl PageLimits {
    /// A page is smaller while the broker is short of memory for fetches.
    pub(crate) fn new(session: &Session, max_records: u32) -> Result<Self, Error> {
        let (default, max) = (limits::FETCH_RECORDS_DEFAULT, limits::FETCH_RECORDS_MAX);
        let records = size(max_records, default, max, "max_records")?;
        let memory = session.core.fetched.reserve_up_to(
            session.account(),
            limits::KEY_PAGE_BYTES_MAX,
            READ_BYTES_MIN,
        );
        Ok(Self { records, memory })
    }

    /// How many records of these sizes fit into the page. The first always does.
    pub(crate) fn fitting(&self, sizes: impl Iterator<Item = usize>) -> usize {
        let mut total = 0;
        let fits = |(index, bytes): &(usize, usize)| {
            total += bytes;
            *index == 0 || total <= self.memory.bytes()
        };
        sizes.take(self.records).enumerate().take_while(fits).count()
    }
}

pub(crate) async fn get(
    session: &Session,
    mut request: KeyGetRequest,
) -> Result<KeyGetResponse, Error> {
    let read =
        Read::open(session, &request.topic, request.freshness.take(), request.timeout_ms).await?;
    let topic = read.call.topic();
    let record = match (request.partition, request.all_partitions) {
        (Some(_), true) => {
            return Err(invalid("a request cannot set both `partition` and `all_partitions`"));
        }
        (None, true) => latest_in_all(&read, &request).await?.into_iter().max_by_key(time_of),
        (None, false) if needs_all_partitions(topic) => {
            current(topic, &latest_in_all(&read, &request).await?)?
        }
        (named, false) => {
            get_in(&read, read.call.partition(named, &request.key)?, &request).await?.record
        }
    };
    Ok(KeyGetResponse { record })
}

/// The key's latest record in each partition that has one.
async fn latest_in_all(read: &Read<'_>, request: &KeyGetRequest) -> Result<Vec<KeyRecord>, Error> {
    let responses = stream::iter(read.call.partitions()).map(|group| get_in(read, group, request));
    let (mut responses, mut latest) = (responses.buffered(CONCURRENCY), Vec::new());
    while let Some(response) = responses.next().await {
        latest.extend(response?.record);
    }
    Ok(latest)
}

async fn get_in(
    read: &Read<'_>,
    group: RaftGroupId,
    request: &KeyGetRequest,
) -> Result<KeyGetResponse, Error> {
    let (partition, key) = (Some(group.partition.0), &IndexKey::of(&request.key));
    let forwarded = |timeout_ms| KeyGetRequest {
        partition,
        all_partitions: false,
        timeout_ms,
        ..request.clone()
    };
    read.partition(group, forwarded, |view| async move {
        let Some(row) = view.latest(key).await? else { return Ok(KeyGetResponse::default()) };
        Ok(KeyGetResponse { record: view.records(&[(key, row)]).await?.pop() })
    })
    .await
}

pub(crate) async fn history(
    session: &Session,
    mut request: KeyHistoryRequest,
) -> Result<KeyHistoryResponse, Error> {
    let read =
        Read::open(session, &request.topic, request.freshness.take(), request.timeout_ms).await?;
    let (topic, mut named) = (read.call.topic(), request.partition);
    if named.is_none() && needs_all_partitions(topic) {
        let (name, key) = (request.topic.clone(), request.key.clone());
        let get = KeyGetRequest { topic: name, key, ..Default::default() };
        named = current(topic, &latest_in_all(&read, &get).await?)?.map(|record| record.partition);
    }
    let group = read.call.partition(named, &request.key)?;
    let (partition, is_versioned) = (Some(group.partition.0), read.call.is_versioned());
    let forwarded = |timeout_ms| KeyHistoryRequest { partition, timeout_ms, ..request.clone() };
    read.partition(group, forwarded, |view| history_in(session, view, &request, is_versioned)).await
}

async fn history_in(
    session: &Session,
    view: View<'_>,
    request: &KeyHistoryRequest,
    is_versioned: bool,
) -> Result<KeyHistoryResponse, Error> {
    let (limits, key) =
        (PageLimits::new(session, request.max_records)?, IndexKey::of(&request.key));
    let offset = |wire: i64| Offset::from_wire(wire).unwrap_or_default();
    let end =
        request.max_offset.map_or(view.end(), |max| offset(max.saturating_add(1)).min(view.end()));
    let offsets = offset(request.min_offset).max(view.start())..end;
    let is_filtered = request.min_time_ms.or(request.max_time_ms).is_some()
        || (!is_versioned && (request.min_version > 0 || request.max_version.is_some()));
    // One more row tells whether another page follows.
    let count = limits.records + if is_filtered { SKIPPED_ROWS_MAX } else { 1 };
    let (query, owned_key) = (request.clone(), key.clone());
    let find = move |rows: &Rows<'_>| {
        let offsets =
            if is_versioned { narrow(rows, &owned_key, offsets, &query)? } else { offsets };
        match query.backward {
            true => rows.newest(&owned_key, offsets, count),
            false => rows.oldest(&owned_key, offsets, count),
        }
    };
    let mut rows = view.rows(find).await?;
    let unread = if rows.len() == count { rows.pop() } else { None };
    rows.retain(|row| is_selected(row, request));
    let (page, rest) = rows.split_at(limits.fitting(rows.iter().map(|row| row.bytes as usize)));
    let records = view.records(&Vec::from_iter(page.iter().map(|row| (&key, *row)))).await?;
    let next_offset = rest.first().or(unread.as_ref()).map(|row| row.offset.to_wire());
    Ok(KeyHistoryResponse { records, next_offset })
}

/// Narrows `offsets` to the request's versions.
fn narrow(
    rows: &Rows<'_>,
    key: &IndexKey,
    mut offsets: Range<Offset>,
    request: &KeyHistoryRequest,
) -> io::Result<Range<Offset>> {
    if request.min_version > 0 {
        offsets.start = rows.start_of_version(key, offsets.clone(), request.min_version)?;
    }
    if let Some(above) = request.max_version.and_then(|max| max.checked_add(1)) {
        offsets.end = rows.start_of_version(key, offsets.clone(), above)?;
    }
    Ok(offsets)
}

fn is_selected(row: &KeyRow, request: &KeyHistoryRequest) -> bool {
    let versions = request.min_version..=request.max_version.unwrap_or(u64::MAX);
    let times = request.min_time_ms.unwrap_or(i64::MIN)..=request.max_time_ms.unwrap_or(i64::MAX);
    versions.contains(&row.version) && times.contains(&row.time.0)
}
