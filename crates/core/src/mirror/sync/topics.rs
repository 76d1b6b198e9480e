//! Creates a mirror's topics, and follows their partition counts and configs.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_kafka::code;
use tidelog_kafka::messages::DescribeConfigsRequest;
use tidelog_kafka::messages::describe_configs::{DescribeConfigsResource, DescribeConfigsResult};
use tidelog_proto::v1::ExportToMirrorRequest;
use tidelog_state::metadata::{Command, ConfigChange, ConfigScope, Machine, MirrorChange};
use tidelog_types::TopicId;
use tracing::info;

use super::configs::differences;
use super::{Findings, pattern};
use crate::Error;
use crate::mirror::link::{Link, propose};
use crate::mirror::source::{Layout, check};

const TOPIC_RESOURCE: i8 = 2;
const TOPICS_PER_REQUEST: usize = 100;

/// A source topic that the mirror copies.
#[derive(Debug)]
pub(in crate::mirror) struct Planned {
    pub(in crate::mirror) name: String,
    pub(in crate::mirror) partitions: u32,
    source_id: u128,
    /// Its copy, if that exists.
    local: Option<TopicId>,
    /// The configs that differ here.
    configs: Vec<(String, String)>,
}

pub(super) async fn copy(
    link: &Link,
    layout: &Layout,
    findings: &mut Findings,
) -> Result<(), Error> {
    for topic in plan(link, layout, findings).await? {
        let applied = match topic.local {
            Some(id) => update(link, id, &topic).await,
            None => create(link, &topic).await,
        };
        if let Err(error) = applied {
            findings.problem(format_args!("topic {}: {}", topic.name, error.message));
        }
    }
    Ok(())
}

/// Lists the topics that the mirror has or would create.
pub(in crate::mirror) async fn plan(
    link: &Link,
    layout: &Layout,
    findings: &mut Findings,
) -> Result<Vec<Planned>, Error> {
    let machine = link.cluster.machine();
    let mut selected = select(link, &machine, layout, findings)?;
    if let Ok(native) = link.source.native() {
        for name in native.call(&ExportToMirrorRequest::default()).await?.temporary_topics {
            if selected.get(&name).is_some_and(|topic| topic.local.is_none()) {
                selected.remove(&name);
                findings.note("exclusive and auto-delete queues are not copied");
            }
        }
    }
    let names: Vec<_> = selected.keys().cloned().collect();
    let mut planned = Vec::new();
    let mut lacking = BTreeSet::new();
    for names in names.chunks(TOPICS_PER_REQUEST) {
        for result in describe_configs(link, layout, names).await? {
            let Some(mut topic) = selected.remove(&result.resource_name) else { continue };
            if result.error_code == code::UNKNOWN_TOPIC_OR_PARTITION {
                // The same broker has just listed the topic, so it was deleted since.
                continue;
            } else if result.error_code != code::NONE {
                findings.record(check(
                    result.error_code,
                    format_args!("describe the configs of topic {}", topic.name),
                ));
                continue;
            }
            let local = machine
                .scoped_configs(topic.local.map_or(ConfigScope::Cluster, ConfigScope::Topic));
            topic.configs = differences(&result.configs, &local.unwrap_or_default(), &mut lacking);
            if link.settings.has_own_retention && topic.local.is_some() {
                topic.configs.retain(|(name, _)| !name.starts_with("retention."));
            }
            planned.push(topic);
        }
    }
    for name in selected.keys() {
        findings.problem(format_args!("the source has not described the configs of topic {name}"));
    }
    if !lacking.is_empty() {
        findings.note(format_args!(
            "Tidelog lacks these topic configs: {}",
            Vec::from_iter(lacking).join(", ")
        ));
    }
    Ok(planned)
}

fn select(
    link: &Link,
    machine: &Machine,
    layout: &Layout,
    findings: &mut Findings,
) -> Result<BTreeMap<String, Planned>, Error> {
    let pattern = pattern("topics", &link.settings.topics)?;
    let mirror = machine.mirrors().all().get(&link.name);
    let mut selected = BTreeMap::new();
    for (name, topic) in layout.topics.iter().filter(|(_, topic)| !topic.partitions.is_empty()) {
        let local = machine.topic_by_name(name).map(|local| local.id);
        let mode =
            local.and_then(|id| machine.mirrors().mode(id)).filter(|mode| mode.mirror == link.name);
        let is_selected = match local.zip(mode) {
            Some((id, mode)) => {
                machine.mirrors().copying(id).is_some()
                    && layout.why_gone(name, mode.source_id).is_none()
            }
            None if topic.is_internal || name.starts_with("__") || !pattern.is_match(name) => false,
            None if local.is_some() => {
                findings.note(format_args!(
                    "topic {name} is not copied, because it already exists here"
                ));
                false
            }
            None => mirror.is_none_or(|mirror| !mirror.promoted.contains(name.as_str())),
        };
        if is_selected {
            let partitions = topic.partitions.len() as u32;
            let planned = Planned {
                name: name.clone(),
                partitions,
                source_id: topic.topic_id.0,
                local,
                configs: Vec::new(),
            };
            selected.insert(name.clone(), planned);
        }
    }
    if !layout.topics.keys().any(|name| pattern.is_match(name)) {
        findings.note("the pattern matches no topic that the source lets the mirror describe");
    }
    Ok(selected)
}

async fn describe_configs(
    link: &Link,
    layout: &Layout,
    names: &[String],
) -> Result<Vec<DescribeConfigsResult>, Error> {
    let resource = |name: &String| DescribeConfigsResource {
        resource_type: TOPIC_RESOURCE,
        resource_name: name.clone(),
        configuration_keys: None,
    };
    let request = DescribeConfigsRequest {
        resources: names.iter().map(resource).collect(),
        ..Default::default()
    };
    Ok(link.call(&layout.contact, &request).await?.results)
}

async fn create(link: &Link, topic: &Planned) -> Result<(), Error> {
    let creation = MirrorChange::CreateTopic {
        topic: TopicId(link.core.env.random_uuid().as_u128()),
        source_id: topic.source_id,
        name: topic.name.clone(),
        partitions: topic.partitions,
        configs: topic.configs.clone(),
        unreachable: link.cluster.dead_brokers(),
    };
    link.change(creation).await?;
    info!(
        mirror = link.name,
        topic = topic.name,
        partitions = topic.partitions,
        "created a mirror topic"
    );
    Ok(())
}

async fn update(link: &Link, id: TopicId, topic: &Planned) -> Result<(), Error> {
    let Planned { name, partitions, configs, .. } = topic;
    let machine = link.cluster.machine();
    // A failover does not wait for this pass.
    let Some(local) = machine.mirrors().copying(id).and(machine.topic(id)) else { return Ok(()) };
    if local.partitions.len() < *partitions as usize {
        let unreachable = link.cluster.dead_brokers();
        propose(
            &link.cluster,
            &Command::AddPartitions {
                topic: id,
                partitions: *partitions,
                rotation: *partitions,
                unreachable,
            },
        )
        .await?;
        info!(mirror = link.name, topic = name, partitions, "added partitions to a mirror topic");
    }
    if !configs.is_empty() {
        let changes = configs
            .iter()
            .cloned()
            .map(|(key, value)| ConfigChange { key, value: Some(value) })
            .collect();
        propose(&link.cluster, &Command::SetConfigs { scope: ConfigScope::Topic(id), changes })
            .await?;
        info!(mirror = link.name, topic = name, ?configs, "changed the configs of a mirror topic");
    }
    Ok(())
}
