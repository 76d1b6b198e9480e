//! `tidelog group seek`.

use std::collections::BTreeSet;
use std::process::ExitCode;

use serde::Serialize;
use tidelog_client::admin::{Admin, OffsetAt, OffsetChange, PerItem};
use tidelog_client::{Client, Position};
use tidelog_terminal::connection::{connect, select_partitions};
use tidelog_terminal::names::group_name;
use tidelog_terminal::position::position;
use tidelog_terminal::{Column, Failure, Globals, Outcomes, confirm, or_dash, plural};
use tidelog_text::positions::{Reset, ResetPreview, check_offset};
use tidelog_types::{CollectTree, ErrorCode, GroupName, Offset, TopicPartition};

use super::args::{SeekArgs, Selector};

/// Tells the user that a validation error left all offsets unchanged.
const UNCHANGED: &str = "no offsets were changed";
/// The maximum number of partitions named in the prompt. The table lists all of them.
const NAMED_MAX: usize = 10;

/// The offset reset of one partition.
#[derive(Debug, Serialize)]
struct OffsetReset {
    topic: String,
    partition: u32,
    /// The previously committed offset, if any.
    from: Option<u64>,
    to: u64,
    /// Whether the reset was applied. It is false with `--dry-run`.
    moved: bool,
}

const COLUMNS: &[Column] = &[
    Column::text("TOPIC"),
    Column::number("PARTITION"),
    Column::number("FROM"),
    Column::number("TO"),
];

/// Resets a group's offsets after confirmation. Changes nothing unless every partition passes
/// validation.
pub(super) async fn run(globals: &Globals, args: &SeekArgs) -> Result<ExitCode, Failure> {
    let group = group_name(&args.group)?;
    let position = position(&args.to, globals.zone())?;
    let client = connect(globals).await?;
    let partitions = partitions(&client, &group, &args.topics).await?;
    let admin = client.admin();
    let targets = partitions.iter().map(|partition| (partition.clone(), position));
    let plan = plan(admin.seek_group(group.as_str(), targets, true).await?)?;
    if let Position::Offset(offset) = position {
        check_starts(&admin, &plan, offset).await?;
    }
    if args.dry_run {
        let resets: Vec<_> =
            plan.iter().map(|(at, reset)| OffsetReset::new(at, *reset, false)).collect();
        print(globals, &resets)?;
        return Ok(ExitCode::SUCCESS);
    }
    confirm(globals, &consequence(&group, &plan))?;
    // Reset to the exact offsets that the user confirmed. Looking up `start`, `end` or a time again
    // could give different offsets.
    let targets = plan.into_iter().map(|(at, reset)| (at, Position::Offset(reset.offset)));
    let mut outcomes = Outcomes::default();
    let mut resets = Vec::new();
    for (at, reset) in admin.seek_group(group.as_str(), targets, false).await? {
        let reset = reset.map_err(|error| Failure::from(error).at(|why| format!("{at}: {why}")));
        resets.extend(outcomes.record(reset).map(|reset| OffsetReset::new(&at, reset, true)));
    }
    print(globals, &resets)?;
    outcomes.finish()
}

fn print(globals: &Globals, resets: &[OffsetReset]) -> Result<(), Failure> {
    Ok(globals.output().table("group.seek", resets, COLUMNS, OffsetReset::cells)?)
}

/// Returns the partitions selected with `--topic`, or all that the group is assigned or has offsets
/// for.
async fn partitions(
    client: &Client,
    group: &GroupName,
    selectors: &[Selector],
) -> Result<BTreeSet<TopicPartition>, Failure> {
    if selectors.is_empty() {
        let known = client.admin().describe_group(group.as_str()).await?.partitions;
        let all: BTreeSet<_> =
            known.into_iter().map(|partition| partition.partition).collect_tree();
        if all.is_empty() {
            let nothing = format!("group {group} has no committed offsets or assigned partitions");
            return Err(Failure::new(nothing).next_step("name topics with --topic"));
        }
        return Ok(all);
    }
    let mut named = BTreeSet::new();
    for Selector { topic, partition } in selectors {
        let number = partition.map(|partition| partition.0);
        named.extend(select_partitions(client, topic, number.as_slice()).await?);
    }
    Ok(named)
}

/// Returns the planned resets, or an error if any partition cannot be reset.
fn plan(
    reset: PerItem<TopicPartition, OffsetChange>,
) -> Result<Vec<(TopicPartition, OffsetChange)>, Failure> {
    let (mut plan, mut errors) = (Vec::new(), Vec::new());
    for (at, reset) in reset {
        match reset {
            Ok(reset) => plan.push((at, reset)),
            Err(error) => errors.push(error),
        }
    }
    let failed = errors.len() as u64;
    let Some(error) = errors.into_iter().next() else { return Ok(plan) };
    let out_of_range = error.code() == Some(ErrorCode::OffsetOutOfRange);
    let failure = Failure::from(error).at(|message| match failed {
        1 => message.to_owned(),
        failed => format!("{message}, and {}", plural(failed - 1, "more partition")),
    });
    Err(failure.next_step(match out_of_range {
        true => format!("{UNCHANGED}: use --to end, or name other partitions with --topic"),
        false => format!("{UNCHANGED}: check `tidelog cluster health`, then try again"),
    }))
}

/// Rejects an offset below a partition's log start, since members could not read from it.
async fn check_starts(
    admin: &Admin,
    plan: &[(TopicPartition, OffsetChange)],
    offset: Offset,
) -> Result<(), Failure> {
    let items = plan.iter().map(|(at, _)| (at.clone(), OffsetAt::Earliest));
    for (at, listed) in admin.list_offsets(items).await {
        // The dry run has checked the end of the log.
        check_offset(offset, listed?.offset..=Offset(u64::MAX), &at).map_err(|problem| {
            Failure::new(format!("{problem} ({})", ErrorCode::OffsetOutOfRange))
                .next_step(format!("{UNCHANGED}: use --to start"))
        })?;
    }
    Ok(())
}

fn consequence(group: &GroupName, plan: &[(TopicPartition, OffsetChange)]) -> String {
    let mut preview = ResetPreview::default();
    for (at, reset) in plan {
        preview.add(at.topic.as_str(), at.partition.0, reset.before, reset.offset);
    }
    let named = Vec::from_iter(preview.resets().iter().take(NAMED_MAX).map(Reset::to_string));
    let more = match plan.len().saturating_sub(NAMED_MAX) {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    let does = match plan.iter().all(|(_, reset)| reset.before.is_none()) {
        true => format!("this sets the initial offsets of group {group}"),
        false => format!("this resets the offsets of group {group}"),
    };
    let effects = [("skips", preview.skipped()), ("repeats", preview.repeated())];
    let effects = effects.into_iter().filter(|(_, count)| *count > 0);
    let effects: String =
        effects.map(|(verb, count)| format!("; it {verb} {}", plural(count, "record"))).collect();
    format!("{does}: {}{more}{effects}", named.join(", "))
}

impl OffsetReset {
    fn new(at: &TopicPartition, reset: OffsetChange, moved: bool) -> Self {
        Self {
            topic: at.topic.to_string(),
            partition: at.partition.0,
            from: reset.before.map(|offset| offset.0),
            to: reset.offset.0,
            moved,
        }
    }

    fn cells(&self) -> Vec<String> {
        vec![
            self.topic.clone(),
            self.partition.to_string(),
            or_dash(self.from),
            self.to.to_string(),
        ]
    }
}

#[cfg(test)]
mod tests {
    use tidelog_terminal::Zone;

    use super::*;

    #[test]
    fn positions_are_parsed_and_negative_offsets_rejected() {
        let read = |text: &str| position(&text.parse().unwrap(), Zone::Utc);
        assert_eq!(read("start").unwrap(), Position::Earliest);
        assert_eq!(read("end").unwrap(), Position::Latest);
        assert_eq!(read("7").unwrap(), Position::Offset(Offset(7)));
        let time = Position::Timestamp(tidelog_types::Timestamp(1_700_000_000_123));
        assert_eq!(read("@1700000000123").unwrap(), time);
        let negative = read("-5").unwrap_err();
        assert_eq!(negative.exit_code(), ExitCode::from(2));
        let text = negative.to_string();
        assert!(text.contains("offset -5") && text.contains("OFFSET_OUT_OF_RANGE"), "{text}");
    }
}
