//! `AlterConfigs`, which replaces all configs of a resource, and `IncrementalAlterConfigs`
//! (KIP-339), which changes those that it names.

use std::collections::BTreeSet;

use tidelog_kafka_wire::messages::{
    alter_configs as replacing, incremental_alter_configs as incremental,
};
use tidelog_listener::kafka_admin::{
    Admin, ConfigChanges, ConfigType, IfOmitted, ScopedConfig, Target, in_rounds,
};
use tidelog_listener::{Error, invalid};
use tidelog_types::{CollectTree, ErrorCode};

use super::broker_names::{broker_name, topic_name};
use super::{Resource, TOPIC, groups};
use crate::Context;
use crate::admin::failure::{Failure, fields};
use crate::admin::{TIMEOUT_MS_DEFAULT, flag_repeats};

const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

/// The broker configs that `kafka-reassign-partitions --throttle` sets. The broker accepts and
/// ignores them, so that the tool doesn't fail. Tidelog throttles reassignments with its own
/// setting, `replicas.move_rate_max`.
const THROTTLE_RATES: [&str; 3] = [
    "follower.replication.throttled.rate",
    "leader.replication.throttled.rate",
    "replica.alter.log.dirs.io.max.bytes.per.second",
];

/// An operation on one config.
#[derive(Clone, Copy, Debug)]
struct Edit<'a> {
    name: &'a str,
    operation: i8,
    value: Option<&'a str>,
}

/// Whether a request keeps or removes the existing config overrides that it doesn't mention.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unnamed {
    Keep,
    Remove,
}

pub(crate) async fn alter_configs(
    cx: &Context,
    request: replacing::AlterConfigsRequest,
) -> replacing::AlterConfigsResponse {
    let admin = &cx.session.admin(TIMEOUT_MS_DEFAULT).validate_only(request.validate_only);
    let resources =
        flag_repeats(request.resources, |it| (it.resource_type, it.resource_name.clone()));
    let mut changes = Vec::new();
    for (resource, is_repeated) in resources {
        changes.push((target(resource.resource_type, &resource.resource_name), async move {
            let replacing::AlterConfigsResource { resource_type, resource_name, configs } =
                resource;
            let edits: Vec<_> = configs
                .iter()
                .map(|it| Edit { name: &it.name, operation: SET, value: it.value.as_deref() })
                .collect();
            let result = match is_repeated {
                true => Err(Failure::repeated()),
                false => alter(admin, resource_type, &resource_name, &edits, Unnamed::Remove).await,
            };
            let (error_code, error_message) = fields(&result);
            replacing::AlterConfigsResourceResponse {
                error_code,
                error_message,
                resource_type,
                resource_name,
            }
        }));
    }
    let responses = in_rounds(changes).await;
    replacing::AlterConfigsResponse { responses, ..Default::default() }
}

pub(crate) async fn incremental_alter_configs(
    cx: &Context,
    request: incremental::IncrementalAlterConfigsRequest,
) -> incremental::IncrementalAlterConfigsResponse {
    let admin = &cx.session.admin(TIMEOUT_MS_DEFAULT).validate_only(request.validate_only);
    let resources =
        flag_repeats(request.resources, |it| (it.resource_type, it.resource_name.clone()));
    let mut changes = Vec::new();
    for (resource, is_repeated) in resources {
        changes.push((target(resource.resource_type, &resource.resource_name), async move {
            let incremental::AlterConfigsResource { resource_type, resource_name, configs } =
                resource;
            let edits: Vec<_> = configs
                .iter()
                .map(|it| Edit {
                    name: &it.name,
                    operation: it.config_operation,
                    value: it.value.as_deref(),
                })
                .collect();
            let result = match is_repeated {
                true => Err(Failure::repeated()),
                false if resource_type == groups::GROUP => {
                    alter_group(cx, &resource_name, &edits, request.validate_only).await
                }
                false => alter(admin, resource_type, &resource_name, &edits, Unnamed::Keep).await,
            };
            let (error_code, error_message) = fields(&result);
            incremental::AlterConfigsResourceResponse {
                error_code,
                error_message,
                resource_type,
                resource_name,
            }
        }));
    }
    let responses = in_rounds(changes).await;
    incremental::IncrementalAlterConfigsResponse { responses, ..Default::default() }
}

fn target(resource_type: i8, name: &str) -> Target {
    if resource_type == TOPIC { Target::Topic(name.to_owned()) } else { Target::Other }
}

async fn alter_group(
    cx: &Context,
    group: &str,
    edits: &[Edit<'_>],
    validate_only: bool,
) -> Result<(), Failure> {
    let change = |edit: &Edit<'_>| match (edit.operation, edit.value) {
        (SET, Some(value)) => Ok((edit.name.to_owned(), Some(value.to_owned()))),
        (DELETE, _) => Ok((edit.name.to_owned(), None)),
        _ => Err(Failure::invalid_request("a group config can only be set to a value, or deleted")),
    };
    let changes = edits.iter().map(change).collect::<Result<_, _>>()?;
    Ok(groups::alter(cx, group, changes, validate_only).await?)
}

async fn alter(
    admin: &Admin,
    resource_type: i8,
    resource_name: &str,
    edits: &[Edit<'_>],
    unnamed: Unnamed,
) -> Result<(), Failure> {
    let resource = Resource::parse(resource_type, resource_name)?;
    let mut names = BTreeSet::new();
    if let Some(Edit { name, .. }) = edits.iter().find(|edit| !names.insert(edit.name)) {
        return Err(Failure::invalid_request(format!("{name} is specified more than once")));
    }
    let edit = |current: &[ScopedConfig]| changes(resource, current, edits, unnamed);
    Ok(admin.change_configs(resource.topic(), &edit).await?)
}

/// Converts the edits that a request makes to one resource into changes to a topic's configs, or to
/// the cluster-wide defaults for topics.
fn changes(
    resource: Resource<'_>,
    current: &[ScopedConfig],
    edits: &[Edit<'_>],
    unnamed: Unnamed,
) -> Result<ConfigChanges, Error> {
    let mut changes = ConfigChanges::new();
    for edit in edits {
        let name = match resource {
            Resource::Topic(_) => Some(edit.name),
            Resource::DefaultBroker => topic_name(edit.name),
            Resource::Broker(_) => None,
        };
        match (name, current.iter().find(|config| Some(config.spec.name()) == name)) {
            (Some(name), Some(config)) => {
                let value = new_value(config, edit)?;
                changes.push((name.to_owned(), value.map(|it| config.spec.from_kafka(&it))));
            }
            // As in Kafka, deleting an unknown config succeeds. MirrorMaker relies on this: it
            // deletes every config that the source topic doesn't set, including configs that exist
            // only in the source cluster's version of Kafka.
            _ if edit.operation == DELETE => {}
            // The config name is unknown. Return only this change, so that the metadata state
            // machine rejects the request with an error that lists the valid names.
            (Some(name), None) => return Ok(vec![(name.to_owned(), Some(String::new()))]),
            (None, _) if THROTTLE_RATES.contains(&edit.name) => {}
            (None, _) => return Err(read_only(edit.name)),
        }
    }
    if unnamed == Unnamed::Remove {
        let set =
            current.iter().filter(|config| is_set_on(resource, config)).map(|config| config.spec);
        let set = set.filter(|spec| spec.if_omitted() == IfOmitted::Reset).map(|spec| spec.name());
        let set = set.filter(|name| !is_relied_on(name, current));
        let stale: Vec<_> = set.filter(|name| changes.iter().all(|it| it.0 != *name)).collect();
        changes.extend(stale.into_iter().map(|name| (name.to_owned(), None)));
    }
    Ok(changes)
}

/// Whether a feature that Kafka lacks is on, and relies on this one of Kafka's configs.
fn is_relied_on(name: &str, current: &[ScopedConfig]) -> bool {
    let is_on = |feature| {
        current.iter().any(|config| config.spec.name() == feature && config.value() == "true")
    };
    match name {
        "max.message.bytes" => is_on("queue.protection"),
        "cleanup.policy" => is_on("key.index") || is_on("key.versions"),
        _ => false,
    }
}

/// Whether a Kafka client sees the config as explicitly set on `resource`, rather than inherited.
fn is_set_on(resource: Resource<'_>, config: &ScopedConfig) -> bool {
    match resource {
        Resource::Topic(_) => config.topic.is_some(),
        Resource::DefaultBroker => {
            config.cluster.is_some() && broker_name(config.spec.name()).is_some()
        }
        Resource::Broker(_) => false,
    }
}

/// Returns the config's value after `edit`, or `None` if the edit deletes the override.
fn new_value(config: &ScopedConfig, edit: &Edit<'_>) -> Result<Option<String>, Error> {
    let Edit { name, operation, value } = *edit;
    let (current, is_list) = (config.kafka_value(), config.spec.value_type() == ConfigType::List);
    Ok(Some(match (operation, value) {
        (DELETE, _) => return Ok(None),
        (SET | APPEND | SUBTRACT, None) => return Err(invalid(format!("{name} has no value"))),
        (SET, Some(value)) => value.to_owned(),
        (APPEND | SUBTRACT, _) if !is_list => {
            let message = format!("cannot append to or subtract from {name}, which is not a list");
            return Err(Error::new(ErrorCode::InvalidConfig, message));
        }
        (APPEND, Some(value)) => format!("{current},{value}"),
        (SUBTRACT, Some(value)) => {
            let mut kept: BTreeSet<_> = items(&current).collect_tree();
            items(value).for_each(|item| _ = kept.remove(item));
            Vec::from_iter(items(&current).filter(|item| kept.contains(item))).join(",")
        }
        _ => return Err(invalid(format!("unknown operation {operation} on {name}"))),
    }))
}

fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim)
}

fn read_only(name: &str) -> Error {
    invalid(match topic_name(name) {
        Some(_) => format!("{name} cannot differ between brokers: set it as a cluster default"),
        None => format!(
            "broker config {name:.100} cannot be changed while the broker runs: only the defaults \
             of topic configs can"
        ),
    })
}
