//! Decides which of a source topic's configs a mirror sets.
//!
//! It copies effective values, because the two clusters' defaults differ.

use std::collections::BTreeSet;

use tidelog_kafka::messages::describe_configs::DescribeConfigsResourceResult as SourceConfig;
use tidelog_state::metadata::{ConfigSpec, ConfigType, ScopedConfig};

/// Kafka's `config_source` for a value that is set on the topic.
const SET_ON_TOPIC: i8 = 1;
/// The configs that describe a cluster's own brokers, and not the topic's records.
const LOCAL_PREFIXES: &[&str] = &[
    "durability",
    "leader.",
    "follower.",
    "min.insync.",
    "unclean.",
    "remote.",
    "local.retention.",
];

/// The overrides that make `local` behave like `source`. Adds to `lacking` the configs that are set
/// on the source's topic, but have no effect here.
pub(super) fn differences(
    source: &[SourceConfig],
    local: &[ScopedConfig],
    lacking: &mut BTreeSet<String>,
) -> Vec<(String, String)> {
    let mut changes = Vec::new();
    for SourceConfig { name, value, config_source, .. } in source {
        let is_explicit = *config_source == SET_ON_TOPIC;
        // Kafka's default segment size suits its own log.
        if LOCAL_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
            || name == "segment.bytes" && !is_explicit
        {
            continue;
        }
        let known =
            local.iter().find(|config| config.spec.name() == name && config.spec.has_effect());
        let Some(text) = value else { continue };
        match known.map(|known| (known, canonical(known.spec, text))) {
            Some((known, Some(value)))
                if value != known.value() || is_explicit && known.topic.is_none() =>
            {
                changes.push((name.clone(), value))
            }
            Some((_, None)) => _ = lacking.insert(format!("{name}={text:.40}")),
            None if is_explicit => _ = lacking.insert(format!("{name:.100}")),
            _ => {}
        }
    }
    changes
}

fn canonical(spec: &ConfigSpec, text: &str) -> Option<String> {
    match spec.value_type() {
        ConfigType::Double => spec.canonical(&format!("{:.3}", text.parse::<f64>().ok()?)),
        ConfigType::List => {
            let items = BTreeSet::from_iter(text.split(',').map(str::trim));
            spec.canonical(&Vec::from_iter(items).join(","))
        }
        _ => spec.canonical(text),
    }
}
