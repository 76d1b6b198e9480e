//! Searches and live tails. Each is a stream of JSON lines, with the new rows and the progress.
//!
//! A scan is at most one line ahead of its connection. It stops when the browser leaves, or has
//! read nothing for a while.

use std::convert::Infallible;
use std::time::Duration;

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use futures_util::stream::{StreamExt, poll_fn};
use memchr::memmem::Finder;
use serde_json::{Value, json};
use tidelog_listener::{Error, Limit};
use tidelog_proto::v1::{Isolation, Record};
use tidelog_types::ErrorCode;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::{Instant, sleep, timeout_at};

use super::{read_decoded, view};
use crate::call::{Call, Outcome, Reply};
use crate::offsets::{self, Ranges, START};
use crate::params::{PAGE_ROWS, Params};
use crate::render;

/// The matches after which a search stops. The user can continue it.
const MATCHES_MAX: usize = 200;

/// How long a scan reads before it reports its progress.
const REPORT_INTERVAL: Duration = Duration::from_millis(200);

/// How long a tail waits before it looks for new records, and a scan before it retries.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A scan ends after this long, because its page has probably been forgotten.
const DURATION_MAX: Duration = Duration::from_secs(60 * 60);

/// How long a scan waits for its connection to take a line.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

const RECORDS_PER_READ: usize = 5_000;

/// The conditions on a record. Each is a case-sensitive substring.
pub(crate) struct Filter {
    key: Option<Finder<'static>>,
    /// The exact name of a header, and a part of its value.
    header: Option<(String, Finder<'static>)>,
    /// A part of the key, the value or any header's value.
    text: Option<Finder<'static>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    Search,
    Tail,
}

struct Scan {
    call: Call,
    mode: Mode,
    filter: Filter,
    unread: Ranges,
    /// The partition that is read next, so that they take turns.
    turn: u32,
    total: i64,
    scanned: i64,
    matches: usize,
    /// The records that a tail has left out, because they arrived faster than anyone can read.
    skipped: i64,
    deadline: Instant,
    _permit: OwnedSemaphorePermit,
}

impl Filter {
    pub(crate) fn of(params: &Params) -> Self {
        let finder = |text: &str| Finder::new(text).into_owned();
        let field = |name| Some(params.text(name)).filter(|text| !text.is_empty());
        let header = field("header").map(|text| text.split_once('=').unwrap_or((text, "")));
        Self {
            key: field("key").map(finder),
            header: header.map(|(name, value)| (name.to_owned(), finder(value))),
            text: field("text").map(finder),
        }
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.key.is_none() && self.header.is_none() && self.text.is_none()
    }

    fn matches(&self, record: &Record) -> bool {
        let has = |finder: &Finder<'_>, bytes: &Option<bytes::Bytes>| {
            finder.find(bytes.as_deref().unwrap_or_default()).is_some()
        };
        let headers = || record.headers.iter();
        self.key.as_ref().is_none_or(|key| has(key, &record.key))
            && self.header.as_ref().is_none_or(|(name, value)| {
                headers().any(|it| it.name == *name && has(value, &it.value))
            })
            && self.text.as_ref().is_none_or(|text| {
                has(text, &record.value)
                    || has(text, &record.key)
                    || headers().any(|it| has(text, &it.value))
            })
    }
}

/// Starts a scan of `unread`. A tail extends those ranges as records arrive.
pub(crate) fn start(call: &Call, mode: Mode, unread: Ranges) -> Outcome {
    let busy = |_| {
        call.console.core.limits().refuse_with(
            Limit::Console,
            "too many searches and live tails on this broker: retry later",
        )
    };
    let scan = Scan {
        _permit: call.console.scans.clone().try_acquire_owned().map_err(busy)?,
        call: Call { body: bytes::Bytes::new(), ..call.clone() },
        mode,
        filter: Filter::of(&call.params),
        total: unread.values().map(|range| range.end - range.start).sum(),
        unread,
        turn: 0,
        scanned: 0,
        matches: 0,
        skipped: 0,
        deadline: Instant::now() + DURATION_MAX,
    };
    let (lines, mut receiver) = mpsc::channel(1);
    let stopped = call.session.stopped();
    tokio::spawn(async move {
        tokio::select! {
            biased;
            () = stopped => {}
            () = lines.closed() => {}
            () = scan.run(&lines) => {}
        }
    });
    let body =
        Body::from_stream(poll_fn(move |cx| receiver.poll_recv(cx)).map(Ok::<_, Infallible>));
    Ok(Reply::Raw(([(CONTENT_TYPE, "application/x-ndjson")], body).into_response()))
}

impl Scan {
    async fn run(mut self, lines: &mpsc::Sender<String>) {
        loop {
            let line = self.next_line().await;
            let is_sent = lines.send_timeout(format!("{line}\n"), STALL_TIMEOUT).await.is_ok();
            if !is_sent || line["done"] == true {
                return;
            }
        }
    }

    async fn next_line(&mut self) -> Value {
        let mut rows = Vec::new();
        let error = match timeout_at(self.deadline, self.advance(&mut rows)).await {
            Ok(result) if Instant::now() < self.deadline => result.err(),
            _ => Some(tidelog_listener::invalid("stopped after an hour")),
        };
        let is_deleted =
            |error: &Error| error.error_code() == Ok(ErrorCode::UnknownTopicOrPartition);
        let has_failed = error.as_ref().is_some_and(|error| !error.retriable || is_deleted(error));
        if error.is_some() && !has_failed {
            sleep(POLL_INTERVAL).await;
        }
        if self.mode == Mode::Tail {
            self.skipped += rows.len().saturating_sub(PAGE_ROWS) as i64;
            rows.sort_by_key(|row| {
                std::cmp::Reverse((row["time"].as_i64(), row["offset"].as_i64()))
            });
            rows.truncate(PAGE_ROWS);
        }
        let is_finished =
            self.mode == Mode::Search && (self.is_idle() || self.matches >= MATCHES_MAX);
        let rest = self.unread.iter().filter(|(_, range)| is_finished && !range.is_empty());
        let variables = json!({"rows": rows, "params": {"topic": self.call.params.text("topic")}});
        json!({
            "html": render::page(&self.call.console.templates, "record_rows.html", &variables).unwrap_or_default(),
            "scanned": self.scanned, "total": self.total, "matches": self.matches, "skipped": self.skipped,
            "done": has_failed || is_finished,
            "error": error.map(|error| error.message),
            "cursor": offsets::encode(rest.map(|(partition, range)| (partition, range.start))),
        })
    }

    fn is_idle(&self) -> bool {
        self.unread.values().all(std::ops::Range::is_empty)
    }

    async fn advance(&mut self, rows: &mut Vec<Value>) -> Result<(), Error> {
        let mut refreshed = Ok(());
        if self.mode == Mode::Tail {
            sleep(if self.is_idle() { POLL_INTERVAL } else { Duration::ZERO }).await;
            refreshed = self.refresh().await;
        }
        let room = if self.mode == Mode::Search { MATCHES_MAX - self.matches } else { MATCHES_MAX };
        let report_at = Instant::now() + REPORT_INTERVAL;
        while !self.is_idle() && rows.len() < room && Instant::now() < report_at {
            match self.read_next(rows, room).await {
                // Retention has overtaken the scan.
                Err(error) if error.error_code() == Ok(ErrorCode::OffsetOutOfRange) => {
                    self.refresh().await?
                }
                other => other?,
            }
        }
        refreshed
    }

    /// Reads from the next partition that has unread records, until `rows` has `rows_max`.
    async fn read_next(&mut self, rows: &mut Vec<Value>, rows_max: usize) -> Result<(), Error> {
        let mut turns = self.unread.range(self.turn..).chain(&self.unread);
        let Some((&partition, range)) = turns.find(|(_, range)| !range.is_empty()) else {
            return Ok(());
        };
        let (range, Call { session, params, .. }) = (range.clone(), &self.call);
        self.turn = partition + 1;
        let mut chunk =
            read_decoded(session, params.text("topic"), partition, range.clone(), RECORDS_PER_READ)
                .await?;
        for (offset, record) in
            chunk.records.iter().filter(|(_, record)| self.filter.matches(record))
        {
            if rows.len() == rows_max {
                chunk.next = *offset;
                break;
            }
            rows.push(view::row(partition, *offset, record));
            self.matches += 1;
        }
        self.scanned += chunk.next - range.start;
        self.unread.insert(partition, chunk.next..range.end);
        Ok(())
    }

    /// Moves the ranges into the logs as they are now. A tail goes on with the partitions that respond.
    async fn refresh(&mut self) -> Result<(), Error> {
        let topic = self.call.params.text("topic");
        let partitions = Vec::from_iter(self.unread.keys().map(|partition| (topic, *partition)));
        let (logs, mut result) = (
            offsets::ranges_from(&self.call.session, &partitions, START, Isolation::ReadCommitted)
                .await?,
            Ok(()),
        );
        for (range, log) in self.unread.values_mut().zip(logs) {
            let Ok(log) = log.map_err(|error| result = Err(error)) else { continue };
            if log.end < range.start {
                return Err(tidelog_listener::invalid("the topic was deleted and created again"));
            }
            range.end = if self.mode == Mode::Tail { log.end } else { range.end };
            range.start = range.start.max(log.start).min(range.end);
            if self.mode == Mode::Tail && self.filter.is_empty() {
                let start = range.start.max(range.end - PAGE_ROWS as i64);
                (self.skipped, range.start) = (self.skipped + start - range.start, start);
            }
        }
        result
    }
}
