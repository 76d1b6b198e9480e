//! Builds a reader from `--from`, `--until` and `-p`.

use tidelog_client::admin::OffsetAt;
use tidelog_client::{Client, Position, Until as ReadUntil};
use tidelog_terminal::connection::offsets::last_records;
use tidelog_terminal::connection::{offsets, select_partitions};
use tidelog_terminal::moment::now;
use tidelog_terminal::record::bounded::BoundedReader;
use tidelog_terminal::{Failure, Globals, Zone};
use tidelog_text::positions::{From, Moment, Until};
use tidelog_types::{Offset, TopicPartition};

use super::args::ConsumeArgs;

/// Builds a reader for the partitions and range that `args` selects.
pub(super) async fn reader(
    client: &Client,
    args: &ConsumeArgs,
    globals: &Globals,
) -> Result<BoundedReader, Failure> {
    let zone = globals.zone();
    let partitions = partitions(client, args).await?;
    let starts = starts(client, &args.from, &partitions, zone).await?;
    let mut builder = client.reader();
    if let Some(within) = globals.timeout {
        builder = builder.unavailable_timeout(within);
    }
    if args.partitions.is_empty() && args.until.is_none() {
        // Subscribe to each whole topic, so that partitions added later are read from their
        // beginning. The next loop overrides that start position for the existing partitions.
        for topic in &args.topics {
            builder = builder.topic(topic, Position::Earliest);
        }
    }
    for (name, start) in partitions.iter().zip(starts) {
        builder = builder.partition(&name.topic, name.partition, start);
    }
    let (builder, ends) = match &args.until {
        None => (builder, None),
        Some(Until::End) => (builder.until(ReadUntil::End), None),
        Some(Until::Offset(offset)) => (builder.until(ReadUntil::Offset(*offset)), None),
        Some(Until::Time(moment)) => {
            let ends = ends(client, moment, &partitions, zone).await?;
            // Make the reader also stop at the end of the log. Otherwise it would wait forever on a
            // partition that has no record newer than the `--until` time.
            (builder.until(ReadUntil::End), Some(ends))
        }
    };
    Ok(BoundedReader::new(builder.build().await?, ends))
}

/// Returns the partitions selected with `-p`, or all partitions of the topics.
pub(super) async fn partitions(
    client: &Client,
    args: &ConsumeArgs,
) -> Result<Vec<TopicPartition>, Failure> {
    let mut all = Vec::new();
    for topic in &args.topics {
        all.extend(select_partitions(client, topic, &args.partitions).await?);
    }
    Ok(all)
}

/// Returns the start position of each partition, in the order of `partitions`.
async fn starts(
    client: &Client,
    from: &From,
    partitions: &[TopicPartition],
    zone: Zone,
) -> Result<Vec<Position>, Failure> {
    let same = match from {
        From::Start => Position::Earliest,
        From::End => Position::Latest,
        From::Offset(offset) => Position::Offset(*offset),
        From::Time(moment) => Position::Timestamp(zone.resolve(moment)?),
        From::Last(count) => {
            let ranges = last_records(client, partitions, *count).await?;
            return Ok(ranges.iter().map(|range| Position::Offset(range.start)).collect());
        }
    };
    Ok(vec![same; partitions.len()])
}

/// Resolves an `--until` time to end offsets: for each partition, the offset of the first record at
/// or after `moment`. Fails if `moment` is in the future.
pub(super) async fn ends(
    client: &Client,
    moment: &Moment,
    partitions: &[TopicPartition],
    zone: Zone,
) -> Result<Vec<(TopicPartition, Offset)>, Failure> {
    let time = zone.resolve(moment)?;
    if time > now() {
        let problem = format!("--until {} is in the future", zone.show(time));
        return Err(Failure::usage(problem)
            .next_step("omit --until to follow new records, and stop with Ctrl-C"));
    }
    let ends = offsets::list(client, partitions, OffsetAt::Timestamp(time)).await?;
    Ok(partitions.iter().cloned().zip(ends).collect())
}
