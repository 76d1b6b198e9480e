//! Creates a mirror's topics, and follows their partition counts and configs.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::FutureExt;
use tidelog_core::Error;
use tidelog_core::features::Internals;
use tidelog_core::security::audit::changes::Change;
use tidelog_kafka_wire::code;
use tidelog_metadata::{Command, ConfigChange, ConfigScope, MirrorChange, ScopedConfig, Section};
use tidelog_proto::v1::{MirrorPartition, MirrorTopic};
use tidelog_types::inventory::Kind;
use tidelog_types::{TopicId, Tree};
use tracing::info;

use super::configs::{self, Resource, differences, is_retention, may_remove_more};
use super::selection::{Planned, Selection};
use super::{Run, write_modes};
use crate::ledger::propose;
use crate::link::Link;
use crate::seeds::Seed;
use crate::source::{Layout, check};
use crate::{ledger, status};

/// The configs of a new copy if the source denies `DescribeConfigs`. They keep every record, because
/// this cluster's defaults could remove records that the source keeps.
const KEEP_ALL: [(&str, &str); 3] =
    [("cleanup.policy", "delete"), ("retention.ms", "-1"), ("retention.bytes", "-1")];

pub(super) async fn copy(run: &Run<'_>, layout: &Layout) -> Result<(), Error> {
    let link = run.link;
    release_own_records(run).await?;
    let machine = link.cluster.machine();
    let selection = plan(run, layout).await?;
    for topic in selection.expired.iter().filter_map(|id| machine.topic(*id)) {
        let name = topic.name.as_str();
        run.about(Kind::Partitions)
            .of_topic(name)
            .apply(format!("the expiry of topic {name}"), delete(link, topic.id, name).boxed())
            .await;
    }
    for topic in &selection.planned {
        let name = &topic.name;
        let Some(local) = topic.local.and_then(|id| machine.topic(id)) else {
            run.about(Kind::Partitions)
                .of_topic(name)
                .apply(format!("topic {name}"), create(link, topic).boxed())
                .await;
            continue;
        };
        if local.partitions.len() < topic.partitions as usize {
            run.about(Kind::Partitions)
                .of_topic(name)
                .apply(
                    format!("the partition count of topic {name}"),
                    grow(link, local.id, topic).boxed(),
                )
                .await;
        }
        if !topic.configs.is_empty() {
            let keys = Vec::from_iter(topic.configs.iter().map(|(key, _)| key.as_str())).join(", ");
            run.about(Kind::TopicConfigs)
                .of_topic(name)
                .apply(format!("{keys} of topic {name}"), configure(link, local.id, topic).boxed())
                .await;
        }
    }
    write_modes::copy(run, &selection).await?;
    check_copies(run, &selection).await?;
    let is_copy = |name: &str| {
        link.cluster.machine().topic_by_name(name).is_some_and(|topic| link.copies(topic.id))
    };
    run.record(Section::OwnConfigs, ledger::removed(&run.ledger, Section::OwnConfigs, is_copy))
        .await
}

/// Selects the topics, reads their configs, and reports those that are blocked.
pub(crate) async fn plan(run: &Run<'_>, layout: &Layout) -> Result<Selection, Error> {
    let mut selection = Selection::read(run, layout).await?;
    selection.report_blocked(run, layout).await;
    let selected = std::mem::take(&mut selection.planned);
    let names = selected.iter().map(|topic| topic.name.clone()).collect();
    let described = configs::describe(run.link, layout, Resource::Topic, names).await?;
    let machine = run.link.cluster.machine();
    let mut lacking = BTreeSet::new();
    for mut topic in selected {
        let name = topic.name.clone();
        let scope = run.about(Kind::TopicConfigs).of_topic(&name);
        let local = machine
            .scoped_configs(topic.local.map_or(ConfigScope::Cluster, ConfigScope::Topic))
            .unwrap_or_default();
        let Some(result) = described.get(&name) else {
            scope.fail(format_args!("the source has not described the configs of topic {name}"));
            continue;
        };
        match result.error_code {
            code::NONE => topic.configs = differences(&result.configs, &local, &mut lacking),
            // The same broker has just listed the topic, so it was deleted since.
            code::UNKNOWN_TOPIC_OR_PARTITION => continue,
            code::TOPIC_AUTHORIZATION_FAILED => {
                scope.note(format_args!("the configs of topic {name} are not copied, because the source denies DescribeConfigs: set its retention and compaction here, which takes effect with the promotion"));
                if topic.local.is_none() {
                    topic.configs =
                        KEEP_ALL.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
                }
            }
            other => {
                scope.check(check(other, format_args!("describe the configs of topic {name}")));
                continue;
            }
        }
        keep_own_configs(run, &mut topic, &local);
        selection.planned.push(topic);
    }
    if !lacking.is_empty() {
        run.about(Kind::TopicConfigs).note(format_args!(
            "Tidelog lacks these topic configs: {}",
            Vec::from_iter(lacking).join(", ")
        ));
    }
    Ok(selection)
}

fn keep_own_configs(run: &Run<'_>, topic: &mut Planned, local: &[ScopedConfig]) {
    let Some(id) = topic.local else {
        let own = run
            .ledger
            .get(Section::OwnConfigs, &topic.name)
            .and_then(|json| serde_json::from_str(json).ok());
        let own: BTreeMap<String, String> = own.unwrap_or_default();
        topic.configs.retain(|(name, _)| !own.contains_key(name));
        return topic.configs.extend(own);
    };
    if run.link.settings.has_own_retention {
        topic.configs.retain(|(name, _)| !is_retention(name));
    }
    if run.link.ledger().has(Section::OwnRecords, &id.to_string()) {
        topic.configs.retain(|(name, value)| !may_remove_more(local, name, value));
        run.about(Kind::Offsets)
            .of_topic(&topic.name)
            .note(own_records_note(&run.link.name, &topic.name));
    }
}

pub(crate) fn own_records_note(mirror: &str, topic: &str) -> String {
    format!(
        "topic {topic} has records that only this cluster has, so it follows no trim, shorter retention or new cleanup.policy until they expire or you run `tidelog mirror accept {mirror} history:{topic}`"
    )
}

/// Lets a rejoined topic follow its source fully, once the records that only it had are gone or given up.
async fn release_own_records(run: &Run<'_>) -> Result<(), Error> {
    let ids =
        Vec::from_iter(run.ledger.section(Section::OwnRecords).flat_map(|(id, _)| id.parse()));
    if ids.is_empty() {
        return Ok(());
    }
    let mut topics = status::survey(&run.link.core, &run.link.cluster, "", &ids).await.topics;
    topics.retain(|topic| {
        let ends: Option<Vec<i64>> = run
            .ledger
            .get(Section::OwnRecords, &topic.topic_id)
            .and_then(|json| serde_json::from_str(json).ok());
        let has_any = |(partition, end): (&MirrorPartition, i64)| {
            partition.log.is_none_or(|log| log.start < end)
        };
        !run.is_accepted(&format!("history:{}", topic.name))
            && topic.partitions.iter().zip(ends.unwrap_or_default()).any(has_any)
    });
    let kept = BTreeSet::from_items(topics.into_iter().map(|topic| topic.topic_id));
    run.record(
        Section::OwnRecords,
        ledger::removed(&run.ledger, Section::OwnRecords, |id| !kept.contains(id)),
    )
    .await
}

/// Reports the copies that have stopped as deleted although the source has their topics, and releases the
/// seeds that are no longer needed.
async fn check_copies(run: &Run<'_>, selection: &Selection) -> Result<(), Error> {
    let link = run.link;
    let ids = link.cluster.machine().mirrors().unpromoted(&link.name);
    let copies = status::survey(&link.core, &link.cluster, "", &ids).await.topics;
    let is_planned = |name: &str| selection.planned.iter().any(|topic| topic.name == name);
    for MirrorTopic { name, .. } in copies.iter().filter(|copy| status::is_deleted(copy)) {
        if is_planned(name) {
            run.about(Kind::Records).of_topic(name).fail(format_args!(
                "the copy of topic {name} has stopped as deleted, but the source has the topic: run `tidelog mirror resume {}`",
                link.name
            ));
        }
    }
    let is_wanted = |name: &str| is_planned(name) || selection.blocked.contains_key(name);
    let is_spent =
        |id: &str| !id.parse().is_ok_and(|id| Seed::is_needed(link, id, &copies, is_wanted));
    run.record(Section::Seeds, ledger::removed(&run.ledger, Section::Seeds, is_spent)).await
}

async fn delete(link: &Link, id: TopicId, name: &str) -> Result<(), Error> {
    let audit = Change::topic("DeleteTopic", name, format_args!("mirror={}", link.name));
    let command = Command::DeleteTopic { topic: id };
    link.core.own_session().audited([audit], propose(&link.cluster, &command)).await?;
    info!(mirror = link.name, topic = name, "deleted the copy of an expired queue");
    Ok(())
}

async fn create(link: &Link, topic: &Planned) -> Result<(), Error> {
    let creation = MirrorChange::CreateTopic {
        topic: TopicId(link.core.env.random_uuid().as_u128()),
        source_id: topic.source_id,
        name: topic.name.clone(),
        partitions: topic.partitions,
        configs: topic.configs.clone(),
        unreachable: link.cluster.unsuitable_brokers(None),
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

async fn grow(link: &Link, id: TopicId, topic: &Planned) -> Result<(), Error> {
    let partitions = topic.partitions;
    let unreachable = link.cluster.unsuitable_brokers(None);
    propose(
        &link.cluster,
        &Command::AddPartitions { topic: id, partitions, rotation: partitions, unreachable },
    )
    .await?;
    info!(mirror = link.name, topic = topic.name, partitions, "added partitions to a mirror topic");
    Ok(())
}

async fn configure(link: &Link, id: TopicId, topic: &Planned) -> Result<(), Error> {
    let Planned { name, configs, .. } = topic;
    let changes = configs
        .iter()
        .cloned()
        .map(|(key, value)| ConfigChange { key, value: Some(value) })
        .collect();
    propose(&link.cluster, &Command::SetConfigs { scope: ConfigScope::Topic(id), changes }).await?;
    info!(mirror = link.name, topic = name, ?configs, "changed the configs of a mirror topic");
    Ok(())
}
