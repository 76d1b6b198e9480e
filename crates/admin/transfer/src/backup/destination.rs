//! The configs of a topic while an import or a copy fills it, and afterwards.

use std::collections::BTreeMap;

use tidelog_client::Client;
use tidelog_client::admin::NewTopic;
use tidelog_terminal::Failure;
use tidelog_terminal::connection::describe_current;
use tidelog_types::TopicName;
use tidelog_types::partitioner::KEY_HASH_CONFIG;
use tidelog_types::queue::PROTECTION_CONFIG;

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

/// Config overrides that lift the topic's limits on size, timestamps, writers and contents during an
/// import. Older clusters don't have these configs and would reject them. So each override is used
/// only if its config appears in the backup or in the cluster's defaults.
const LIFTED_LIMITS: [(&str, &str); 10] = [
    ("message.timestamp.after.max.ms", "9223372036854775807"),
    ("message.timestamp.before.max.ms", "9223372036854775807"),
    // The records may take more room here, with another codec or in fewer partitions.
    ("partition.max.bytes", "-1"),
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
