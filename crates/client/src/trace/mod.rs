//! Traces that go through topics: who sends a record and who handles it belong to one trace.
//!
//! The record carries the place of its sender in the trace as a header, [`TRACEPARENT`], by W3C's Trace
//! Context (<https://www.w3.org/TR/trace-context/>). Whatever knows that header, in any language, may
//! take the trace up. With the feature `otel` producers add it by themselves, and runners do their work
//! in spans that are children of the sender's. Vendor data in the [`TRACESTATE`] header travels along.

mod context;
#[cfg(feature = "otel")]
mod otel;
#[cfg(feature = "otlp")]
mod otlp;

pub use context::{InvalidTraceContext, TRACEPARENT, TRACESTATE, TraceContext};
#[cfg(feature = "otlp")]
pub use otlp::{OtlpError, OtlpExport};

use tracing::Span;
use tracing::field::Empty;

use crate::{ReadRecord, Record};

/// What OpenTelemetry's conventions want the system to be called.
const SYSTEM: &str = "tidelog";

impl Record {
    /// Adds the place in a trace that the record comes from, in place of one that it had.
    #[must_use]
    pub fn trace(self, context: TraceContext) -> Self {
        self.without(TRACEPARENT).header(TRACEPARENT, context.to_string())
    }

    /// Sets the W3C `tracestate` that accompanies [`Record::trace`], replacing any earlier one. An empty
    /// state removes the header.
    #[must_use]
    pub fn trace_state(self, state: impl Into<String>) -> Self {
        let (record, state) = (self.without(TRACESTATE), state.into());
        if state.is_empty() { record } else { record.header(TRACESTATE, state) }
    }

    /// Adds the place in the trace of the current span, unless there is one, or no such span.
    pub(crate) fn traced(self) -> Self {
        #[cfg(feature = "otel")]
        if let Some((context, state)) = otel::current().filter(|_| !self.has(TRACEPARENT)) {
            let record = self.trace(context);
            return if record.has(TRACESTATE) { record } else { record.trace_state(state) };
        }
        self
    }
}

impl ReadRecord {
    /// The place in a trace that the record comes from; `None` without one, and when it is not what
    /// Trace Context allows.
    #[must_use]
    pub fn trace(&self) -> Option<TraceContext> {
        let header = self.headers.iter().find(|header| header.name.as_str() == TRACEPARENT)?;
        std::str::from_utf8(header.value.as_ref()?).ok()?.parse().ok()
    }

    /// The record's W3C `tracestate`, with repeated headers joined by commas. `None` if it has none,
    /// or no valid `traceparent` that the state could belong to.
    #[must_use]
    pub fn trace_state(&self) -> Option<String> {
        self.trace()?;
        let headers = self.headers.iter().filter(|header| header.name.as_str() == TRACESTATE);
        let values = headers.filter_map(|header| std::str::from_utf8(header.value.as_ref()?).ok());
        let values: Vec<&str> = values.filter(|value| !value.is_empty()).collect();
        (!values.is_empty()).then(|| values.join(","))
    }
}

/// The span in which a record is sent and its ack awaited, with `otel`; without it nothing is made.
pub(crate) fn send(record: &Record) -> Span {
    #[cfg(feature = "otel")]
    if let Some(topic) = record.topic() {
        let span = tracing::info_span!(
            "send",
            otel.name = Empty,
            otel.kind = "producer",
            messaging.system = SYSTEM,
            messaging.operation.name = "send",
            messaging.operation.type = "send",
            messaging.destination.name = %topic,
        );
        span.record("otel.name", format_args!("send {topic}"));
        return span;
    }
    let _ = record;
    Span::none()
}

/// The span in which a runner handles records that go to the handler together. Of several the first one
/// is told; with `otel` the span belongs to the trace of a single record, and is linked to those of several.
pub(crate) fn process(group: &str, records: &[ReadRecord]) -> Span {
    let first = records.first().expect("a handler is called for records");
    // What a log shows has the names of our own logs, what a trace shows those of OpenTelemetry.
    let span = tracing::info_span!(
        "process",
        topic = %first.topic,
        partition = first.partition.0,
        offset = first.offset.0,
        group,
        trace_id = Empty,
        otel.name = Empty,
        otel.kind = "consumer",
        messaging.system = SYSTEM,
        messaging.operation.name = "process",
        messaging.operation.type = "process",
        messaging.destination.name = %first.topic,
        messaging.destination.partition.id = %first.partition,
        messaging.consumer.group.name = group,
        messaging.batch.message_count = Empty,
    );
    if span.is_disabled() {
        return span;
    }
    span.record("otel.name", format_args!("process {}", first.topic));
    if let Some(context) = first.trace() {
        span.record("trace_id", format_args!("{:032x}", context.trace_id()));
    }
    if records.len() > 1 {
        span.record("messaging.batch.message_count", records.len() as u64);
    }
    #[cfg(feature = "otel")]
    match records {
        [record] => otel::adopt(&span, record),
        several => otel::link(&span, several),
    }
    span
}
