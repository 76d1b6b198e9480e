//! The table `defaults`: the settings that topics and subjects inherit.

use serde::{Deserialize, Serialize};
use tidelog_client::Client;
use tidelog_client::admin::{ConfigEntry, ConfigSource};
use tidelog_client::schemas::{Compatibility, Setting};

use super::configs::flatten;
use super::input::Declarations;
use super::plan::{Plan, Resource};
use crate::terminal::Failure;

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct DefaultsSpec {
    pub(super) schema_compatibility: Option<String>,
    #[serde(default)]
    topic_configs: toml::Table,
}

pub(super) async fn plan<'a>(
    client: &'a Client,
    declared: &Declarations,
) -> Result<Plan<'a>, Failure> {
    let mut plan = Plan::default();
    let Some((location, spec)) = declared.defaults.first() else { return Ok(plan) };
    let resource = Resource::new("defaults", "cluster", location);
    let current = client.admin().topic_defaults().await?;
    let mut differences = Vec::new();
    let mut changes = Vec::new();
    for (key, value) in &spec.topic_configs {
        for (key, value) in flatten(key, value).map_err(|problem| resource.invalid(problem))? {
            let config = current
                .iter()
                .find(|config| config.name == key && config.source == ConfigSource::Cluster);
            differences.extend(resource.compare(
                &key,
                config.map(|config| &config.value),
                Some(&value),
            ));
            changes.push((key, Some(value)));
        }
    }
    if !differences.is_empty()
        && let Err(error) = client.admin().check_topic_defaults(changes.clone()).await
    {
        plan.conflict(&resource, error);
    }
    plan.add(&resource, differences, async { client.admin().alter_topic_defaults(changes).await });

    if let Some(level) = &spec.schema_compatibility {
        let level: Compatibility = level.parse().map_err(|error| resource.invalid(error))?;
        let (current, _) = client.schemas().configure(None, &[]).await?;
        let change = async move {
            client.schemas().configure(None, &[Setting::Compatibility(Some(level))]).await
        };
        plan.add(
            &resource,
            resource.compare("schema_compatibility", Some(current), Some(level)),
            change,
        );
    }
    Ok(plan)
}

pub(super) async fn export(client: &Client) -> Result<DefaultsSpec, Failure> {
    Ok(DefaultsSpec {
        schema_compatibility: Some(client.schemas().configure(None, &[]).await?.0.to_string()),
        topic_configs: set_by(ConfigSource::Cluster, client.admin().topic_defaults().await?),
    })
}

/// The configs that come from `source`.
pub(super) fn set_by(source: ConfigSource, configs: Vec<ConfigEntry>) -> toml::Table {
    configs
        .into_iter()
        .filter(|config| config.source == source)
        .map(|config| (config.name, config.value.into()))
        .collect()
}
