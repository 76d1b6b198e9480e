//! `tidelog mirror verify`: compares the mirror's state, and then the records that were copied by that time.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use serde::Serialize;
use tidelog_client::Client;
use tidelog_client::mirrors::{Mirror, MirrorPartition, StateComparison};
use tidelog_terminal::progress::Step;
use tidelog_terminal::{
    Column, Failure, Globals, Page, Waiting, or_dash, plural, warn, with_sources,
};
use tidelog_types::{ErrorCode, Offset, TopicPartition, Tree};

use super::args::VerifyArgs;
use super::status::copied;

const CONCURRENCY: usize = 4;
/// How many offsets of each partition `--quick` compares.
const QUICK_OFFSETS: u64 = 1_000;
/// How long a failing source is retried, so that a leader change does not end a long comparison.
const RETRY_FOR: Duration = Duration::from_secs(20);
const COLUMNS: &[Column] = &[
    Column::text("PARTITION"),
    Column::number("EQUAL"),
    Column::number("ONE-SIDED"),
    Column::number("NOT-COMPARED").not_in_plain(),
    Column::text("DIFFERENCE"),
];

#[derive(Debug, Default, Serialize)]
struct Verified {
    topic: String,
    partition: u32,
    equal: u64,
    one_sided: u64,
    uncompared: u64,
    lag_records: u64,
    difference: Option<String>,
}

pub(super) async fn run(
    globals: &Globals,
    client: &Client,
    args: &VerifyArgs,
) -> Result<(), Failure> {
    let mirror = client.mirror(&args.name);
    let state =
        retry("the mirror's state", async || mirror.verify_state(&args.topics).await).await?;
    let partitions = partitions(&state);
    let total = partitions
        .iter()
        .filter_map(|(_, status)| compared(status, args.quick))
        .map(|range| range.end.0.saturating_sub(range.start.0))
        .sum();
    let progress = RefCell::new((Step::new("offsets", total), 0));
    let advance = |offsets: u64| {
        let (step, done) = &mut *progress.borrow_mut();
        *done += offsets;
        step.reach(*done);
    };
    let comparisons = partitions
        .iter()
        .map(|(partition, status)| compare(&mirror, partition, status, args.quick, advance));
    let results: Vec<_> = stream::iter(comparisons).buffered(CONCURRENCY).try_collect().await?;
    let (step, done) = progress.into_inner();
    step.end(done);
    let row = |result: &Verified| {
        vec![
            format!("{}/{}", result.topic, result.partition),
            result.equal.to_string(),
            result.one_sided.to_string(),
            result.uncompared.to_string(),
            or_dash(result.difference.as_ref()),
        ]
    };
    let mut page = Page::new().table(COLUMNS, results.iter().map(row));
    for omission in &state.left_out {
        let consent = omission
            .consent
            .as_ref()
            .map(|item| format!(" (needs consent: {item})"))
            .unwrap_or_default();
        let label = if omission.is_difference { "differs" } else { "left out" };
        warn(globals.color(), &format!("{label}: {}{consent}", omission.description));
    }
    let different = differences(&state, &results);
    if different.is_none() {
        page = page.sentence(coverage(&state)).verdict(true, verdict(&results, args.quick));
    }
    globals.output().items("mirror.verify", &results, |_| page)?;
    different.map_or(Ok(()), |what| Err(Failure::new(format!("the clusters differ in {what}"))))
}

fn coverage(state: &StateComparison) -> String {
    if state.compared.is_empty() {
        return "only records were compared, because the mirror is finished or its brokers are older".to_owned();
    }
    format!("compared: {}", state.compared.join(", "))
}

fn verdict(results: &[Verified], is_quick: bool) -> String {
    let sum = |count: fn(&Verified) -> u64| results.iter().map(count).sum::<u64>();
    let equal = plural(sum(|result| result.equal), "record");
    let others = [
        (sum(|result| result.one_sided), "in one cluster only, after compaction or a failover"),
        (sum(|result| result.uncompared), "not compared, after retention or a trim"),
        (sum(|result| result.lag_records), "not copied"),
    ];
    let others = String::from_iter(
        others
            .iter()
            .filter(|(count, _)| *count > 0)
            .map(|(count, what)| format!("; {count} {what}")),
    );
    if is_quick {
        format!("the last {equal} compared and equal{others}")
    } else if others.is_empty() {
        format!("both clusters have the same {equal}")
    } else {
        format!("{equal} compared and equal{others}")
    }
}

fn partitions(state: &StateComparison) -> Vec<(TopicPartition, &MirrorPartition)> {
    let of_topics = state.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|status| {
            (TopicPartition { topic: topic.name.clone(), partition: status.partition }, status)
        })
    });
    of_topics.collect()
}

/// Names what differs, or returns `None`.
fn differences(state: &StateComparison, results: &[Verified]) -> Option<String> {
    let omissions = state.left_out.iter().filter(|omission| omission.is_difference);
    let kinds = BTreeSet::from_items(omissions.map(|omission| match omission.kind.as_str() {
        // This kind includes whole topics.
        "partitions" => "topics",
        kind => kind,
    }));
    let mut different = Vec::from_iter(kinds.into_iter().map(str::to_owned));
    let mut unequal = results.iter().filter(|result| result.difference.is_some());
    if let Some(Verified { topic, partition, .. }) = unequal.next() {
        different.push(match unequal.count() as u64 {
            0 => format!("the records of {topic}/{partition}"),
            others => {
                format!(
                    "the records of {topic}/{partition} and {}",
                    plural(others, "other partition")
                )
            }
        });
    }
    (!different.is_empty()).then(|| different.join(", "))
}

/// The offsets of a partition to compare, unless it has no leader.
fn compared(status: &MirrorPartition, is_quick: bool) -> Option<Range<Offset>> {
    let Range { start, end } = copied(status)?;
    Some(if is_quick { start.max(Offset(end.0.saturating_sub(QUICK_OFFSETS))) } else { start }..end)
}

async fn compare(
    mirror: &Mirror,
    partition: &TopicPartition,
    status: &MirrorPartition,
    is_quick: bool,
    advance: impl Fn(u64),
) -> Result<Verified, Failure> {
    let mut result = Verified {
        topic: partition.topic.to_string(),
        partition: partition.partition.0,
        lag_records: status.lag_records,
        ..Verified::default()
    };
    let mut range = compared(status, is_quick)
        .ok_or_else(|| Failure::new(format!("{partition} has no leader")))?;
    // The state names such a topic, and says whether the source has a new one.
    if status.is_deleted {
        advance(range.end.0.saturating_sub(range.start.0));
        return Ok(result);
    }
    let mut page = retry(partition, async || mirror.verify(partition, range.clone()).await).await?;
    loop {
        advance(page.next.min(range.end).0.saturating_sub(range.start.0));
        range.start = page.next;
        result.equal += page.equal;
        result.one_sided += page.one_sided;
        result.uncompared += page.uncompared;
        if range.is_empty() || page.difference.is_some() {
            break;
        }
        page = retry(partition, async || mirror.verify_next(partition, &page, range.end).await)
            .await?;
    }
    if page.difference.is_none()
        && status.handover.as_ref().is_some_and(|handover| handover.is_empty())
    {
        page = retry(partition, async || mirror.verify_promoted(partition).await).await?;
    }
    let stop = status
        .problem
        .as_ref()
        .filter(|_| status.is_stopped)
        .map(|problem| format!("stopped: {problem}"));
    Ok(Verified { difference: page.difference.or(stop), ..result })
}

async fn retry<T>(
    what: impl std::fmt::Display,
    call: impl AsyncFn() -> Result<T, tidelog_client::Error>,
) -> Result<T, Failure> {
    let mut waiting = Waiting::new(RETRY_FOR);
    loop {
        match call().await {
            Err(error) if error.code() == Some(ErrorCode::MirrorSourceFailed) => {
                waiting.pause(format!("{what}: {}", with_sources(&error))).await?
            }
            result => return Ok(result?),
        }
    }
}
