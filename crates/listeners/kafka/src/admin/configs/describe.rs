//! `DescribeConfigs`.

use std::collections::BTreeSet;

use tidelog_kafka_wire::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
    DescribeConfigsResponse, DescribeConfigsResult, DescribeConfigsSynonym,
};
use tidelog_listener::kafka_admin::{AdminView, ConfigType, ScopedConfig};
use tidelog_types::CollectTree;

use super::broker_names::broker_name;
use super::broker_settings::{Setting, settings};
use super::{
    DEFAULT_CONFIG, DYNAMIC_DEFAULT_BROKER_CONFIG, DYNAMIC_TOPIC_CONFIG, Resource, groups,
    source_id,
};
use crate::Context;
use crate::admin::failure::{Failure, fields};
use crate::admin::{TIMEOUT_MS_DEFAULT, flag_repeats};

type Entry = DescribeConfigsResourceResult;

const NO_EFFECT: &str = "Stored for compatibility with Kafka. It has no effect in Tidelog.";

pub(crate) async fn describe_configs(
    cx: &Context,
    request: DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    let view = cx.session.admin(TIMEOUT_MS_DEFAULT).view().await.map_err(Failure::from);
    let (synonyms, documentation) = (request.include_synonyms, request.include_documentation);
    let strip = |entry: Entry| Entry {
        synonyms: if synonyms { entry.synonyms } else { Vec::new() },
        documentation: entry.documentation.filter(|_| documentation),
        ..entry
    };
    let resources =
        flag_repeats(request.resources, |it| (it.resource_type, it.resource_name.clone()));
    let results = resources.into_iter().map(|(resource, _)| {
        let entries =
            view.as_ref().map_err(Failure::clone).and_then(|it| describe(cx, it, &resource));
        let (error_code, error_message) = fields(&entries);
        DescribeConfigsResult {
            error_code,
            error_message,
            resource_type: resource.resource_type,
            resource_name: resource.resource_name,
            configs: entries.into_iter().flatten().map(strip).collect(),
        }
    });
    DescribeConfigsResponse { results: results.collect(), ..Default::default() }
}

fn describe(
    cx: &Context,
    view: &AdminView,
    requested: &DescribeConfigsResource,
) -> Result<Vec<Entry>, Failure> {
    let mut entries = match requested.resource_type {
        groups::GROUP => groups::describe(cx, &requested.resource_name)?,
        _ => all_entries(view, requested)?,
    };
    // As in Kafka, an empty list of keys selects all configs, like a null one.
    let keys: BTreeSet<_> = requested.configuration_keys.iter().flatten().collect_tree();
    entries.retain(|entry| keys.is_empty() || keys.contains(&entry.name));
    Ok(entries)
}

fn all_entries(
    view: &AdminView,
    requested: &DescribeConfigsResource,
) -> Result<Vec<Entry>, Failure> {
    let resource = Resource::parse(requested.resource_type, &requested.resource_name)?;
    let configs = view.configs(resource.topic())?;
    Ok(match resource {
        Resource::Topic(_) => configs.iter().map(|it| entry(it.spec.name(), it)).collect(),
        // A broker resource with an empty name stands for the cluster-wide defaults. As in Kafka,
        // list only the defaults that were explicitly set.
        Resource::DefaultBroker => {
            configs.iter().filter(|it| it.cluster.is_some()).filter_map(broker_entry).collect()
        }
        Resource::Broker(id) => {
            let broker = view.broker()?;
            if broker.id != id {
                let message =
                    format!("broker {} cannot describe the configs of broker {id}", broker.id);
                return Err(Failure::invalid_request(message));
            }
            let settings = settings(&broker).into_iter().map(setting_entry);
            settings.chain(configs.iter().filter_map(broker_entry)).collect()
        }
    })
}

fn broker_entry(config: &ScopedConfig) -> Option<Entry> {
    Some(entry(broker_name(config.spec.name())?, config))
}

fn entry(name: &str, config: &ScopedConfig) -> Entry {
    Entry {
        name: name.to_owned(),
        value: Some(config.kafka_value()),
        config_source: source_id(config.source()),
        synonyms: synonyms(config),
        config_type: type_id(config.spec.value_type()),
        documentation: (!config.spec.has_effect()).then(|| NO_EFFECT.to_owned()),
        ..Entry::default()
    }
}

/// The config's value in each scope that has one, in order of precedence (KIP-226).
fn synonyms(config: &ScopedConfig) -> Vec<DescribeConfigsSynonym> {
    let name = config.spec.name();
    let inherited = broker_name(name).unwrap_or(name);
    let scopes = [
        (name, config.topic.clone(), DYNAMIC_TOPIC_CONFIG),
        (inherited, config.cluster.clone(), DYNAMIC_DEFAULT_BROKER_CONFIG),
        (inherited, Some(config.spec.default_value()), DEFAULT_CONFIG),
    ];
    let synonym = |(name, value, source): (&str, Option<String>, i8)| {
        let value = match value? {
            _ if source == source_id(config.source()) => config.kafka_value(),
            overridden => config.spec.to_kafka(overridden),
        };
        Some(DescribeConfigsSynonym { name: name.to_owned(), value: Some(value), source })
    };
    scopes.into_iter().filter_map(synonym).collect()
}

fn setting_entry(Setting { name, value_type, value, source }: Setting) -> Entry {
    let config_source = if value.is_some() { source } else { DEFAULT_CONFIG };
    let synonym = value.is_some().then(|| DescribeConfigsSynonym {
        name: name.to_owned(),
        value: value.clone(),
        source,
    });
    Entry {
        name: name.to_owned(),
        value,
        read_only: true,
        config_source,
        synonyms: synonym.into_iter().collect(),
        config_type: type_id(value_type),
        ..Entry::default()
    }
}

/// Kafka's id for a type.
const fn type_id(value_type: ConfigType) -> i8 {
    match value_type {
        ConfigType::Boolean => 1,
        ConfigType::String => 2,
        ConfigType::Int => 3,
        ConfigType::Long => 5,
        ConfigType::Double => 6,
        ConfigType::List => 7,
    }
}
