//! The causal tree of an event.

use serde_json::json;
use tidelog_causes::CauseCalls;
use tidelog_proto::v1::{RecordPosition, TraceEventRequest, TracedEvent};
use tidelog_types::event;

use crate::call::{Call, Outcome, Reply};
use crate::command::Command;

/// Deeper events are indented like this level.
const INDENT_MAX: u32 = 12;

pub(crate) async fn show(call: &Call) -> Outcome {
    let (event, minutes) =
        (call.params.text("event").trim(), call.params.number::<u32>("minutes")?);
    if event.is_empty() {
        return Ok(Reply::Page("causes.html", json!({})));
    }
    let position = event.parse::<event::RecordPosition>().ok().map(|it| RecordPosition {
        topic: it.topic.to_string(),
        partition: it.partition.0,
        offset: it.offset.to_wire(),
    });
    let within_ms = u64::from(minutes.unwrap_or(0)) * 60_000;
    let request =
        TraceEventRequest { id: event.to_owned(), position, within_ms, ..Default::default() };
    let trace = call.session.trace_event(request).await?;
    let row = |it: &TracedEvent| {
        let RecordPosition { topic, partition, offset } = it.position.clone().unwrap_or_default();
        json!({
            "topic": topic, "partition": partition, "offset": offset, "depth": it.depth, "indent": it.depth.min(INDENT_MAX),
            "id": it.id, "type": it.event_type, "key": it.key, "time": it.time_ms, "latency": it.latency_ms,
            "requested": it.requested, "dead_letter": it.dead_letter, "missing_cause": it.missing_cause,
        })
    };
    let within = minutes.map(|minutes| format!("{minutes}m")).unwrap_or_default();
    Ok(Reply::Page(
        "causes.html",
        json!({
            "events": Vec::from_iter(trace.events.iter().map(row)), "gaps": trace.gaps,
            "topics": trace.topics_searched, "records": trace.records_searched, "start": trace.from_time_ms, "end": trace.to_time_ms,
            "command": Command::new("why", event).option("within", &within).to_string(),
        }),
    ))
}
