//! `tidelog topic trim`.

use std::process::ExitCode;

use serde::Serialize;
use tidelog_client::Client;
use tidelog_client::admin::OffsetAt;
use tidelog_terminal::connection::{connect, offsets, select_partitions};
use tidelog_terminal::{Column, Failure, Globals, Outcomes, confirm, plural, warn};
use tidelog_text::positions::To;
use tidelog_types::{ErrorCode, Gaps, Offset, TopicPartition};

use super::args::TrimArgs;

/// The planned trim of one partition.
struct Plan {
    partition: TopicPartition,
    log_start: Offset,
    end: Offset,
    before: Offset,
    gaps: Gaps,
}

impl Plan {
    /// Builds the error for a trim past the partition's end offset.
    fn past_end_error(&self) -> Failure {
        let (Self { partition, end, before, .. }, code) = (self, ErrorCode::OffsetOutOfRange);
        let why = format!("the partition ends at offset {end}");
        let failure =
            Failure::new(format!("cannot trim {partition} to offset {before}: {why} ({code})"));
        failure.code(Some(code)).next_step(TRIM_ALL_HINT)
    }
}

/// A partition that was trimmed.
#[derive(Debug, Serialize)]
struct Trimmed {
    topic: String,
    partition: u32,
    log_start: u64,
    deleted: u64,
}

const TRIM_ALL_HINT: &str = "pass --before end to delete all of its records";

const COLUMNS: &[Column] =
    &[Column::text("PARTITION"), Column::number("LOG START"), Column::number("DELETED")];

/// Deletes the oldest records, after showing how many and asking for confirmation.
pub async fn run(globals: &Globals, args: &TrimArgs) -> Result<ExitCode, Failure> {
    let client = connect(globals).await?;
    let mut numbers = args.partitions.clone();
    numbers.sort_unstable();
    numbers.dedup();
    let partitions = select_partitions(&client, &args.topic, &numbers).await?;
    let plans = plan(&client, globals, partitions, &args.before).await?;
    // Validate every partition before trimming any, because a trim cannot be undone.
    if let Some(short) = plans.iter().find(|plan| plan.before > plan.end) {
        return Err(short.past_end_error());
    }
    let plans: Vec<_> = plans.into_iter().filter(|plan| plan.before > plan.log_start).collect();
    if plans.is_empty() {
        warn(globals.color(), "nothing to trim: no record is before that position");
    } else {
        confirm(globals, &consequence(args, &plans))?;
    }
    let starts: Vec<_> = plans.iter().map(|plan| (plan.log_start, plan.gaps)).collect();
    let items = plans.into_iter().map(|plan| (plan.partition, Some(plan.before)));
    let results = match args.force {
        true => client.admin().force_trim_partitions(items).await,
        false => client.admin().trim_partitions(items).await,
    };
    let mut outcomes = Outcomes::default();
    let mut trimmed = Vec::new();
    for ((partition, result), (before, gaps)) in results.into_iter().zip(starts) {
        let result = result.map_err(|error| {
            let failure = Failure::from(error).at(|why| format!("{partition}: {why}"));
            failure.next_step_for(ErrorCode::OffsetOutOfRange, TRIM_ALL_HINT)
        });
        trimmed.extend(outcomes.record(result).map(|log_start| Trimmed {
            topic: partition.topic.to_string(),
            partition: partition.partition.0,
            log_start: log_start.0,
            deleted: gaps.records_in(before..log_start),
        }));
    }
    let row = |done: &Trimmed| {
        let name = format!("{}/{}", done.topic, done.partition);
        vec![name, done.log_start.to_string(), done.deleted.to_string()]
    };
    globals.output().table("topic.trim", &trimmed, COLUMNS, row)?;
    outcomes.finish()
}

/// Resolves `before` to a new log start offset for each partition.
async fn plan(
    client: &Client,
    globals: &Globals,
    partitions: Vec<TopicPartition>,
    before: &To,
) -> Result<Vec<Plan>, Failure> {
    let starts = offsets::list(client, &partitions, OffsetAt::Earliest).await?;
    let ends = offsets::look_up(client, &partitions, OffsetAt::Latest).await?;
    let before = match before {
        To::Start => starts.clone(),
        To::End => ends.iter().map(|end| end.offset).collect(),
        To::Offset(number) => {
            let offset = Offset::from_wire(*number);
            let negative = || Failure::usage(format!("offset {number} is negative"));
            vec![offset.ok_or_else(negative)?; partitions.len()]
        }
        To::Time(moment) => {
            let time = globals.zone().resolve(moment)?;
            offsets::list(client, &partitions, OffsetAt::Timestamp(time)).await?
        }
    };
    let plans = partitions.into_iter().zip(starts.into_iter().zip(ends)).zip(before);
    Ok(plans
        .map(|((partition, (log_start, end)), before)| Plan {
            partition,
            log_start,
            end: end.offset,
            before,
            gaps: end.gaps,
        })
        .collect())
}

fn consequence(args: &TrimArgs, plans: &[Plan]) -> String {
    let records: u64 = plans
        .iter()
        .map(|plan| plan.gaps.records_in(plan.log_start..plan.before.min(plan.end)))
        .sum();
    let partitions = plural(plans.len() as u64, "partition");
    let records = plural(records, "record");
    format!("this permanently deletes up to {records} from {partitions} of {}", args.topic)
}
