//! `TraceEvent`: finds the causes and effects of an event across topics, without an index.
//!
//! The trace follows the positions in `tidelog-cause` headers upwards with direct reads. It then
//! scans a span of time in all topics that the caller may read (`search`), keeps the events that can
//! belong to the same flow (`node`), and links them (`tree`).
//!
//! # Invariants
//!
//! - A trace shows only records that the caller may read, and it writes nothing.

// Proving that a future is `Send` walks through openraft's types, which exceeds the default of 128.
#![recursion_limit = "256"]

mod node;
mod search;
mod service;
mod tree;

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use tidelog_core::{Error, Session, invalid, limits};
use tidelog_proto::v1::{TraceEventRequest, TraceEventResponse};
use tidelog_types::ErrorCode;
use tidelog_types::event::RecordPosition;

use self::node::{Node, position_from_wire};
use self::search::Search;
pub use self::service::CauseCalls;
use self::tree::Graph;

const WITHIN_DEFAULT_MS: u64 = 3_600_000;

/// The most events that are kept while searching.
const CANDIDATES_MAX: usize = 20_000;

/// How often the topics are scanned for effects.
const SCANS_MAX: usize = 3;

/// How often the topics are searched for a cause that is known only by its id.
const SEARCHES_BY_ID_MAX: usize = 3;

pub(crate) async fn trace(
    session: &Session,
    request: TraceEventRequest,
) -> Result<TraceEventResponse, Error> {
    let within = if request.within_ms == 0 { WITHIN_DEFAULT_MS } else { request.within_ms };
    let mut search = Search::open(session, &request).await?;
    let event = match &request.position {
        Some(position) => read(&search, &position_from_wire(position)?).await?,
        None => find(&mut search, &request.id, within).await?,
    };
    let (requested, time) = (event.position.clone(), event.time_ms);
    let mut graph = Graph::default();
    graph.insert(event);
    while let Some(position) = graph.root_of(&requested).cause.clone()
        && graph.len() < limits::TRACE_EVENTS_MAX
        && let Ok(Some(cause)) = search.read(&position).await
        && graph.root_of(&requested).is_caused_by(&cause)
        && graph.insert(cause)
    {}
    let start = graph.root_of(&requested).time_ms.min(time.saturating_sub_unsigned(within));
    search.set_span(start..=time.saturating_add_unsigned(within));
    let mut flows = graph.flow_ids();
    for _ in 0..SCANS_MAX {
        collect(&mut search, &mut graph, &flows).await;
        // The effects of an event without a correlation id use its id instead.
        let known = flows.len();
        flows.extend(graph.uncorrelated_ids(&requested, limits::TRACE_EVENTS_MAX));
        if flows.len() == known || graph.len() >= CANDIDATES_MAX {
            break;
        }
    }
    for _ in 0..SEARCHES_BY_ID_MAX {
        let Some(id) = graph.root_of(&requested).causation_id.clone() else { break };
        if !search.find(&id).await.is_some_and(|cause| graph.insert(cause)) {
            break;
        }
    }
    let mut events = graph.events(&requested, limits::TRACE_EVENTS_MAX + 1);
    if events.len() > limits::TRACE_EVENTS_MAX {
        events.pop();
        search.add_gap(format!("only the first {} events are shown", limits::TRACE_EVENTS_MAX));
    }
    Ok(search.into_response(events))
}

async fn read(search: &Search<'_>, position: &RecordPosition) -> Result<Node, Error> {
    let missing =
        || Error::new(ErrorCode::ResourceNotFound, format!("there is no record at {position}"));
    search.read(position).await?.ok_or_else(missing)
}

async fn find(search: &mut Search<'_>, id: &str, within_ms: u64) -> Result<Node, Error> {
    if id.is_empty() {
        return Err(invalid("the request must have an id or a position"));
    }
    search.set_span(search.now().saturating_sub_unsigned(within_ms)..=i64::MAX);
    search.find(&node::truncated(id)).await.ok_or_else(|| {
        let message = format!(
            "no event has the id {:?} in the last {} s of {}: search further back, or give its position",
            node::truncated(id),
            within_ms / 1_000,
            search.summary()
        );
        Error::new(ErrorCode::ResourceNotFound, message)
    })
}

/// Adds the events that can belong to one of the `flows`. An event without a correlation id could belong
/// to any flow, so it is kept if it has a cause.
async fn collect(search: &mut Search<'_>, graph: &mut Graph, flows: &BTreeSet<String>) {
    let is_full = search.scan(|node| {
        let is_in_flow = |id: &Option<String>| id.as_ref().is_some_and(|id| flows.contains(id));
        let has_cause = node.cause.is_some() || node.causation_id.is_some();
        if is_in_flow(&node.correlation_id)
            || is_in_flow(&node.id)
            || is_in_flow(&node.causation_id)
            || (has_cause && node.correlation_id.is_none())
        {
            graph.insert(node);
        }
        if graph.len() < CANDIDATES_MAX {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    });
    if is_full.await.is_some() {
        search.add_gap(format!(
            "the search stopped at {CANDIDATES_MAX} candidates: narrow it by time or topic"
        ));
    }
}
