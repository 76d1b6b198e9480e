//! `Watch`: scans each partition, and then follows its log from where the scan began.
//!
//! The scan leaves out the records that were written while it ran, because the log delivers those. So
//! the records of a key arrive in order.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::{self, BoxStream, StreamExt, TryStreamExt};
use prost::Message;
use tidelog_core::features::Internals;
use tidelog_core::fetch::records;
use tidelog_core::partition::headers::header;
use tidelog_core::partition::partition_of;
use tidelog_core::request::at_most;
use tidelog_core::{Error, Reservation, Session, limits};
use tidelog_proto::v1::offset_spec::Spec;
use tidelog_proto::v1::{
    FetchRecordsRequest, FetchedRecord, KeyGetRequest, KeyRecord, KeyScanRequest, KeyWatchRequest,
    KeyWatchResponse, OffsetSpec,
};
use tidelog_types::key::{Token, VERSION, version_in};
use tidelog_types::{ErrorCode, Offset, RaftGroupId};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::locate::{is_tombstone, key_of, needs_all_partitions};
use crate::read::CONCURRENCY;
use crate::route::Call;
use crate::service::KeyCalls;
use crate::{freshness, scan};

/// How long a fetch waits for a change.
const FETCH_WAIT_MS: u32 = 5_000;

/// How often a watch sends a new token while only other keys change.
const TOKEN_INTERVAL: Duration = Duration::from_secs(1);

/// The size of one fetch. Each partition can have one in memory.
const FETCH_BYTES: u32 = 64 << 10;

/// The size of a page of the scan, and how many pages one watch can have in memory.
const SCAN_RECORDS: u32 = 128;
const SCANS_MAX: usize = 4;

/// What the partitions of a watch share.
struct Watched {
    session: Session,
    request: KeyWatchRequest,
    /// The topic's partition count when the watch began.
    partitions: usize,
    scans: Arc<Semaphore>,
}

/// The state of one partition of a watch.
struct Follower {
    watched: Arc<Watched>,
    group: RaftGroupId,
    /// Where the scan continues, until it has ended.
    cursor: Option<Bytes>,
    /// Where the log is read next. `None` until the first page of the scan.
    next: Option<i64>,
    /// The offset at which the partition has caught up. `None` afterwards.
    goal: Option<i64>,
    is_resumed: bool,
}

/// The result of one read of a partition.
struct Update {
    group: RaftGroupId,
    records: Vec<KeyRecord>,
    next: Offset,
    has_just_caught_up: bool,
    /// The records' memory and the scan's permit. Both are released when the update becomes a response.
    _resources: (Reservation, Option<OwnedSemaphorePermit>),
}

/// Turns the partitions' updates into responses.
struct Responder {
    /// How many partitions have not caught up.
    behind: usize,
    is_resumed: bool,
    token: Token,
    /// When to send the token, if it has changed since the last response.
    token_due: Option<Instant>,
}

/// Streams the latest values of the keys with a prefix, and then their changes.
#[inline(never)]
pub fn watch_keys(
    session: &Session,
    request: KeyWatchRequest,
) -> BoxFuture<'_, Result<BoxStream<'static, Result<KeyWatchResponse, Error>>, Error>> {
    watch(session, request).boxed()
}

async fn watch(
    session: &Session,
    request: KeyWatchRequest,
) -> Result<BoxStream<'static, Result<KeyWatchResponse, Error>>, Error> {
    let call = Call::read(session, &request.topic, 0).await?;
    let (permit, groups) =
        (session.admit_subscription()?, scan::partitions(&call, &request.prefix, None)?);
    at_most(groups.len(), limits::WATCH_PARTITIONS_MAX, "partitions")?;
    let resume = freshness::parse(&request.resume)?;
    let is_resumed = resume.ends().len() > 0;
    if is_resumed && groups.iter().all(|group| resume.end(*group).is_none()) {
        return Err(expired("the token is from another watch, or the topic was re-created"));
    }
    let watched = Arc::new(Watched {
        session: session.clone(),
        request,
        partitions: call.partitions().len(),
        scans: Arc::new(Semaphore::new(SCANS_MAX)),
    });
    let mut responder =
        Responder { behind: groups.len(), is_resumed, token: Token::default(), token_due: None };
    // Each partition has a task. A read that ran only while the client polls could be suspended with
    // a decompression slot, which other clients need.
    let ((sender, mut receiver), mut tasks) = (mpsc::channel(1), JoinSet::new());
    for group in groups {
        // A partition that the token lacks was added later, so all its records are changes.
        let start = resume.end(group).unwrap_or_default();
        responder.token.advance(group, start);
        let next = is_resumed.then(|| start.to_wire());
        let (watched, cursor) = (Arc::clone(&watched), Some(Bytes::new()));
        let follower = Follower { watched, group, cursor, next, goal: Some(0), is_resumed };
        tasks.spawn(follower.run(sender.clone()));
    }
    let updates = stream::poll_fn(move |cx| receiver.poll_recv(cx));
    let responses = updates.try_filter_map(move |update| {
        let _owned = (&permit, &tasks);
        ready(Ok(responder.respond(update)))
    });
    let stopping = stream::once(ready(Err(session.core.unavailable("stopping"))));
    Ok(responses.take_until(session.stopped()).chain(stopping).boxed())
}

impl Responder {
    fn respond(&mut self, update: Update) -> Option<KeyWatchResponse> {
        let Update { group, records, next, has_just_caught_up, .. } = update;
        self.behind -= usize::from(has_just_caught_up);
        let (caught_up, can_resume) =
            (has_just_caught_up && self.behind == 0, self.behind == 0 || self.is_resumed);
        if can_resume && self.token.end(group) != Some(next) {
            self.token_due.get_or_insert_with(|| Instant::now() + TOKEN_INTERVAL);
        }
        self.token.advance(group, next);
        let is_token_due = self.token_due.is_some_and(|due| due <= Instant::now());
        (caught_up || is_token_due || !records.is_empty()).then(|| {
            self.token_due = None;
            let token = if can_resume { self.token.to_string() } else { String::new() };
            KeyWatchResponse { records, caught_up, token }
        })
    }
}

impl Follower {
    async fn run(mut self, updates: mpsc::Sender<Result<Update, Error>>) {
        loop {
            let update = self.step().await;
            let has_failed = update.is_err();
            if updates.send(update).await.is_err() || has_failed {
                return;
            }
        }
    }

    async fn step(&mut self) -> Result<Update, Error> {
        let scan_permit = match self.cursor {
            Some(_) => Arc::clone(&self.watched.scans).acquire_owned().await.ok(),
            None => None,
        };
        let records = loop {
            let read = match self.cursor.clone() {
                Some(cursor) => self.scan(cursor).await,
                None => self.fetch().await,
            };
            self.check_topic()?;
            match read {
                Err(error) if error.retriable && self.watched.session.check_login().is_ok() => {
                    sleep(error.retry_after().unwrap_or(limits::RETRY_AFTER)).await;
                }
                read => break read?,
            }
        };
        let next = self.next.unwrap_or_default();
        let has_just_caught_up =
            self.cursor.is_none() && self.goal.take_if(|goal| next >= *goal).is_some();
        let next = Offset(next.unsigned_abs());
        let bytes = records.iter().map(Message::encoded_len).sum();
        let _resources = (
            self.watched.session.core.fetched.reserve_anyway(self.watched.session.account(), bytes),
            scan_permit,
        );
        Ok(Update { group: self.group, records, next, has_just_caught_up, _resources })
    }

    /// Ends the stream with a retriable error if the topic has changed, so that the client resumes.
    fn check_topic(&self) -> Result<(), Error> {
        let machine = self.watched.session.core.cluster()?.machine();
        match machine.topic_by_name(&self.watched.request.topic) {
            Some(it)
                if (it.id, it.partitions.len()) != (self.group.topic, self.watched.partitions) =>
            {
                let message = format!(
                    "topic {} has new partitions or was re-created: resume the watch",
                    it.name
                );
                Err(Error::new(ErrorCode::UnknownTopicId, message))
            }
            _ => Ok(()),
        }
    }

    async fn scan(&mut self, cursor: Bytes) -> Result<Vec<KeyRecord>, Error> {
        let KeyWatchRequest { topic, prefix, .. } = self.watched.request.clone();
        let partition = Some(self.group.partition.0);
        // A resumed watch needs only the offsets of the response.
        let max_records = if self.is_resumed { 1 } else { SCAN_RECORDS };
        let include_tombstones = self.has_doubts()?;
        let request = KeyScanRequest {
            topic,
            prefix,
            cursor,
            partition,
            max_records,
            include_tombstones,
            ..Default::default()
        };
        let mut page = self.watched.session.scan_keys(request).await?;
        let start = *self.next.get_or_insert(page.end_offset);
        if start < page.complete_from {
            return Err(expired(
                "retention or compaction may have deleted changes that are newer than the token",
            ));
        }
        let newest = page.records.iter().map(|record| record.offset + 1).max();
        self.goal = self.goal.max(newest).max(Some(page.end_offset));
        page.records.retain(|record| record.offset < start && !self.is_resumed);
        let mut records = self.verify(page.records).await?;
        records.retain(|record| !is_tombstone(record));
        self.cursor = Some(page.cursor).filter(|cursor| !cursor.is_empty() && !self.is_resumed);
        Ok(records)
    }

    async fn fetch(&mut self) -> Result<Vec<KeyRecord>, Error> {
        let (Watched { session, request, .. }, partition) =
            (&*self.watched, self.group.partition.0);
        let fetch = FetchRecordsRequest {
            topic: request.topic.clone(),
            partition,
            start: Some(OffsetSpec { spec: self.next.map(Spec::Offset) }),
            max_bytes: FETCH_BYTES,
            max_wait_ms: FETCH_WAIT_MS,
            ..Default::default()
        };
        let (response, _) = records::fetch(session, &fetch, &self.group.topic.to_string()).await?;
        if self.next.is_some_and(|next| next < response.complete_from) {
            return Err(expired("some changes expired before the client read them"));
        }
        let change = |FetchedRecord { offset, record }| {
            let record = record
                .filter(|it| it.key.as_ref().is_some_and(|key| key.starts_with(&request.prefix)))?;
            let version = header(&record, VERSION).map_or(0, |it| version_in(it));
            Some(KeyRecord { partition, offset, version, record: Some(record) })
        };
        let changes = Vec::from_iter(response.records.into_iter().filter_map(change));
        let records = self.verify(changes).await?;
        self.next = Some(response.next_offset);
        Ok(records)
    }

    /// Whether the topic may have a key in several partitions.
    fn has_doubts(&self) -> Result<bool, Error> {
        let machine = self.watched.session.core.cluster()?.machine();
        Ok(machine.topic(self.group.topic).is_some_and(needs_all_partitions))
    }

    /// The partitions of a watch have no common order, so a record could overwrite a newer one from
    /// another partition. In that case, this fails as `Get` does.
    async fn verify(&self, records: Vec<KeyRecord>) -> Result<Vec<KeyRecord>, Error> {
        if !self.has_doubts()? {
            return Ok(records);
        }
        let verified = stream::iter(records).map(|record| self.verify_one(record));
        verified.buffered(CONCURRENCY).try_collect().await
    }

    async fn verify_one(&self, record: KeyRecord) -> Result<KeyRecord, Error> {
        let Watched { session, request, .. } = &*self.watched;
        let machine = session.core.cluster()?.machine();
        let own = machine.topic(self.group.topic).map(|it| partition_of(it, key_of(&record)));
        // Of two values in different partitions, it is enough to check the misplaced one.
        if own == Some(self.group.partition) && !is_tombstone(&record) {
            return Ok(record);
        }
        let (topic, key) = (request.topic.clone(), Bytes::copy_from_slice(key_of(&record)));
        let current = session.get_key(KeyGetRequest { topic, key, ..Default::default() }).await?;
        Ok(current.record.filter(|it| it.partition != record.partition).unwrap_or(record))
    }
}

fn expired(reason: &str) -> Error {
    Error::new(
        ErrorCode::OffsetOutOfRange,
        format!("cannot resume the watch: {reason}; start without a token"),
    )
}
