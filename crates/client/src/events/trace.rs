//! Finds the causes and effects of an event across topics.

use std::ops::RangeInclusive;
use std::time::Duration;

use tidelog_proto::v1;
use tidelog_proto::v1::cause_service_client::CauseServiceClient;
use tidelog_types::event::RecordPosition;
use tidelog_types::{PartitionId, Timestamp, TopicName};

use crate::admin::decode::offset;
use crate::cluster::{ANY_BROKER, PreferredBroker, Timeouts, call};
use crate::{Client, Error};

/// The longest search that a broker accepts.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(300);

/// The event to trace, and where to search.
#[derive(Clone, Debug)]
#[must_use]
pub struct TraceQuery(v1::TraceEventRequest);

impl TraceQuery {
    /// Traces the event with this id.
    pub fn id(id: impl Into<String>) -> Self {
        Self(v1::TraceEventRequest { id: id.into(), ..Default::default() })
    }

    /// Traces the record at this position.
    pub fn position(at: &RecordPosition) -> Self {
        let position = v1::RecordPosition {
            topic: at.topic.to_string(),
            partition: at.partition.0,
            offset: at.offset.to_wire(),
        };
        Self(v1::TraceEventRequest { position: Some(position), ..Default::default() })
    }

    /// Sets how far back to search for an id, and how far around the event for related events. The
    /// default is an hour.
    pub fn within(mut self, time: Duration) -> Self {
        self.0.within_ms = u64::try_from(time.as_millis()).unwrap_or(u64::MAX).max(1);
        self
    }

    /// Adds a topic to search. By default, all topics that the client may read are searched.
    pub fn topic(mut self, topic: &TopicName) -> Self {
        self.0.topics.push(topic.to_string());
        self
    }
}

/// A causal tree, and what was searched for it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Trace {
    /// Each event is followed by its effects. The tree of the requested event comes first, and then
    /// other events with its correlation id.
    pub events: Vec<TracedEvent>,
    /// The number of topics that were searched.
    pub topics_searched: u32,
    /// The number of records that were read.
    pub records_searched: u64,
    /// The time that was searched.
    pub span: RangeInclusive<Timestamp>,
    /// Why the tree may be incomplete.
    pub gaps: Vec<String>,
}

/// An event of a [`Trace`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TracedEvent {
    /// The record.
    pub position: RecordPosition,
    /// The number of its causes in the tree.
    pub depth: u32,
    /// The event's id, or empty.
    pub id: String,
    /// The event's type, or empty.
    pub event_type: String,
    /// The record's key, as text.
    pub key: String,
    /// The record's timestamp.
    pub time: Timestamp,
    /// The milliseconds since its cause. The producers' clocks can make that negative.
    pub latency_ms: Option<i64>,
    /// Whether this is the requested event.
    pub is_requested: bool,
    /// If this is a dead letter of its cause, the error.
    pub dead_letter: Option<String>,
    /// The id or position of a cause that was not found.
    pub missing_cause: Option<String>,
}

impl Client {
    /// Returns the causal tree that contains an event. The search reads whole topics for the given span
    /// of time, and stops shortly before the request timeout.
    ///
    /// # Errors
    /// `RESOURCE_NOT_FOUND` if the event is not found.
    pub async fn trace(&self, TraceQuery(mut request): TraceQuery) -> Result<Trace, Error> {
        let total = self.cluster().request_timeout();
        request.timeout_ms = total.mul_f32(0.8).min(SEARCH_TIME_MAX).as_millis() as u32;
        let (preferred, timeouts) =
            (PreferredBroker::default(), Timeouts { per_broker: total, total });
        let trace =
            call!(self.cluster(), &preferred, timeouts, CauseServiceClient::trace_event, request)
                .await?;
        Ok(Trace {
            events: trace.events.into_iter().map(event).collect::<Result<_, _>>()?,
            topics_searched: trace.topics_searched,
            records_searched: trace.records_searched,
            span: Timestamp(trace.from_time_ms)..=Timestamp(trace.to_time_ms),
            gaps: trace.gaps,
        })
    }
}

fn event(wire: v1::TracedEvent) -> Result<TracedEvent, Error> {
    let at = wire.position.unwrap_or_default();
    Ok(TracedEvent {
        position: RecordPosition::new(
            at.topic.parse()?,
            PartitionId(at.partition),
            offset(ANY_BROKER, at.offset)?,
        ),
        depth: wire.depth,
        id: wire.id,
        event_type: wire.event_type,
        key: wire.key,
        time: Timestamp(wire.time_ms),
        latency_ms: wire.latency_ms,
        is_requested: wire.requested,
        dead_letter: wire.dead_letter,
        missing_cause: wire.missing_cause,
    })
}
