//! Decides the conditional appends that wait at a partition's gate, and writes them as one batch.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::Bytes;
use tidelog_core::cluster::unknown_topic;
use tidelog_core::gate::{self, Decided, Turn};
use tidelog_core::index::{IndexKey, Rows};
use tidelog_core::partition::headers::{header, number_header};
use tidelog_core::partition::{Writer, invalid_batch};
use tidelog_core::{Error, Reservation, invalid};
use tidelog_proto::v1::key_append_response::Result as Outcome;
use tidelog_proto::v1::{KeyAppendRequest, KeysAppended, Record};
use tidelog_types::batch::Codec;
use tidelog_types::key::Token;
use tidelog_types::{Offset, RaftGroupId, Tree, canary, queue};

use crate::decision::{
    Accepted, KeyState, Pending, RECORD_COUNT, batch_bytes, end_condition, keys,
};
use crate::view::View;

/// The size above which no further append joins a batch. A read by key loads the whole batch.
const BATCH_BYTES_TARGET: usize = 256 << 10;

/// An append whose records have passed the topic's rules.
#[derive(Debug)]
pub(crate) struct Append {
    pub(crate) request: KeyAppendRequest,
    pub(crate) _memory: Reservation,
}

/// What the log says about the appends of a batch.
struct Known {
    keys: Option<BTreeMap<Bytes, KeyState>>,
    /// For each append, the offset at which the log has its id.
    ids: Vec<Option<Offset>>,
}

impl gate::Request for Append {
    type Response = Outcome;

    /// The first waiting append, and the following ones that fit and have other ids.
    fn select<'a>(waiting: impl Iterator<Item = &'a Self>, bytes_max: usize) -> Vec<&'a Self> {
        let bytes_max = bytes_max.min(BATCH_BYTES_TARGET);
        let mut bytes = 0;
        let mut ids = BTreeSet::new();
        let fits = |&Self { request, .. }: &&'a Self| {
            let is_first = bytes == 0;
            bytes += batch_bytes(request);
            (request.id.is_empty() || ids.insert(&request.id)) && (is_first || bytes <= bytes_max)
        };
        waiting.take_while(fits).collect()
    }

    async fn decide(turn: &mut Turn<'_>, appends: &[&Self]) -> Result<Decided<Outcome>, Error> {
        let requests = Vec::from_iter(appends.iter().map(|append| &append.request));
        let Known { keys, ids } = look_up(turn, &requests).await?;
        let view = View::of_turn(turn);
        let needs_end =
            keys.is_some() || requests.iter().any(|request| end_condition(request).is_some());
        let mut pending = Pending::new(keys, view.end(), turn.core().now());
        let mut decisions = Vec::with_capacity(requests.len());
        for (request, found) in requests.iter().zip(ids) {
            decisions.push(match first_result(&view, request, found).await.transpose() {
                Some(repeated) => Err(repeated.map(Outcome::Appended)),
                None => pending
                    .decide(request)
                    .map_err(invalid_batch)?
                    .map_err(|conflict| Ok(Outcome::Conflict(conflict))),
            });
        }
        let mut base = view.end();
        if pending.batch.is_empty() {
            turn.confirm_unchanged().await?;
        } else {
            let batch = pending.batch.finish(Codec::None, None).map_err(invalid_batch)?;
            base = turn.append(batch, Writer::Conditional(needs_end.then_some(base))).await?;
        }
        let written = |Accepted { skip, versions }| {
            Ok(Outcome::Appended(appended(view.group(), base.plus(skip), versions)))
        };
        let results = decisions.into_iter();
        Ok(results.map(|decision| decision.map_or_else(|result| result, written)).collect())
    }
}

async fn look_up(turn: &mut Turn<'_>, requests: &[&KeyAppendRequest]) -> Result<Known, Error> {
    let machine = turn.cluster().machine();
    let topic = machine.topic(turn.partition.group().topic);
    let topic = topic.ok_or_else(|| unknown_topic(&requests[0].topic))?;
    let Some(config) = topic.configs.key_config() else {
        return Ok(Known { keys: None, ids: vec![None; requests.len()] });
    };
    let since = turn.core().now().saturating_sub(config.dedup_window);
    let ids = Vec::from_iter(requests.iter().map(|request| Bytes::from(request.id.clone())));
    if !config.is_versioned {
        return Ok(Known { keys: None, ids: turn.find_ids(ids, since).await? });
    }
    let wanted = BTreeSet::from_items(requests.iter().flat_map(|request| keys(request)).cloned());
    let start = turn.progress.log_start;
    let states =
        move |rows: &Rows<'_>| wanted.into_iter().map(|key| state(rows, key, start)).collect();
    let (ids, keys) = turn.find_ids_and(ids, since, states).await?;
    Ok(Known { keys: Some(keys), ids })
}

/// The state of a key. A record that was trimmed does not count, because a rebuilt index lacks it.
fn state(rows: &Rows<'_>, key: Bytes, log_start: Offset) -> io::Result<(Bytes, KeyState)> {
    let row = rows.latest(&IndexKey::of(&key))?.filter(|row| row.offset >= log_start);
    let state = row.map(|row| KeyState { version: row.version, exists: !row.is_tombstone });
    Ok((key, state.unwrap_or_default()))
}

/// Returns the result of an earlier append with the request's id, which the index `found` or which is
/// at the request's expected end offset.
async fn first_result(
    view: &View<'_>,
    request: &KeyAppendRequest,
    found: Option<Offset>,
) -> Result<Option<KeysAppended>, Error> {
    let expected = end_condition(request).and_then(Offset::from_wire).filter(|it| *it < view.end());
    let is_checked = !request.id.is_empty() && !canary!(AppendIdIgnored);
    let Some(base) = found.or(expected).filter(|_| is_checked) else { return Ok(None) };
    let offsets = Vec::from_iter((0..request.records.len() as u64).map(|it| base.plus(it)));
    let stored = view.load(offsets.clone()).await?;
    let id = stored.get(&base).and_then(|it| header(it.record.as_ref()?, queue::ID));
    if found.is_none() && id.is_none_or(|id| *id != request.id) {
        return Ok(None);
    }
    let first = stored.get(&base).and_then(|first| first.record.as_ref());
    let count = first.and_then(|first| number_header::<usize>(first, RECORD_COUNT));
    let mut versions = Vec::new();
    for (offset, new) in offsets.iter().zip(&request.records) {
        // In a topic without versions, compaction may have removed the record within the window. It
        // then counts as equal, and has version 0 like all others.
        let old = stored.get(offset);
        let is_same = |old: &Record, new: &Record| {
            old.key == new.key && (*offset == base || count.is_some() || follows(first, old, new))
        };
        let both = old.and_then(|old| old.record.as_ref()).zip(new.record.as_ref());
        if *offset >= view.end()
            || count.is_some_and(|count| count != offsets.len())
            || both.is_some_and(|(old, new)| !is_same(old, new))
        {
            return Err(invalid(format!(
                "the append at offset {base} has the same id, but other keys or another number of \
                 records: use a new id for each append"
            )));
        }
        versions.push(old.map_or(0, |old| old.version));
    }
    Ok(Some(KeysAppended { duplicate: true, ..appended(view.group(), base, versions) }))
}

/// Whether `old` belongs to the append that starts with `first`, which does not say how many records
/// it has. Either it has only one, or a broker of an earlier release wrote it.
fn follows(first: Option<&Record>, old: &Record, new: &Record) -> bool {
    header(old, queue::ID).is_none()
        && first.is_none_or(|first| first.time_ms == old.time_ms)
        && old.value == new.value
}

fn appended(group: RaftGroupId, base: Offset, versions: Vec<u64>) -> KeysAppended {
    let token = Token::new(group.topic, group.partition, base.plus(versions.len() as u64));
    let (partition, base_offset) = (group.partition.0, base.to_wire());
    KeysAppended { partition, base_offset, versions, token: token.to_string(), duplicate: false }
}
