//! Decides which of a source topic's configs a mirror sets.
//!
//! It copies effective values, because the two clusters' defaults differ.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_core::Error;
use tidelog_kafka_wire::messages::DescribeConfigsRequest;
use tidelog_kafka_wire::messages::describe_configs::{
    DescribeConfigsResource, DescribeConfigsResourceResult as SourceConfig, DescribeConfigsResult,
};
use tidelog_metadata::ScopedConfig;
use tidelog_types::inventory::{Kind, Path};

use crate::link::Link;
use crate::source::Layout;

/// Kafka's `config_source` for a value that is set on the topic.
const SET_ON_TOPIC: i8 = 1;
const RESOURCES_PER_REQUEST: usize = 100;

/// A resource type of `DescribeConfigs`.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Resource {
    Topic = 2,
    Group = 32,
}

/// Reads the configs of the source's topics or groups, by name.
pub(crate) async fn describe(
    link: &Link,
    layout: &Layout,
    resource: Resource,
    names: Vec<String>,
) -> Result<BTreeMap<String, DescribeConfigsResult>, Error> {
    let by_name = |name: &String| DescribeConfigsResource {
        resource_type: resource as i8,
        resource_name: name.clone(),
        configuration_keys: None,
    };
    let mut described = BTreeMap::new();
    for names in names.chunks(RESOURCES_PER_REQUEST) {
        let request = DescribeConfigsRequest {
            resources: names.iter().map(by_name).collect(),
            ..Default::default()
        };
        let results = link.call(&layout.contact, &request).await?.results;
        described.extend(results.into_iter().map(|result| (result.resource_name.clone(), result)));
    }
    Ok(described)
}

/// Whether a config is one of the limits of retention.
pub(crate) fn is_retention(name: &str) -> bool {
    name.starts_with("retention.")
}

/// Whether a change could remove records that the `local` configs keep.
pub(super) fn may_remove_more(local: &[ScopedConfig], name: &str, value: &str) -> bool {
    let limit = |text: &str| text.parse().unwrap_or(u64::MAX);
    name == "cleanup.policy"
        || is_retention(name)
            && local
                .iter()
                .any(|config| config.spec.name() == name && limit(value) < limit(&config.value()))
}

/// The overrides that make `local` behave like `source`. Adds to `lacking` the configs that are set
/// on the source's topic, but have no effect here.
pub(crate) fn differences(
    source: &[SourceConfig],
    local: &[ScopedConfig],
    lacking: &mut BTreeSet<String>,
) -> Vec<(String, String)> {
    let mut changes = Vec::new();
    for SourceConfig { name, value, config_source, .. } in source {
        let is_explicit = *config_source == SET_ON_TOPIC;
        // Kafka's default segment size suits its own log.
        if !Kind::of_config(name).is_carried_by(Path::Promotion)
            || name == "segment.bytes" && !is_explicit
        {
            continue;
        }
        let known =
            local.iter().find(|config| config.spec.name() == name && config.spec.has_effect());
        let Some(text) = value else { continue };
        let spelled = |known: &ScopedConfig| {
            Some(known.spec.from_kafka(text)).filter(|value| known.spec.accepts(value))
        };
        match known.map(|known| (known, spelled(known))) {
            Some((known, Some(value)))
                if known.spec.to_kafka(value.clone()) != known.kafka_value()
                    || is_explicit && known.topic.is_none() =>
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

#[cfg(test)]
mod tests {
    use tidelog_metadata::{ConfigScope, Machine};

    use super::*;

    const DEFAULT: i8 = 5;

    fn defaults() -> Vec<ScopedConfig> {
        Machine::new().scoped_configs(ConfigScope::Cluster).unwrap()
    }

    #[test]
    fn a_copy_gets_the_effective_configs_and_reports_those_without_effect() {
        let local = defaults();
        for (name, value, config_source, set, lacks) in [
            ("retention.ms", "1000", DEFAULT, Some("1000"), None),
            ("cleanup.policy", "delete", DEFAULT, None, None),
            ("cleanup.policy", "delete", SET_ON_TOPIC, Some("delete"), None),
            ("cleanup.policy", "delete, compact", DEFAULT, Some("delete,compact"), None),
            ("segment.bytes", "5000000", DEFAULT, None, None),
            ("segment.bytes", "5000000", SET_ON_TOPIC, Some("5000000"), None),
            ("retention.ms", "soon", DEFAULT, None, Some("retention.ms=soon")),
            ("vendor.option", "1", DEFAULT, None, None),
            ("vendor.option", "1", SET_ON_TOPIC, None, Some("vendor.option")),
        ] {
            let source = SourceConfig {
                name: name.into(),
                value: Some(value.into()),
                config_source,
                ..Default::default()
            };
            let mut lacking = BTreeSet::new();
            let changes = differences(&[source], &local, &mut lacking);
            let found =
                (changes.first().map(|(_, value)| &**value), lacking.first().map(|name| &**name));
            assert_eq!(found, (set, lacks), "{name}={value} from {config_source}");
        }
    }

    #[test]
    fn a_shorter_retention_and_any_new_cleanup_policy_may_remove_records() {
        let mut local = defaults();
        let retention = local.iter_mut().find(|config| config.spec.name() == "retention.ms");
        retention.unwrap().topic = Some("1000".into());
        for (name, value, expected) in [
            ("retention.ms", "999", true),
            ("retention.ms", "1000", false),
            ("retention.ms", "-1", false),
            ("retention.bytes", "1000000", true),
            ("cleanup.policy", "compact", true),
            ("max.message.bytes", "1", false),
        ] {
            assert_eq!(may_remove_more(&local, name, value), expected, "{name}={value}");
        }
    }
}
