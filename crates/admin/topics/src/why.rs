//! `tidelog why`: prints the causes and effects of an event.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};
use tidelog_client::events::{Trace, TraceQuery, TracedEvent};
use tidelog_terminal::connection::connect;
use tidelog_terminal::{Column, Failure, Globals, Page, Zone, or_dash, parse_duration, plural};
use tidelog_types::TopicName;

/// Deeper events are indented like this level.
const INDENT_MAX: usize = 20;

const COLUMNS: &[Column] = &[
    Column::text("EVENT"),
    Column::number("AFTER"),
    Column::text("RECORD"),
    Column::text("KEY"),
    Column::text("TIME").only_wide(),
    Column::text("ID").only_wide(),
    Column::text("NOTE"),
];

/// Arguments of `tidelog why`.
#[derive(Args, Debug)]
#[command(
    after_help = "The search needs no index: it reads the topics for the given span of time, until --timeout. \
    AFTER is the time since an event's cause, by the producers' clocks."
)]
pub struct WhyArgs {
    /// The event's id, or its record as TOPIC/PARTITION@OFFSET
    event: String,
    /// How far back to search for an id, and how far around the event for related events
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = parse_duration)]
    within: Duration,
    /// Search only these topics; repeatable or comma-separated [default: all that you may read]
    #[arg(short, long = "topic", value_name = "TOPIC", value_delimiter = ',')]
    topics: Vec<TopicName>,
}

/// Runs `tidelog why`.
pub async fn run(globals: &Globals, args: &WhyArgs) -> Result<ExitCode, Failure> {
    let query = args
        .event
        .parse()
        .map_or_else(|_| TraceQuery::id(&args.event), |at| TraceQuery::position(&at));
    let query = args.topics.iter().fold(query.within(args.within), TraceQuery::topic);
    let trace = connect(globals).await?.trace(query).await?;
    let item = json!({
        "events": Vec::from_iter(trace.events.iter().map(event_json)), "gaps": trace.gaps,
        "topics_searched": trace.topics_searched, "records_searched": trace.records_searched,
        "from_time_ms": trace.span.start().0, "to_time_ms": trace.span.end().0,
    });
    globals.output().item("why", &item, |zone| page(&trace, zone))?;
    Ok(ExitCode::SUCCESS)
}

fn event_json(event: &TracedEvent) -> Value {
    json!({
        "topic": event.position.topic.as_str(), "partition": event.position.partition.0, "offset": event.position.offset.0,
        "depth": event.depth, "id": event.id, "type": event.event_type, "key": event.key,
        "time_ms": event.time.0, "latency_ms": event.latency_ms, "requested": event.is_requested,
        "dead_letter": event.dead_letter, "missing_cause": event.missing_cause,
    })
}

fn page(trace: &Trace, zone: Zone) -> Page {
    let page = Page::new()
        .table(COLUMNS, (0..trace.events.len()).map(|index| row(&trace.events, index, zone)));
    let searched = format!(
        "searched {} in {}, from {} to {}",
        plural(trace.records_searched, "record"),
        plural(trace.topics_searched, "topic"),
        zone.show(*trace.span.start()),
        zone.show(*trace.span.end())
    );
    trace.gaps.iter().fold(page.sentence(searched), |page, gap| {
        page.verdict(false, format!("the tree may be incomplete: {gap}"))
    })
}

fn row(events: &[TracedEvent], index: usize, zone: Zone) -> Vec<String> {
    let event = &events[index];
    let name = [&event.event_type, &event.id]
        .into_iter()
        .find(|it| !it.is_empty())
        .map_or("record", |it| it);
    let notes = [
        event.is_requested.then(|| "this event".to_owned()),
        event.dead_letter.as_ref().map(|why| format!("dead letter: {why}")),
        event.missing_cause.as_ref().map(|cause| format!("its cause {cause} was not found")),
    ];
    vec![
        branches(&Vec::from_iter(events[index..].iter().map(|it| it.depth))) + name,
        or_dash(event.latency_ms.map(|ms| format!("{ms} ms"))),
        event.position.to_string(),
        event.key.clone(),
        zone.show(event.time),
        event.id.clone(),
        Vec::from_iter(notes.into_iter().flatten()).join("; "),
    ]
}

/// Draws the lines before an event, given its depth and the depths of all later events.
fn branches(depths: &[u32]) -> String {
    let has_sibling = |level| depths[1..].iter().find(|depth| **depth <= level) == Some(&level);
    let branch = |level| match (level == depths[0], has_sibling(level)) {
        (true, true) => "├ ",
        (true, false) => "└ ",
        (false, true) => "│ ",
        (false, false) => "· ",
    };
    (1..=depths[0]).skip((depths[0] as usize).saturating_sub(INDENT_MAX)).map(branch).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_continues_down_to_the_last_sibling() {
        let depths = [0, 1, 2, 1, 2, 0, 1];
        let drawn = Vec::from_iter((0..depths.len()).map(|index| branches(&depths[index..])));
        assert_eq!(drawn, ["", "├ ", "│ └ ", "└ ", "· └ ", "", "└ "]);
    }
}
