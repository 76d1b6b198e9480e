//! The task on a partition's leader that decides its conditional appends, one batch at a time.
//!
//! The gate keeps no state about keys. It waits for each batch, and the index follows the log. So it
//! learns of its own writes, of other leaders' writes and of writes whose outcome was unknown in one
//! way. The appends that arrive meanwhile share the next batch.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tidelog_proto::v1::key_append_response::Result as Outcome;
use tidelog_proto::v1::{KeyAppendRequest, KeyAppendResponse, KeysAppended, Record};
use tidelog_types::batch::{Builder, Codec};
use tidelog_types::key::Token;
use tidelog_types::{ErrorCode, Offset, RaftGroupId, Term, canary, queue};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};

use super::decision::{
    Accepted, KeyState, Pending, RECORD_COUNT, batch_bytes, end_condition, keys,
};
use super::view::View;
use crate::cluster::{Cluster, unknown_topic};
use crate::index::{IndexKey, Rows};
use crate::partition::position::{fresh_view, serving};
use crate::produce::{Writer, append_as, invalid_batch};
use crate::queues::{header, number_header};
use crate::tasks::Tasks;
use crate::{Core, Error, Reservation, Session, invalid, limits};

/// How long an unused gate keeps running.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The size above which no further append joins a batch. A read by key loads the whole batch.
const BATCH_BYTES_TARGET: usize = 256 << 10;

/// The pause before deciding again, after the log has grown unexpectedly.
const RETRY_PAUSE: Duration = Duration::from_millis(2);

/// The gates of a broker.
pub(crate) type Gates = Tasks<RaftGroupId, Append>;

/// A request to a gate.
#[derive(Debug)]
pub(crate) struct Append {
    request: KeyAppendRequest,
    _memory: Reservation,
    reply: oneshot::Sender<Result<KeyAppendResponse, Error>>,
}

struct Gate {
    session: Session,
    cluster: Arc<Cluster>,
    group: RaftGroupId,
    /// The term in which the outcome of every batch is known.
    confirmed: Option<Term>,
}

/// What the log says about the appends of a batch.
#[derive(Default)]
struct Known {
    keys: Option<BTreeMap<Bytes, KeyState>>,
    /// For each append, the offset at which the index has its id.
    ids: Vec<Option<Offset>>,
}

pub(super) async fn submit(
    core: &Arc<Core>,
    cluster: &Arc<Cluster>,
    group: RaftGroupId,
    request: KeyAppendRequest,
    memory: Reservation,
) -> Result<KeyAppendResponse, Error> {
    let mailbox = core.gates.get_or_spawn(group, |appends| {
        let (session, cluster) = (core.own_session(), Arc::clone(cluster));
        Gate { session, cluster, group, confirmed: None }.run(appends)
    });
    let (reply, response) = oneshot::channel();
    let stopping = || core.unavailable("stopping");
    mailbox.send(Append { request, _memory: memory, reply }).await.map_err(|_| stopping())?;
    response.await.map_err(|_| stopping().with_maybe_written(true))?
}

impl Gate {
    async fn run(mut self, mut appends: mpsc::Receiver<Append>) {
        tokio::select! {
            biased;
            () = self.session.stopped() => {}
            () = self.serve(&mut appends) => {}
        }
    }

    async fn serve(&mut self, appends: &mut mpsc::Receiver<Append>) {
        let mut waiting = VecDeque::<Append>::new();
        loop {
            waiting.extend(std::iter::from_fn(|| appends.try_recv().ok()));
            waiting.retain(|append| !append.reply.is_closed());
            if waiting.is_empty() {
                match timeout(IDLE_TIMEOUT, appends.recv()).await {
                    Ok(Some(append)) => waiting.push_back(append),
                    Err(_) if !self.session.core.gates.retire(&self.group, appends) => {}
                    _ => return,
                }
                continue;
            }
            let requests = self.next_batch(&waiting);
            let results = match self.decide(&requests).await {
                Ok(results) => results,
                Err(error) if error.error_code() == Ok(ErrorCode::ConditionFailed) => {
                    sleep(RETRY_PAUSE).await;
                    continue;
                }
                Err(error) => vec![Err(error); requests.len()],
            };
            for (append, result) in waiting.drain(..results.len()).zip(results) {
                drop(append.reply.send(result.map(|it| KeyAppendResponse { result: Some(it) })));
            }
        }
    }

    /// The first waiting append, and the following ones that fit and have other ids.
    fn next_batch<'a>(&self, waiting: &'a VecDeque<Append>) -> Vec<&'a KeyAppendRequest> {
        let rules = self.cluster.hosted.find(self.group).map(|replica| replica.batch_rules());
        let bytes_max = rules.map_or(0, |rules| rules.batch_bytes_max).min(BATCH_BYTES_TARGET);
        let (mut bytes, mut ids) = (0, BTreeSet::new());
        let fits = |request: &&'a KeyAppendRequest| {
            let is_first = bytes == 0;
            bytes += batch_bytes(request);
            (request.id.is_empty() || ids.insert(&request.id)) && (is_first || bytes <= bytes_max)
        };
        waiting.iter().map(|append| &append.request).take_while(fits).collect()
    }

    /// Decides and writes a batch of appends. Fails with `CONDITION_FAILED` if the log has grown
    /// since the decisions, so that they must be made again.
    async fn decide(
        &mut self,
        requests: &[&KeyAppendRequest],
    ) -> Result<Vec<Result<Outcome, Error>>, Error> {
        let (_, partition) = serving(&self.cluster, self.group, None)?;
        let term = partition.leadership().borrow().term;
        let is_fresh = self.confirmed.take() != Some(term);
        if is_fresh {
            fresh_view(&self.session, &self.cluster, &partition).await?;
        }
        let view = View::local(&self.session.core, &self.cluster, partition.clone());
        let Known { keys, ids } = self.look_up(&view, requests).await?;
        if ids.iter().flatten().any(|found| *found >= view.end()) {
            // Another leader has written that append since the view was taken.
            return Err(log_has_grown());
        }
        let needs_end = keys.is_some() || requests.iter().any(|it| end_condition(it).is_some());
        let mut pending = Pending::new(keys, view.end(), self.session.core.now());
        let mut decisions = Vec::with_capacity(requests.len());
        for (request, found) in requests.iter().zip(ids) {
            decisions.push(match first_result(&view, request, found).await.transpose() {
                Some(repeated) => Err(repeated.map(Outcome::Appended)),
                None => pending
                    .decide(request)
                    .map_err(invalid_batch)?
                    .map_err(|it| Ok(Outcome::Conflict(it))),
            });
        }
        let mut base = view.end();
        if !pending.batch.is_empty() {
            base = self.write(pending.batch, term, needs_end.then_some(base)).await?;
        } else if !is_fresh {
            // No write proves that the conflicts were found in the current state.
            let now = fresh_view(&self.session, &self.cluster, &partition).await?;
            if now.progress.high_watermark != view.end() {
                return Err(log_has_grown());
            }
        }
        self.confirmed = Some(term);
        let written = |Accepted { skip, versions }| {
            Ok(Outcome::Appended(appended(self.group, base.plus(skip), versions)))
        };
        Ok(decisions.into_iter().map(|it| it.map_or_else(|result| result, written)).collect())
    }

    async fn look_up(
        &self,
        view: &View<'_>,
        requests: &[&KeyAppendRequest],
    ) -> Result<Known, Error> {
        let machine = self.cluster.machine();
        let topic =
            machine.topic(self.group.topic).ok_or_else(|| unknown_topic(&requests[0].topic))?;
        let Some(config) = topic.configs.key_config() else {
            return Ok(Known { keys: None, ids: vec![None; requests.len()] });
        };
        let since = self.session.core.now().saturating_sub(config.dedup_window);
        let ids = Vec::from_iter(requests.iter().map(|request| request.id.clone()));
        let wanted = requests.iter().flat_map(|request| keys(request)).cloned();
        let (wanted, start) =
            (config.is_versioned.then(|| BTreeSet::from_iter(wanted)), view.start());
        view.rows(move |rows| {
            let states = |keys: BTreeSet<Bytes>| {
                keys.into_iter().map(|key| state(rows, key, start)).collect()
            };
            let ids = ids
                .iter()
                .map(|id| rows.find_id(id.as_bytes(), since))
                .collect::<io::Result<_>>()?;
            Ok(Known { keys: wanted.map(states).transpose()?, ids })
        })
        .await
    }

    /// Appends a batch that was decided in `term`, and returns its base offset.
    async fn write(&self, batch: Builder, term: Term, at: Option<Offset>) -> Result<Offset, Error> {
        // Another leader may have written the same ids while the lookup was waiting.
        if self.cluster.serving(self.group)?.1.term != term {
            return Err(self.cluster.not_leader(self.group));
        }
        let batch = batch.finish(Codec::None, None).map_err(invalid_batch)?;
        // Wait as long as possible. The next batch is checked correctly only once this one is decided.
        let deadline = Instant::now() + limits::TIMEOUT_MAX;
        let writer = Writer::Gate(at);
        let appended =
            append_as(&self.session, &self.cluster, self.group, batch, writer, deadline).await?;
        let base = Offset(appended.base_offset.unsigned_abs());
        assert!(at.is_none_or(|at| at == base), "a batch is written only at its expected offset");
        Ok(base)
    }
}

fn log_has_grown() -> Error {
    Error::new(ErrorCode::ConditionFailed, "the log has grown")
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
        // Compaction may have removed a record, but only from a topic without versions.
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
