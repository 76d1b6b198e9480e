//! `Watch`: scans each partition, and then follows its log from where the scan began.
//!
//! The scan leaves out the records that were written while it ran, because the log delivers those. So
//! the records of a key arrive in order.

use std::future::ready;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::{self, BoxStream, StreamExt, TryStreamExt};
use tidelog_proto::v1::offset_spec::Spec;
use tidelog_proto::v1::{
    FetchRecordsRequest, FetchedRecord, KeyRecord, KeyScanRequest, KeyWatchRequest,
    KeyWatchResponse, OffsetSpec,
};
use tidelog_types::key::{Token, VERSION, version_in};
use tidelog_types::{ErrorCode, Offset, RaftGroupId};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::route::Call;
use super::{freshness, scan};
use crate::api::{Class, at_most, records};
use crate::queues::header;
use crate::{Error, Session, limits};

/// How long a fetch waits for a change.
const FETCH_WAIT_MS: u32 = 5_000;

/// The size of one read. Each partition can have one in memory.
const FETCH_BYTES: u32 = 64 << 10;
const SCAN_RECORDS: u32 = 128;

/// What the partitions of a watch share.
struct Watched {
    session: Session,
    request: KeyWatchRequest,
    /// The topic's partition count when the watch began.
    partitions: usize,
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
}

impl Session {
    /// Streams the latest values of the keys with a prefix, and then their changes.
    #[inline(never)]
    pub fn watch_keys(
        &self,
        request: KeyWatchRequest,
    ) -> BoxFuture<'_, Result<BoxStream<'static, Result<KeyWatchResponse, Error>>, Error>> {
        watch(self, request).boxed()
    }
}

async fn watch(
    session: &Session,
    request: KeyWatchRequest,
) -> Result<BoxStream<'static, Result<KeyWatchResponse, Error>>, Error> {
    let call = Call::read(session, &request.topic, 0).await?;
    let (permit, groups) =
        (session.admit(Class::Subscription)?, scan::partitions(&call, &request.prefix, None)?);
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
    });
    let (mut behind, mut token) = (groups.len(), Token::default());
    // Each partition has a task. A read that ran only while the client polls could be suspended with
    // a decompression slot, which other clients need.
    let ((sender, mut receiver), mut tasks) = (mpsc::channel(1), JoinSet::new());
    for group in groups {
        // A partition that the token lacks was added later, so all its records are changes.
        let next = is_resumed.then(|| resume.end(group).unwrap_or_default().to_wire());
        let (watched, cursor) = (Arc::clone(&watched), Some(Bytes::new()));
        let follower = Follower { watched, group, cursor, next, goal: Some(0), is_resumed };
        tasks.spawn(follower.run(sender.clone()));
    }
    let updates = stream::poll_fn(move |cx| receiver.poll_recv(cx));
    let responses =
        updates.try_filter_map(move |Update { group, records, next, has_just_caught_up }| {
            let _owned = (&permit, &tasks);
            token.advance(group, next);
            behind -= usize::from(has_just_caught_up);
            let caught_up = has_just_caught_up && behind == 0;
            ready(Ok((caught_up || !records.is_empty()).then(|| {
                let token = if behind == 0 { token.to_string() } else { String::new() };
                KeyWatchResponse { records, caught_up, token }
            })))
        });
    let stopping = stream::once(ready(Err(session.core.unavailable("stopping"))));
    Ok(responses.take_until(session.stopped()).chain(stopping).boxed())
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
        Ok(Update { group: self.group, records, next, has_just_caught_up })
    }

    /// Ends the stream with a retriable error if the topic has changed, so that the client resumes.
    fn check_topic(&self) -> Result<(), Error> {
        let machine = self.watched.session.core.cluster()?.machine();
        match machine.topic_by_name(&self.watched.request.topic) {
            Some(it)
                if (it.id, it.partitions.len()) != (self.group.topic, self.watched.partitions) =>
            {
                Err(Error::new(ErrorCode::UnknownTopicId, "the topic has grown or was re-created"))
            }
            _ => Ok(()),
        }
    }

    async fn scan(&mut self, cursor: Bytes) -> Result<Vec<KeyRecord>, Error> {
        let KeyWatchRequest { topic, prefix, .. } = self.watched.request.clone();
        let partition = Some(self.group.partition.0);
        // A resumed watch needs only the offsets of the response.
        let max_records = if self.is_resumed { 1 } else { SCAN_RECORDS };
        let request =
            KeyScanRequest { topic, prefix, cursor, partition, max_records, ..Default::default() };
        let mut page = self.watched.session.scan_keys(request).await?;
        let start = *self.next.get_or_insert(page.end_offset);
        if start < page.complete_from {
            return Err(expired("some changes since the token may have expired"));
        }
        let newest = page.records.iter().map(|record| record.offset + 1).max();
        self.goal = self.goal.max(newest).max(Some(page.end_offset));
        self.cursor = Some(page.cursor).filter(|cursor| !cursor.is_empty() && !self.is_resumed);
        page.records.retain(|record| record.offset < start && !self.is_resumed);
        Ok(page.records)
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
        self.next = Some(response.next_offset);
        let change = |FetchedRecord { offset, record }| {
            let record = record
                .filter(|it| it.key.as_ref().is_some_and(|key| key.starts_with(&request.prefix)))?;
            let version = header(&record, VERSION).map_or(0, |it| version_in(it));
            Some(KeyRecord { partition, offset, version, record: Some(record) })
        };
        Ok(response.records.into_iter().filter_map(change).collect())
    }
}

fn expired(reason: &str) -> Error {
    Error::new(
        ErrorCode::OffsetOutOfRange,
        format!("cannot resume the watch: {reason}; start without a token"),
    )
}
