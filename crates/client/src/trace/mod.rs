//! Propagates distributed traces through topics, from the producer of a record to its handler.
//!
//! A record carries the sender's span in the [`TRACEPARENT`] header, and vendor data in
//! [`TRACESTATE`], as defined by W3C Trace Context (<https://www.w3.org/TR/trace-context/>).
//! Clients in any language can thus continue the trace. With the `otel` feature, producers add the
//! headers automatically, and runners call handlers in a child span of the sender's.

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

/// The value of OpenTelemetry's `messaging.system` attribute.
const SYSTEM: &str = "tidelog";

impl Record {
    /// Sets the record's `traceparent` header, replacing any earlier one.
    #[must_use]
    pub fn trace(self, context: TraceContext) -> Self {
        self.without(TRACEPARENT).header(TRACEPARENT, context.to_string())
    }

    /// Sets the W3C `tracestate` that accompanies [`Record::trace`], replacing any earlier one. An
    /// empty state removes the header.
    #[must_use]
    pub fn trace_state(self, state: impl Into<String>) -> Self {
        let (record, state) = (self.without(TRACESTATE), state.into());
        if state.is_empty() { record } else { record.header(TRACESTATE, state) }
    }

    /// Adds the current span's trace context, unless the record already has one.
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
    /// Returns the record's trace context, or `None` if the `traceparent` header is missing or
    /// invalid.
    #[must_use]
    pub fn trace(&self) -> Option<TraceContext> {
        let header = self.headers.iter().find(|header| header.name.as_str() == TRACEPARENT)?;
        std::str::from_utf8(header.value.as_ref()?).ok()?.parse().ok()
    }

    /// Returns the record's W3C `tracestate`, with repeated headers joined by commas. Returns
    /// `None` if the record has no `tracestate` or no valid `traceparent`.
    #[must_use]
    pub fn trace_state(&self) -> Option<String> {
        self.trace()?;
        let headers = self.headers.iter().filter(|header| header.name.as_str() == TRACESTATE);
        let values = headers.filter_map(|header| std::str::from_utf8(header.value.as_ref()?).ok());
        let values: Vec<&str> = values.filter(|value| !value.is_empty()).collect();
        (!values.is_empty()).then(|| values.join(","))
    }
}

/// Creates the span that covers sending a record until it is acknowledged. Without the `otel` Cargo
/// feature, the span is disabled.
pub(crate) fn send(record: &Record) -> Span {
    #[cfg(feature = "otel")]
    if let Some(topic) = record.get_topic() {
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

/// Creates the tracing span for one handler call. Its fields give the position of the first record.
///
/// With the `otel` feature, the span for a single record is a child of the span in which the record
/// was produced. The span for a batch instead links to the span of each record's producer.
pub(crate) fn process(group: &str, records: &[ReadRecord]) -> Span {
    let first = records.first().expect("a handler is called for records");
    // The short field names match Tidelog's logs. The dotted ones follow OpenTelemetry's
    // conventions.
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
