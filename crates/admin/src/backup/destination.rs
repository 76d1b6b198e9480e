//! The destination topic of an import: either new, or left by an interrupted import.

use std::collections::BTreeMap;

use tidelog_client::admin::{NewTopic, OffsetAt};
use tidelog_client::{Client, Error, ErrorCode};
use tidelog_terminal::connection::{describe_current, offsets};
use tidelog_terminal::{Failure, plural};
use tidelog_types::TopicName;
use tidelog_types::partitioner::KEY_HASH_CONFIG;
use tidelog_types::queue::PROTECTION_CONFIG;

use super::import::Import;
use super::stored;

/// Config overrides that apply until the import completes and sets the topic's real configs.
///
/// - Retention and compaction are off, so that no record is deleted before it is verified.
/// - The topic accepts keyless records, which may date from before compaction was enabled.
/// - It accepts large records, which may have been compressed or written under a higher limit.
/// - Records keep their original timestamps.
const IMPORT_OVERRIDES: [(&str, &str); 5] = [
    ("cleanup.policy", "delete"),
    ("retention.ms", "-1"),
    ("retention.bytes", "-1"),
    ("max.message.bytes", "16777216"),
    ("message.timestamp.type", "CreateTime"),
];

/// Config overrides that lift the topic's limits on timestamps, writers and contents during an
/// import. Older clusters don't have these configs and would reject them. So each override is used
/// only if its config appears in the backup or in the cluster's defaults.
const LIFTED_LIMITS: [(&str, &str); 9] = [
    ("message.timestamp.after.max.ms", "9223372036854775807"),
    ("message.timestamp.before.max.ms", "9223372036854775807"),
    // The records bring their versions in a header.
    ("key.versions", "false"),
    ("key.partition.delimiter", ""),
    (KEY_HASH_CONFIG, "any"),
    // It limits the size of records, and the backup may hold older, larger ones.
    (PROTECTION_CONFIG, "false"),
    ("key.schema.validation", "none"),
    ("value.schema.validation", "none"),
    ("record.format", "any"),
];

/// Checks that the import can proceed. Returns the number of records that an interrupted import left
/// in each partition, or `None` if the topic does not exist.
///
/// # Errors
/// Fails if the topic exists and `--resume` was not given or the topic does not match the file.
pub(super) async fn find(import: &Import<'_>) -> Result<Option<Vec<u64>>, Failure> {
    let Import { client, args, topic: name, .. } = *import;
    let info = match describe_current(client, name).await {
        Err(Error::UnknownTopic { .. }) => {
            check(import).await?;
            return Ok(None);
        }
        info => info?,
    };
    if !args.resume {
        return Err(Failure::new(format!("topic {name} already exists")).next_step(
            "nothing was written: choose another name with --into, or pass --resume to continue \
             an interrupted import of this file",
        ));
    }
    count_imported(import, info.partitions.len()).await.map(Some)
}

/// Asks the cluster whether it would accept the topic with the backup's configs, without creating
/// the topic.
async fn check(import: &Import<'_>) -> Result<(), Failure> {
    let name = import.topic;
    for (_, checked) in import.client.admin().check_topics([new_topic(import)]).await? {
        let refused = |error| {
            let failure = Failure::from(error).at(|why| format!("topic {name}: {why}"));
            let replicas = failure.is(ErrorCode::InvalidReplicationFactor);
            failure.next_step(match replicas {
                true => "nothing was written: set the replication factor with -r",
                false => "nothing was written",
            })
        };
        checked.map_err(refused)?;
    }
    Ok(())
}

/// Returns the number of records in each partition of the existing topic, which has `count`
/// partitions. Fails if the topic cannot be the result of an interrupted import of this file.
async fn count_imported(import: &Import<'_>, count: usize) -> Result<Vec<u64>, Failure> {
    let Import { client, contents, topic: name, .. } = *import;
    let wanted = contents.end.partitions.len();
    if count != wanted {
        return Err(not_resumable(
            name,
            &format!("it has {}, but the file has {wanted}", plural(count as u64, "partition")),
        ));
    }
    let partitions = stored::partitions(name, count);
    let starts = offsets::list(client, &partitions, OffsetAt::Earliest).await?;
    let ends = offsets::list(client, &partitions, OffsetAt::Latest).await?;
    let bounds = starts.iter().zip(&ends).zip(&contents.end.partitions);
    for ((start, end), partition) in bounds {
        let (number, records) = (partition.partition, partition.records());
        if start.0 > 0 {
            return Err(not_resumable(
                name,
                &format!("partition {number} begins at offset {start} instead of 0"),
            ));
        }
        if end.0 > records {
            let holds =
                format!("partition {number} holds {end} records, but the file has {records}");
            return Err(not_resumable(name, &holds));
        }
    }
    Ok(ends.into_iter().map(|end| end.0).collect())
}

/// The error for an existing topic that is not a partial import of this file.
pub(super) fn not_resumable(name: &TopicName, why: &str) -> Failure {
    Failure::new(format!("topic {name} is not a partial import of this file: {why}"))
        .next_step("nothing was written: choose another name with --into")
}

/// Creates the topic with temporary config overrides, which let it accept and retain every record
/// of the backup until the import is complete.
pub(super) async fn create(import: &Import<'_>) -> Result<(), Failure> {
    create_lenient(import.client, import.topic, new_topic(import), &import.contents.head.configs)
        .await
}

/// Creates the topic `new`, whose own configs are `configs`, so that it takes and keeps any record.
pub(super) async fn create_lenient(
    client: &Client,
    name: &TopicName,
    new: NewTopic,
    configs: &BTreeMap<String, String>,
) -> Result<(), Failure> {
    // If the broker is too old to report its default configs, continue without them. Such a broker
    // does not limit record timestamps, so there is no limit to override.
    let defaults = client.admin().topic_defaults().await.unwrap_or_default();
    let is_set = |key: &str| {
        // The brokers give a hash to an indexed topic that names none.
        let is_implied = key == KEY_HASH_CONFIG && has_index(configs);
        is_implied || configs.contains_key(key) || defaults.iter().any(|it| it.name == key)
    };
    let new = overrides(is_set).fold(new, |new, (key, value)| new.config(key, value));
    for (_, created) in client.admin().create_topics([new]).await? {
        let advice = format!(
            "check whether the topic exists before retrying: tidelog topic describe {name}"
        );
        created.map_err(|error| Failure::from(error).next_step(advice))?;
    }
    Ok(())
}

/// Whether a topic with these configs is read by key, although its producers choose the partitions.
pub(super) fn has_index(configs: &BTreeMap<String, String>) -> bool {
    let is_on = |key: &str| configs.get(key).is_some_and(|value| value == "true");
    is_on("key.index") && !is_on("key.versions")
}

/// Applies the file's configs that its queues depend on. They must be set before the queues exist.
pub(super) async fn prepare_for_queues(import: &Import<'_>) -> Result<(), Failure> {
    let mut configs = accepted(&import.contents.head.configs);
    configs.retain(|key, _| [KEY_HASH_CONFIG, PROTECTION_CONFIG].contains(&key.as_str()));
    if !configs.is_empty() {
        let changes = Vec::from_iter(configs.into_iter().map(|(key, value)| (key, Some(value))));
        import.client.admin().alter_configs(import.topic, changes).await?;
    }
    Ok(())
}

/// Replaces the temporary overrides with the configs from the file.
pub(super) async fn complete(import: &Import<'_>) -> Result<(), Failure> {
    restore_configs(import.client, import.topic, &import.contents.head.configs).await
}

/// Undoes the overrides of [`create_lenient`].
pub(super) async fn restore_configs(
    client: &Client,
    name: &TopicName,
    configs: &BTreeMap<String, String>,
) -> Result<(), Failure> {
    let configs = accepted(configs);
    let own = |key: &str| configs.get(key).cloned();
    let current = describe_current(client, name).await?.configs;
    let is_set = |key: &str| current.iter().any(|config| config.name == key);
    let changes: Vec<_> = overrides(is_set).map(|(key, _)| (key.to_owned(), own(key))).collect();
    Ok(client.admin().alter_configs(name, changes).await?)
}

/// Returns the config overrides that a topic has during an import. The override of a lifted
/// limit is included only if `is_set` returns true for it, which means that the topic sets or
/// inherits that config.
fn overrides(is_set: impl Fn(&str) -> bool) -> impl Iterator<Item = (&'static str, &'static str)> {
    let bounds = LIFTED_LIMITS.into_iter().filter(move |(key, _)| is_set(key));
    IMPORT_OVERRIDES.into_iter().chain(bounds)
}

fn new_topic(import: &Import<'_>) -> NewTopic {
    let (args, head) = (import.args, &import.contents.head);
    let new = NewTopic::new(import.topic.clone())
        .partitions(head.partitions)
        .replication_factor(args.replication_factor.unwrap_or(head.replication_factor));
    accepted(&head.configs).iter().fold(new, |new, (key, value)| new.config(key, value))
}

/// Returns the backup's topic configs, with `max.compaction.lag.ms` raised to
/// `min.compaction.lag.ms` if it is lower. Tidelog's first release allowed a maximum below the
/// minimum, but brokers now reject that. The topic's behavior stays the same, because the first
/// release used the minimum in that case.
///
/// An upgrade also leaves `queue.protection` on a compacted topic, which brokers refuse for a new one.
pub(super) fn accepted(configs: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    const MAX: &str = "max.compaction.lag.ms";
    let lag = |key: &str| configs.get(key)?.parse::<u64>().ok();
    let mut accepted = configs.clone();
    if let (Some(min), Some(max)) = (lag("min.compaction.lag.ms"), lag(MAX))
        && min > max
    {
        accepted.insert(MAX.to_owned(), min.to_string());
    }
    if configs.get("cleanup.policy").is_some_and(|policy| policy.contains("compact")) {
        accepted
            .entry(PROTECTION_CONFIG.to_owned())
            .and_modify(|value| *value = "false".to_owned());
    }
    accepted
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lags(min: &str, max: &str) -> BTreeMap<String, String> {
        let lags = [("min.compaction.lag.ms", min), ("max.compaction.lag.ms", max)];
        lags.map(|(key, value)| (key.to_owned(), value.to_owned())).into()
    }

    #[test]
    fn a_max_compaction_lag_below_the_min_is_raised_to_it() {
        assert_eq!(accepted(&lags("5000", "1000")), lags("5000", "5000"));
        assert_eq!(accepted(&lags("1000", "5000")), lags("1000", "5000"));
    }
}
