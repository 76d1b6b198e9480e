//! Converts between [`TraceContext`] and OpenTelemetry span contexts.

use opentelemetry::Context;
use opentelemetry::trace::{SpanContext, SpanId, TraceContextExt, TraceFlags, TraceId, TraceState};
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt;

use super::TraceContext;
use crate::ReadRecord;

/// Returns the context and `tracestate` of the current span, if it is an OpenTelemetry span.
pub(super) fn current() -> Option<(TraceContext, String)> {
    let context = Span::current().context();
    let span = context.span().span_context().clone();
    let trace_id = u128::from_be_bytes(span.trace_id().to_bytes());
    let span_id = u64::from_be_bytes(span.span_id().to_bytes());
    Some((TraceContext::new(trace_id, span_id, span.is_sampled())?, span.trace_state().header()))
}

/// Makes `span` a child of the span in which the record was produced.
pub(super) fn adopt(span: &Span, record: &ReadRecord) {
    let Some(sender) = sender(record) else { return };
    let parent = Context::new().with_remote_span_context(sender);
    // Setting the parent fails if the subscriber has no OpenTelemetry layer, or if the span has
    // already started. The span then does not join the producer's trace.
    let _ = span.set_parent(parent);
}

/// Links `span` to the spans in which the records were produced.
pub(super) fn link(span: &Span, records: &[ReadRecord]) {
    for sender in records.iter().filter_map(sender) {
        span.add_link(sender);
    }
}

/// Returns the context of the span in which `record` was produced. A malformed `tracestate` header
/// is ignored and the `traceparent` header is still used, as the W3C standard requires.
fn sender(record: &ReadRecord) -> Option<SpanContext> {
    let context = record.trace()?;
    let state = record.trace_state().and_then(|state| state.parse::<TraceState>().ok());
    let flags = if context.is_sampled() { TraceFlags::SAMPLED } else { TraceFlags::default() };
    let trace_id = TraceId::from_bytes(context.trace_id().to_be_bytes());
    let span_id = SpanId::from_bytes(context.span_id().to_be_bytes());
    Some(SpanContext::new(trace_id, span_id, flags, true, state.unwrap_or_default()))
}
