//! The table `defaults`: the settings that topics and subjects inherit, and the cluster settings.

use std::collections::BTreeMap;

use tidelog_client::Client;
use tidelog_client::admin::{ConfigEntry, ConfigSource};
use tidelog_client::schemas::{Compatibility, Setting};
use tidelog_metadata::ConfigSpec;
use tidelog_terminal::Failure;
use tidelog_types::Tree;

use super::args::{Prune, Pruning};
use super::configs::{flatten, texts};
use super::difference::Difference;
use super::plan::{Plan, Resource, Stage};
use super::reset::Inherited;
use crate::apply::declarations::{Declarations, DefaultsSpec};
use crate::apply::location::Location;

/// The changes to the topic defaults.
#[derive(Default)]
pub(super) struct TopicDefaults {
    pub(super) differences: Vec<Difference>,
    /// `None` restores the built-in default.
    changes: Vec<(String, Option<String>)>,
    location: Option<Location>,
}

impl TopicDefaults {
    pub(super) async fn compare(
        plan: &mut Plan<'_>,
        client: &Client,
        declared: &Declarations,
        pruning: &Pruning,
    ) -> Result<Self, Failure> {
        let spec = declared.defaults.first();
        let mut this =
            Self { location: spec.map(|(location, _)| location.clone()), ..Self::default() };
        let current = match spec {
            None if pruning.prune.is_empty() => return Ok(this),
            // The defaults serve only for a warning, so the caller need not be allowed to read them.
            None if !pruning.includes(Prune::Defaults) => {
                client.admin().topic_defaults().await.unwrap_or_default()
            }
            _ => client.admin().topic_defaults().await?,
        };
        let current = current.into_iter().filter(|config| config.source == ConfigSource::Cluster);
        let mut stray = BTreeMap::from_items(current.map(|config| (config.name, config.value)));
        for (key, value) in spec.iter().flat_map(|(_, spec)| &spec.topic_configs) {
            for (key, value) in
                flatten(key, value).map_err(|problem| this.resource().invalid(problem))?
            {
                this.change(&key, stray.remove(&key), Some(value));
            }
        }
        for (key, value) in stray {
            if pruning.removes(Prune::Defaults, "", "") {
                plan.removals.push(format!("the default {key}={value}"));
                this.change(&key, Some(value), None);
            } else if !pruning.prune.is_empty() {
                plan.warnings.push(format!("the files omit the cluster's default {key}={value}, which stays: `--prune defaults` without a prefix or principal removes it"));
            }
        }
        plan.changes.defaults(this.changes.clone());
        Ok(this)
    }

    /// The new value of each default that changes.
    pub(super) fn resulting(&self) -> impl Iterator<Item = (String, Inherited)> {
        self.changes.iter().cloned().filter_map(|(key, value)| {
            let inherited = match value {
                Some(value) => Inherited { value, source: ConfigSource::Cluster },
                None => Inherited {
                    value: ConfigSpec::find(&key)?.default_value(),
                    source: ConfigSource::Default,
                },
            };
            Some((key, inherited))
        })
    }

    /// Validates the changes against the topics as they are now.
    pub(super) async fn check(&self, client: &Client) -> Result<(), Failure> {
        if self.changes.is_empty() {
            return Ok(());
        }
        let result = client.admin().check_topic_defaults(self.changes.clone()).await;
        result
            .map(drop)
            .map_err(|error| self.resource().locate(error).next_step("nothing was changed"))
    }

    pub(super) fn plan<'a>(&self, plan: &mut Plan<'a>, client: &'a Client, stage: Stage) {
        let changes = self.changes.clone();
        plan.add_at(stage, &self.resource(), self.differences.clone(), async {
            client.admin().alter_topic_defaults(changes).await
        });
    }

    fn change(&mut self, key: &str, from: Option<String>, to: Option<String>) {
        if let Some(difference) = self.resource().compare(key, from, to.as_ref()) {
            self.differences.push(difference);
            self.changes.push((key.to_owned(), to));
        }
    }

    fn resource(&self) -> Resource {
        Resource { location: self.location.clone(), ..Resource::undeclared("defaults", "cluster") }
    }
}

pub(super) async fn plan_compatibility<'a>(
    plan: &mut Plan<'a>,
    client: &'a Client,
    declared: &Declarations,
) -> Result<(), Failure> {
    let Some((location, DefaultsSpec { schema_compatibility: Some(level), .. })) =
        declared.defaults.first()
    else {
        return Ok(());
    };
    let resource = Resource::new("defaults", "cluster", location);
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
    Ok(())
}

pub(super) async fn plan_cluster_settings<'a>(
    plan: &mut Plan<'a>,
    client: &'a Client,
    declared: &Declarations,
) -> Result<(), Failure> {
    let Some((location, spec)) = declared.defaults.first() else { return Ok(()) };
    let resource = Resource::new("defaults", "cluster", location);
    let mut changes = Vec::new();
    for (key, value) in &spec.cluster_settings {
        let texts = texts(key, value).map_err(|problem| resource.invalid(problem))?;
        changes.extend(texts.into_iter().map(|(key, value)| (key, Some(value))));
    }
    if changes.is_empty() {
        return Ok(());
    }
    let current =
        client.admin().cluster_settings().await.map_err(|error| resource.locate(error))?;
    // The broker converts each value to one spelling.
    let wanted = client.admin().check_cluster_settings(changes.clone()).await;
    let wanted = wanted.map_err(|error| resource.locate(error).next_step("nothing was changed"))?;
    let differences = wanted.iter().filter_map(|wanted| {
        let current = current.iter().find(|it| it.name == wanted.name && it.source == "cluster");
        let is_declared = changes.iter().any(|(key, _)| *key == wanted.name);
        let difference =
            resource.compare(&wanted.name, current.map(|it| &it.value), Some(&wanted.value));
        difference.filter(|_| is_declared)
    });
    let differences = Vec::from_iter(differences);
    plan.add(&resource, differences, async {
        client.admin().alter_cluster_settings(changes).await
    });
    Ok(())
}

/// The cluster settings in which the cluster differs from a new one.
async fn export_cluster_settings(client: &Client) -> Result<toml::Table, Failure> {
    let mut settings = client.admin().cluster_settings().await?;
    settings
        .retain(|it| it.source == "cluster" && (&*it.name, &*it.value) != ("balancer.mode", "on"));
    Ok(settings.into_iter().map(|setting| (setting.name, setting.value.into())).collect())
}

pub(super) async fn export(client: &Client) -> Result<DefaultsSpec, Failure> {
    Ok(DefaultsSpec {
        schema_compatibility: Some(client.schemas().configure(None, &[]).await?.0.to_string()),
        topic_configs: set_by(ConfigSource::Cluster, client.admin().topic_defaults().await?),
        cluster_settings: export_cluster_settings(client).await?,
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
