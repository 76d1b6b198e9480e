//! `tidelog mirror verify`: compares what was copied when the command began.

use std::cell::RefCell;
use std::ops::Range;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use serde::Serialize;
use tidelog_client::Client;
use tidelog_client::mirrors::Mirror;
use tidelog_types::{ErrorCode, Offset, TopicPartition};

use super::args::VerifyArgs;
use super::status::copied;
use crate::terminal::progress::Step;
use crate::terminal::{Column, Failure, Globals, Page, Waiting, chain, or_dash, plural};

const CONCURRENCY: usize = 4;
/// How long a failing source is retried, so that a leader change does not end a long comparison.
const RETRY_FOR: Duration = Duration::from_secs(20);
const COLUMNS: &[Column] = &[
    Column::text("PARTITION"),
    Column::number("EQUAL"),
    Column::number("ONE-SIDED"),
    Column::text("DIFFERENCE"),
];

#[derive(Debug, Default, Serialize)]
struct Verified {
    topic: String,
    partition: u32,
    equal: u64,
    one_sided: u64,
    difference: Option<String>,
}

pub(super) async fn run(
    globals: &Globals,
    client: &Client,
    args: &VerifyArgs,
) -> Result<(), Failure> {
    let mirror = client.mirror(&args.name);
    let ranges = ranges(&mirror, args).await?;
    let total = ranges.iter().map(|(_, range)| range.end.0.saturating_sub(range.start.0)).sum();
    let progress = RefCell::new((Step::new("offsets", total), 0));
    let advance = |offsets: u64| {
        let (step, done) = &mut *progress.borrow_mut();
        *done += offsets;
        step.reach(*done);
    };
    let comparisons =
        ranges.into_iter().map(|(partition, range)| compare(&mirror, partition, range, advance));
    let results: Vec<_> = stream::iter(comparisons).buffered(CONCURRENCY).try_collect().await?;
    let (step, done) = progress.into_inner();
    step.end(done);
    let row = |result: &Verified| {
        vec![
            format!("{}/{}", result.topic, result.partition),
            result.equal.to_string(),
            result.one_sided.to_string(),
            or_dash(result.difference.as_ref()),
        ]
    };
    let page = Page::new().table(COLUMNS, results.iter().map(row));
    let different = results.iter().filter(|result| result.difference.is_some()).count() as u64;
    let equal = plural(results.iter().map(|result| result.equal).sum(), "record");
    let page = if different == 0 {
        page.verdict(true, format!("both clusters have the same {equal}"))
    } else {
        page
    };
    globals.output().items("mirror.verify", &results, |_| page)?;
    if different == 0 {
        Ok(())
    } else {
        Err(Failure::new(format!("the clusters differ in {}", plural(different, "partition"))))
    }
}

async fn ranges(
    mirror: &Mirror,
    args: &VerifyArgs,
) -> Result<Vec<(TopicPartition, Range<Offset>)>, Failure> {
    let mut topics = mirror.status().await?.topics;
    if let Some(name) =
        args.topics.iter().find(|name| topics.iter().all(|topic| topic.name != **name))
    {
        return Err(Failure::new(format!("topic {name} does not belong to mirror {}", args.name)));
    }
    topics.retain(|topic| args.topics.is_empty() || args.topics.contains(&topic.name));
    let mut ranges = Vec::new();
    for topic in topics {
        for partition in &topic.partitions {
            let name = TopicPartition { topic: topic.name.clone(), partition: partition.partition };
            let range =
                copied(partition).ok_or_else(|| Failure::new(format!("{name} has no leader")))?;
            ranges.push((name, range));
        }
    }
    Ok(ranges)
}

async fn compare(
    mirror: &Mirror,
    partition: TopicPartition,
    mut range: Range<Offset>,
    advance: impl Fn(u64),
) -> Result<Verified, Failure> {
    let mut result = Verified {
        topic: partition.topic.to_string(),
        partition: partition.partition.0,
        ..Verified::default()
    };
    let mut waiting = Waiting::new(RETRY_FOR);
    while !range.is_empty() && result.difference.is_none() {
        let page = match mirror.verify(&partition, range.clone()).await {
            Err(error) if error.code() == Some(ErrorCode::MirrorSourceFailed) => {
                waiting.pause(format!("{partition}: {}", chain(&error))).await?;
                continue;
            }
            page => page?,
        };
        waiting = Waiting::new(RETRY_FOR);
        advance(page.next.min(range.end).0.saturating_sub(range.start.0));
        range.start = page.next;
        result.equal += page.equal;
        result.one_sided += page.one_sided;
        result.difference = page.difference;
    }
    Ok(result)
}
