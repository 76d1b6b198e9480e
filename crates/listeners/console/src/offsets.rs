//! Looks up topics and offsets, and reads the positions that users enter.

use std::collections::BTreeMap;
use std::ops::Range;

use jiff::tz::TimeZone;
use tidelog_listener::{Error, Session, invalid, limits};
use tidelog_proto::v1::offset_spec::Spec;
use tidelog_proto::v1::{
    self, Isolation, ListedOffset, OffsetBound, describe_topics_result, list_offsets_result,
};
use tidelog_text::positions::{To, check_offset};
use tidelog_types::{ErrorCode, Offset, Timestamp};

use crate::format;

pub(crate) const START: Spec = Spec::Bound(OffsetBound::Earliest as i32);
pub(crate) const END: Spec = Spec::Bound(OffsetBound::Latest as i32);

/// A range of offsets for each partition of a topic.
pub(crate) type Ranges = BTreeMap<u32, Range<i64>>;

pub(crate) async fn all_topics(session: &Session) -> Result<Vec<v1::TopicListing>, Error> {
    let mut topics = Vec::<v1::TopicListing>::new();
    loop {
        let after = topics.last().map(|topic| topic.name.clone()).unwrap_or_default();
        let page = session
            .list_topics(v1::ListTopicsRequest {
                after,
                max_topics: limits::LIST_TOPICS_MAX as u32,
            })
            .await?;
        topics.extend(page.topics);
        if !page.more {
            return Ok(topics);
        }
    }
}

/// Describes topics, with one result for each name.
pub(crate) async fn describe_all(
    session: &Session,
    names: &[String],
    include_configs: bool,
) -> Result<Vec<Result<v1::TopicDescription, Error>>, Error> {
    let mut topics = Vec::new();
    for names in names.chunks(limits::DESCRIBE_TOPICS_MAX) {
        let response = session
            .describe_topics(v1::DescribeTopicsRequest {
                topics: names.to_vec(),
                include_configs,
                catch_up: false,
            })
            .await?;
        topics.extend(response.results.into_iter().map(|it| match it.result {
            Some(describe_topics_result::Result::Topic(topic)) => Ok(topic),
            Some(describe_topics_result::Result::Error(error)) => Err(error),
            None => Err(no_result()),
        }));
    }
    Ok(topics)
}

pub(crate) async fn describe(
    session: &Session,
    topic: &str,
) -> Result<v1::TopicDescription, Error> {
    describe_all(session, &[topic.to_owned()], true).await?.pop().ok_or_else(no_result)?
}

/// The partitions of a topic, or only `wanted`.
pub(crate) fn partitions(
    topic: &v1::TopicDescription,
    wanted: Option<u32>,
) -> Result<Vec<u32>, Error> {
    let count = topic.partitions.len() as u32;
    match wanted {
        Some(partition) if partition >= count => {
            let message = format!(
                "topic {} has no partition {partition}: its last is {}",
                topic.name,
                count - 1
            );
            Err(Error::new(ErrorCode::UnknownTopicOrPartition, message))
        }
        Some(partition) => Ok(vec![partition]),
        None => Ok((0..count).collect()),
    }
}

/// Looks up offsets, with one result for each item.
pub(crate) async fn look_up<'a>(
    session: &Session,
    items: impl IntoIterator<Item = (&'a str, u32, Spec)>,
    isolation: Isolation,
) -> Result<Vec<Result<ListedOffset, Error>>, Error> {
    let item = |(topic, partition, spec): (&str, _, _)| v1::ListOffsetsItem {
        topic: topic.to_owned(),
        partition,
        spec: Some(v1::OffsetSpec { spec: Some(spec) }),
    };
    let (items, mut found) = (Vec::from_iter(items.into_iter().map(item)), Vec::new());
    for items in items.chunks(limits::LIST_OFFSETS_ITEMS_MAX) {
        let request = v1::ListOffsetsRequest {
            items: items.to_vec(),
            isolation: isolation.into(),
            unconfirmed: false,
        };
        found.extend(session.list_offsets_at_leaders(request).await?.results.into_iter().map(
            |it| match it.result {
                Some(list_offsets_result::Result::Found(offset)) => Ok(offset),
                Some(list_offsets_result::Result::Error(error)) => Err(error),
                None => Err(no_result()),
            },
        ));
    }
    Ok(found)
}

/// The offsets from `from` to the end, for each of the partitions. An offset outside a partition's
/// log stands for its nearest end. With `ReadCommitted`, an open transaction is the end.
pub(crate) async fn ranges_from(
    session: &Session,
    partitions: &[(&str, u32)],
    from: Spec,
    isolation: Isolation,
) -> Result<Vec<Result<Range<i64>, Error>>, Error> {
    let first = if matches!(from, Spec::Offset(_)) { START } else { from };
    let mut items = Vec::new();
    for &(topic, partition) in partitions {
        items.extend([(topic, partition, first), (topic, partition, END)]);
    }
    let range = |[start, end]: &[Result<ListedOffset, Error>; 2]| {
        let (start, end) = (start.clone()?.offset, end.clone()?.offset);
        Ok(if let Spec::Offset(offset) = from {
            offset.max(start).min(end)..end
        } else {
            start.min(end)..end
        })
    };
    Ok(look_up(session, items, isolation).await?.as_chunks().0.iter().map(range).collect())
}

/// Like [`ranges_from`] for the committed records of one topic. Fails if any partition does.
pub(crate) async fn ranges(
    session: &Session,
    topic: &str,
    partitions: &[u32],
    from: Spec,
) -> Result<Ranges, Error> {
    let named = Vec::from_iter(partitions.iter().map(|partition| (topic, *partition)));
    let ranges =
        partitions.iter().zip(ranges_from(session, &named, from, Isolation::ReadCommitted).await?);
    ranges.map(|(partition, range)| Ok((*partition, range?))).collect()
}

/// The whole log of each partition, including open transactions.
pub(crate) async fn logs(
    session: &Session,
    topic: &str,
    partitions: Vec<u32>,
) -> Result<Vec<Result<Range<i64>, Error>>, Error> {
    let named = Vec::from_iter(partitions.into_iter().map(|partition| (topic, partition)));
    ranges_from(session, &named, START, Isolation::ReadUncommitted).await
}

/// The most records that the partitions hold, or `None` if one of them is offline.
pub(crate) async fn count_records(
    session: &Session,
    topic: &str,
    partitions: Vec<u32>,
) -> Result<Option<u64>, Error> {
    let bounds = partitions
        .into_iter()
        .flat_map(|partition| [START, END].map(|bound| (topic, partition, bound)));
    let listed = look_up(session, Vec::from_iter(bounds), Isolation::ReadUncommitted).await?;
    let count = |bounds: &[Result<ListedOffset, Error>]| {
        let [Ok(start), Ok(end)] = bounds else { return None };
        Some(
            end.to_gaps()
                .records_in(Offset::from_wire(start.offset)?..Offset::from_wire(end.offset)?),
        )
    };
    Ok(listed.chunks(2).map(count).sum())
}

/// Refuses an offset for a change if [`ranges_from`] had to move it to `found`. It may be a typo.
pub(crate) fn check_exact(
    wanted: Spec,
    found: i64,
    topic: &str,
    partition: u32,
) -> Result<(), Error> {
    let Spec::Offset(offset) = wanted else { return Ok(()) };
    let [offset, found] = [offset, found].map(|wire| Offset(wire.cast_unsigned()));
    check_offset(offset, found..=found, format_args!("{topic}/{partition}")).map_err(invalid)
}

/// Reads a position as the command line does, except that a relative time needs no `@`. A time
/// without a zone is in UTC, as on the console's pages.
pub(crate) fn position(text: &str, now: Timestamp) -> Result<Spec, Error> {
    let text = text.trim();
    // Other times need their `@`, or a typo such as `30s` would mean a time in 1970.
    let is_relative = text == "now" || text.starts_with(['-', '+']);
    let moment = || text.parse().ok().filter(|_| is_relative).map(To::Time);
    let spec = match text.parse().ok().or_else(moment) {
        Some(To::Start) => Some(START),
        Some(To::End) => Some(END),
        Some(To::Offset(offset)) => (offset >= 0).then_some(Spec::Offset(offset)),
        Some(To::Time(moment)) => {
            moment.resolve(now, &TimeZone::UTC).ok().map(|time| Spec::TimeMs(time.0.max(0)))
        }
        None => None,
    };
    spec.ok_or_else(|| {
        invalid(format!(
            "\"{text:.60}\" is not a position: use start, end, an offset, a time such as \
             2026-01-31T09:00, or an age such as -15m"
        ))
    })
}

/// A position as the command line reads it.
pub(crate) fn position_text(position: Spec) -> String {
    match position {
        Spec::Offset(offset) => offset.to_string(),
        Spec::TimeMs(time) => format!("@{}", format::time(time)),
        START => "start".to_owned(),
        Spec::Bound(_) | Spec::Retention(_) => "end".to_owned(),
    }
}

/// Writes offsets for a URL or a form, as `NAME:OFFSET,...`.
pub(crate) fn encode(offsets: impl IntoIterator<Item = (impl std::fmt::Display, i64)>) -> String {
    Vec::from_iter(offsets.into_iter().map(|(name, offset)| format!("{name}:{offset}"))).join(",")
}

pub(crate) fn decode<T: std::str::FromStr + Ord>(text: &str) -> Result<BTreeMap<T, i64>, Error> {
    let pair = |pair: &str| {
        let (name, offset) = pair.split_once(':')?;
        Some((name.parse().ok()?, offset.parse().ok()?))
    };
    text.split(',')
        .map(pair)
        .collect::<Option<_>>()
        .ok_or_else(|| invalid("the list of offsets is malformed"))
}

pub(crate) fn no_result() -> Error {
    Error::new(ErrorCode::UnknownServerError, "a response lacks its result")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_are_read_as_on_the_command_line() {
        let read = |text| position(text, Timestamp(7_200_000)).map(position_text).ok();
        for (text, expected) in [
            ("earliest", "start"),
            (" end ", "end"),
            ("42", "42"),
            ("beginning", "start"),
            ("now", "@1970-01-01T02:00:00.000Z"),
            ("+5m", "@1970-01-01T02:05:00.000Z"),
            ("@1700000000", "@2023-11-14T22:13:20.000Z"),
            ("-1h", "@1970-01-01T01:00:00.000Z"),
            ("@-99999d", "@1970-01-01T00:00:00.000Z"),
            ("2026-01-31 09:00", "@2026-01-31T09:00:00.000Z"),
            ("@2026-01-31T09:00:00+01:00", "@2026-01-31T08:00:00.000Z"),
        ] {
            assert_eq!(read(text).as_deref(), Some(expected));
        }
        assert_eq!(
            ["", "-5", "-1x", "99999999999999999999", "soon", "30s", "1.000"].map(read),
            [const { None }; 7]
        );
    }
}
