//! Reads a span of time from many topics, with the caller's permissions and quota.

use std::ops::{ControlFlow, RangeInclusive};

use futures_util::stream::{self, BoxStream, StreamExt};
use tidelog_core::auth::{Operation, Resource};
use tidelog_core::features::Internals;
use tidelog_core::fetch::records;
use tidelog_core::request::{admin_deadline, at_most};
use tidelog_core::{Error, Session, limits};
use tidelog_proto::v1::offset_spec::Spec;
use tidelog_proto::v1::{
    FetchRecordsRequest, FetchRecordsResponse, OffsetSpec, TraceEventRequest, TraceEventResponse,
    TracedEvent,
};
use tidelog_types::event::RecordPosition;
use tidelog_types::{AUDIT_TOPIC, ErrorCode, Offset, PartitionId, TopicName, TopicPartition};
use tokio::time::{Instant, timeout_at};

use crate::node::Node;

/// How many partitions are read at a time.
const CONCURRENCY: usize = 8;

const PAGE_BYTES: u32 = 256 << 10;
const GAPS_MAX: usize = 10;

/// The topics and the time that a trace searches, and its progress.
pub(crate) struct Search<'a> {
    session: &'a Session,
    /// Each topic with its partition count.
    topics: Vec<(TopicName, u32)>,
    span: RangeInclusive<i64>,
    deadline: Instant,
    /// The most records that one scan has read.
    records: u64,
    gaps: Vec<String>,
}

impl<'a> Search<'a> {
    pub(crate) async fn open(
        session: &'a Session,
        request: &TraceEventRequest,
    ) -> Result<Self, Error> {
        at_most(request.topics.len(), limits::ADMIN_TOPICS_MAX, "topics")?;
        let deadline = admin_deadline(request.timeout_ms)?;
        session.check_login()?;
        let cluster = session.core.cluster()?;
        for topic in &request.topics {
            session.authorize(Operation::Read, Resource::Topic(topic))?;
            cluster.find_fresh(topic, 0, "").await?;
        }
        let is_wanted = |name: &str| match request.topics.is_empty() {
            true => {
                name != AUDIT_TOPIC && session.is_allowed(Operation::Read, Resource::Topic(name))
            }
            false => request.topics.iter().any(|topic| topic == name),
        };
        let machine = cluster.machine();
        let topics =
            machine.live_topics().filter(|it| !it.id.is_internal() && is_wanted(it.name.as_str()));
        let topics = topics.map(|it| (it.name.clone(), it.partitions.len() as u32)).collect();
        Ok(Self { session, topics, span: 0..=0, deadline, records: 0, gaps: Vec::new() })
    }

    pub(crate) fn now(&self) -> i64 {
        self.session.core.now().0
    }

    pub(crate) fn set_span(&mut self, span: RangeInclusive<i64>) {
        self.span = (*span.start()).max(0)..=*span.end();
    }

    pub(crate) fn add_gap(&mut self, gap: String) {
        if self.gaps.len() < GAPS_MAX && !self.gaps.contains(&gap) {
            self.gaps.push(gap);
        }
    }

    /// Says what was searched.
    pub(crate) fn summary(&self) -> String {
        let gaps: String = self.gaps.iter().map(|gap| format!("; {gap}")).collect();
        format!("{} topics ({} records{gaps})", self.topics.len(), self.records)
    }

    pub(crate) fn into_response(self, events: Vec<TracedEvent>) -> TraceEventResponse {
        TraceEventResponse {
            events,
            topics_searched: self.topics.len() as u32,
            records_searched: self.records,
            from_time_ms: *self.span.start(),
            to_time_ms: self.now().min(*self.span.end()),
            gaps: self.gaps,
        }
    }

    /// Reads one record.
    pub(crate) async fn read(&self, position: &RecordPosition) -> Result<Option<Node>, Error> {
        let at = TopicPartition { topic: position.topic.clone(), partition: position.partition };
        let read = fetch(self.session, &at, Spec::Offset(position.offset.to_wire()), 1);
        let timed_out =
            |_| Error::new(ErrorCode::RequestTimedOut, format!("timed out reading {position}"));
        match timeout_at(self.deadline, read).await.map_err(timed_out)? {
            Err(error) if error.error_code() == Ok(ErrorCode::OffsetOutOfRange) => Ok(None),
            response => Ok(nodes(&at, &response?).find(|node| node.position == *position)),
        }
    }

    /// Finds an event by its id. A dead letter has the id of its original, and does not count.
    pub(crate) async fn find(&mut self, id: &str) -> Option<Node> {
        self.scan(|node| match node.id.as_deref() == Some(id) && node.dead_letter.is_none() {
            true => ControlFlow::Break(node),
            false => ControlFlow::Continue(()),
        })
        .await
    }

    /// Passes each record of the span to `visit`, until that breaks or the deadline passes.
    pub(crate) async fn scan<T>(
        &mut self,
        mut visit: impl FnMut(Node) -> ControlFlow<T>,
    ) -> Option<T> {
        let (session, span, mut count) = (self.session, self.span.clone(), 0);
        let mut partitions = Vec::new();
        for (topic, count) in &self.topics {
            partitions.extend(
                (0..*count)
                    .map(|it| TopicPartition { topic: topic.clone(), partition: PartitionId(it) }),
            );
        }
        let pages = stream::iter(partitions).map(move |at| pages(session, at, span.clone()));
        let mut pages = pages.flatten_unordered(CONCURRENCY).boxed();
        loop {
            match timeout_at(self.deadline, pages.next()).await {
                Ok(Some(Ok(page))) => {
                    count += page.len() as u64;
                    self.records = self.records.max(count);
                    if let ControlFlow::Break(found) = page.into_iter().try_for_each(&mut visit) {
                        return Some(found);
                    }
                }
                Ok(Some(Err(gap))) => self.add_gap(gap),
                Ok(None) => return None,
                Err(_) => {
                    self.add_gap("the search timed out: narrow it by time or topic".to_owned());
                    return None;
                }
            }
        }
    }
}

/// The records of a partition within `span`, up to where the partition ended at the first read.
fn pages(
    session: &Session,
    at: TopicPartition,
    span: RangeInclusive<i64>,
) -> BoxStream<'_, Result<Vec<Node>, String>> {
    let (start, last) = (Spec::TimeMs(*span.start()), *span.end());
    let next_page = move |state: Option<(Spec, i64)>| {
        let at = at.clone();
        async move {
            let Some((start, end)) = state else { return Ok(None) };
            let page = fetch(session, &at, start, 0).await;
            let page = page.map_err(|error| format!("cannot read {at}: {}", error.message))?;
            let (nodes, end) = (Vec::from_iter(nodes(&at, &page)), end.min(page.high_watermark));
            let is_past = !nodes.is_empty() && nodes.iter().all(|node| node.time_ms > last);
            let next = (page.next_offset < end && !is_past)
                .then_some((Spec::Offset(page.next_offset), end));
            Ok(Some((nodes, next)))
        }
    };
    stream::try_unfold(Some((start, i64::MAX)), next_page).boxed()
}

async fn fetch(
    session: &Session,
    at: &TopicPartition,
    start: Spec,
    max_records: u32,
) -> Result<FetchRecordsResponse, Error> {
    let request = FetchRecordsRequest {
        topic: at.topic.to_string(),
        partition: at.partition.0,
        start: Some(OffsetSpec { spec: Some(start) }),
        max_records,
        max_bytes: PAGE_BYTES,
        ..Default::default()
    };
    records::fetch(session, &request, "").await.map(|(response, _)| response)
}

fn nodes<'a>(
    at: &'a TopicPartition,
    page: &'a FetchRecordsResponse,
) -> impl Iterator<Item = Node> + 'a {
    page.records.iter().filter_map(|fetched| {
        let position =
            RecordPosition::new(at.topic.clone(), at.partition, Offset::from_wire(fetched.offset)?);
        Some(Node::new(position, fetched.record.as_ref()?))
    })
}
