//! Finds out how a Kafka cluster's topics would behave differently here, as far as their configs and
//! their oldest and newest batches show.

use std::collections::BTreeMap;

use futures_util::stream::{self, StreamExt};
use tidelog_core::Error;
use tidelog_kafka_wire::messages::describe_configs::DescribeConfigsResourceResult as SourceConfig;
use tidelog_types::Offset;
use tidelog_types::batch::{BATCH_BYTES_MAX, BatchError, BatchKind, Info};

use crate::link::Link;
use crate::source::{Bound, Fetched, Layout, Located, Wanted, fetch, list_offsets, one_line};
use crate::sync::configs::{Resource, describe};

/// The most topics whose batches are read. Each takes up to three requests.
const SAMPLED_TOPICS_MAX: usize = 200;
const CONCURRENCY_MAX: usize = 8;

/// The most topics that a note names.
const NAMED_MAX: usize = 10;

/// Returns one note for each difference, with the topics that it concerns.
pub(super) async fn notes(
    link: &Link,
    layout: &Layout,
    topics: &[String],
) -> Result<Vec<String>, Error> {
    let mut found = BTreeMap::<String, Vec<&str>>::new();
    let configs = describe(link, layout, Resource::Topic, topics.to_vec()).await?;
    for topic in topics {
        let partition = layout.topics.get(topic).and_then(|topic| topic.partitions.first());
        let replicas = partition.map_or(0, |partition| partition.replica_nodes.len());
        let own = configs.get(topic).map_or(&[][..], |result| &result.configs);
        for difference in own.iter().filter_map(|config| of_config(config, own, replicas)) {
            found.entry(difference).or_default().push(topic);
        }
    }
    let (sampled, skipped) = topics.split_at(topics.len().min(SAMPLED_TOPICS_MAX));
    let ends = link.ends(layout, sampled.to_vec()).await;
    let samples = ends.iter().map(|(topic, ends)| sample(link, layout, topic, ends));
    let samples: Vec<_> =
        stream::iter(Vec::from_iter(samples)).buffered(CONCURRENCY_MAX).collect().await;
    for (topic, differences) in ends.keys().zip(samples) {
        let unread = |error: Error| vec![format!("the batches are unreadable: {}", error.message)];
        for difference in differences.unwrap_or_else(unread) {
            found.entry(difference).or_default().push(topic);
        }
    }
    if !skipped.is_empty() {
        let what =
            format!("the batches were not checked: select at most {SAMPLED_TOPICS_MAX} topics");
        found.insert(what, skipped.iter().map(String::as_str).collect());
    }
    Ok(found
        .into_iter()
        .map(|(what, topics)| format!("in {}, {what}", name_some(topics)))
        .collect())
}

/// What differs because of one of the `all` configs of a topic with this many replicas.
fn of_config(config: &SourceConfig, all: &[SourceConfig], replicas: usize) -> Option<String> {
    let (name, value) = (config.name.as_str(), config.value.as_deref()?);
    let number = value.parse::<i64>().unwrap_or_default();
    let codec =
        all.iter().find(|it| it.name == "compression.type").and_then(|it| it.value.as_deref());
    let effect = match name {
        "min.insync.replicas" if number > (replicas / 2 + 1) as i64 => {
            "a write is acknowledged once a majority of the replicas has synced it"
        }
        "unclean.leader.election.enable" if value == "true" => {
            "a partition without a majority stays offline until an operator recovers it"
        }
        "max.message.bytes" if number > BATCH_BYTES_MAX as i64 => "a batch may have at most 16 MiB",
        "message.format.version"
            if ["0.8", "0.9", "0.10"].iter().any(|old| value.starts_with(old)) =>
        {
            "clients that need the old record format cannot connect"
        }
        "message.timestamp.difference.max.ms" if number < i64::MAX => {
            "set message.timestamp.before.max.ms and message.timestamp.after.max.ms instead"
        }
        "compression.gzip.level" | "compression.lz4.level" | "compression.zstd.level"
            if codec == name.split('.').nth(1) && !is_default(name, value) =>
        {
            "the leader compresses at the codec's default level"
        }
        _ => return None,
    };
    Some(format!("{name}={:.40} will not apply: {effect}", one_line(value)))
}

fn is_default(name: &str, value: &str) -> bool {
    tidelog_metadata::ConfigSpec::find(name).is_some_and(|spec| spec.default_value() == value)
}

/// Reads the oldest and the newest batch of the topic's longest partition.
async fn sample(
    link: &Link,
    layout: &Layout,
    topic: &str,
    ends: &[Result<Offset, Error>],
) -> Result<Vec<String>, Error> {
    let ends = ends.iter().cloned().collect::<Result<Vec<_>, _>>()?;
    let Some((end, partition)) = ends.into_iter().zip(0..).max() else { return Ok(Vec::new()) };
    let at = layout.locate(topic, 0, partition)?;
    let mut connection = link.source.connect(&link.core, &at.address).await?;
    let start = list_offsets(&mut connection, &[&at], Bound::LogStart).await?.remove(0)?;
    let mut differences = Vec::new();
    for from in [start, Offset(end.0.saturating_sub(1))].into_iter().filter(|_| start < end) {
        let mut response = fetch(&mut connection, None, &[one_batch(&at, from)], 1).await?;
        if let Fetched::Data(data) = response.partitions.remove(0)? {
            differences.extend(of_batch(&data.records.into_bytes()).map(str::to_owned));
        }
    }
    link.source.release(connection);
    differences.dedup();
    Ok(differences)
}

/// The source sends the first batch whole, however small the limit is.
const fn one_batch(at: &Located, from: Offset) -> Wanted<'_> {
    Wanted { at, from, bytes_max: 1 }
}

/// What differs because of the batch at the start of `bytes`.
fn of_batch(bytes: &[u8]) -> Option<&'static str> {
    /// Where every record format has its version.
    const MAGIC_AT: usize = 16;
    match Info::read(bytes) {
        Err(BatchError::Magic { .. } | BatchError::Truncated { .. })
            if *bytes.get(MAGIC_AT)? < 2 =>
        {
            Some(
                "records have the format of Kafka 0.10 or older, which a mirror cannot copy: let them expire, or use MirrorMaker",
            )
        }
        Ok(info) if info.bytes as usize > BATCH_BYTES_MAX => {
            Some("a batch has more than 16 MiB, which a mirror cannot copy")
        }
        Ok(_) if BatchKind::of(bytes) != BatchKind::Plain => Some(
            "producers use transactions: their ids and open transactions are not copied, so end those before the promotion",
        ),
        _ => None,
    }
}

fn name_some(topics: Vec<&str>) -> String {
    let named = topics[..topics.len().min(NAMED_MAX)].join(", ");
    match topics.len() {
        1 => format!("topic {named}"),
        ..=NAMED_MAX => format!("topics {named}"),
        count => format!("topics {named} and {} more", count - NAMED_MAX),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(name: &str, value: &str) -> SourceConfig {
        SourceConfig { name: name.into(), value: Some(value.into()), ..Default::default() }
    }

    #[test]
    fn only_a_value_that_would_act_differently_is_named() {
        let all = [config("compression.type", "gzip")];
        for (name, same, different) in [
            ("min.insync.replicas", "2", "3"),
            ("unclean.leader.election.enable", "false", "true"),
            ("max.message.bytes", "16777216", "16777217"),
            ("message.format.version", "0.11.0-IV2", "0.10.2-IV0"),
            ("message.timestamp.difference.max.ms", "9223372036854775807", "1000"),
            ("compression.gzip.level", "-1", "9"),
        ] {
            assert_eq!(of_config(&config(name, same), &all, 3), None);
            let named = of_config(&config(name, different), &all, 3).unwrap();
            assert!(named.starts_with(&format!("{name}={different} will not apply")), "{named}");
        }
        assert_eq!(of_config(&config("compression.zstd.level", "9"), &all, 3), None);
    }

    #[test]
    fn a_message_of_the_old_format_is_named_however_short_it_is() {
        for length in [26, 100] {
            let mut message = vec![0; length];
            message[16] = 1;
            assert!(of_batch(&message).unwrap().contains("Kafka 0.10"));
        }
        assert_eq!(of_batch(&[]), None);
    }
}
