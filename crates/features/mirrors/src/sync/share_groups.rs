//! Reads Kafka's share groups as queues, and copies the configs of share groups.
//!
//! Kafka reveals only where a group starts in each partition. Later records that it has finished repeat.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::FutureExt;
use tidelog_core::Error;
use tidelog_core::request::group_name;
use tidelog_kafka_wire::code;
use tidelog_kafka_wire::messages::DescribeShareGroupOffsetsRequest;
use tidelog_kafka_wire::messages::describe_share_group_offsets::{RequestGroup, ResponsePartition};
use tidelog_metadata::{QueueChange, Section};
use tidelog_proto::v1::QueueCheckpoint;
use tidelog_queues::QualifiedName;
use tidelog_queues::calls::mirrored::{Definition, ShareConfigs, Topology};
use tidelog_queues::calls::share_groups::CONFIG_DEFAULTS;
use tidelog_types::inventory::Kind;
use tidelog_types::{CollectTree, Tree};

use super::configs::{self, Resource};
use super::{Pass, Run, pattern, source_groups};
use crate::source::{Layout, check, failed};
use crate::sync::source_queues::{SourceQueue, SourceQueues, change, key};

/// A group's start offsets in the copied topics.
type Starts = BTreeMap<String, Vec<ResponsePartition>>;

pub(super) async fn read(run: &Run<'_>, layout: &Layout) -> Result<SourceQueues, Error> {
    let scope = run.about(Kind::QueueProgress);
    let pattern = pattern("groups", &run.link.settings.groups)?;
    let machine = run.link.cluster.machine();
    let mut unread = Vec::from_iter(machine.queues().all().filter(|queue| {
        queue.is_of_share_group()
            && run.link.copies(queue.topic)
            && run.ledger.has(Section::Queues, &key(&queue.name))
    }));
    let mut groups = source_groups::list(run, Kind::Queues, layout).await;
    groups.retain(|_, group| group.is_share_group);
    let known = unread.iter().map(|queue| queue.group.to_string()).collect();
    source_groups::add_unlisted(run, Kind::Queues, layout, &mut groups, known).await;
    let mut source = SourceQueues::default();
    for (id, group) in &groups {
        let ask = |why: &str| {
            scope.ask(&format!("group:{id}"), format_args!("the progress of share group {id} is not copied, so it would skip its backlog: {why}"))
        };
        let read = async {
            let starts = starts(run, &group.coordinator, id).await?;
            if !starts.is_empty() && !pattern.is_match(id) {
                ask("it does not match --groups");
                return Ok(());
            } else if !starts.is_empty() {
                add(run, layout, id, starts, &mut source).await?;
                if group.has_members && run.pass == Pass::Final {
                    scope.note(format_args!(
                        "share group {id} still has members at the source, whose later work repeats"
                    ));
                }
            }
            unread.retain(|queue| queue.group.as_str() != id);
            Ok::<_, Error>(())
        };
        match read.await {
            Ok(()) => {}
            // The copy has earlier progress, which skips nothing.
            Err(error) if unread.iter().any(|queue| queue.group.as_str() == id) => {
                scope.fail(error.message)
            }
            Err(error) if pattern.is_match(id) => ask(&error.message),
            Err(error) => scope.note(format_args!(
                "share group {id} is not copied, and may use the copied topics: {}",
                error.message
            )),
        }
    }
    source.unread = unread.into_iter().map(|queue| queue.name.clone()).collect_tree();
    Ok(source)
}

async fn starts(run: &Run<'_>, coordinator: &str, id: &str) -> Result<Starts, Error> {
    let check = |code| check(code, format_args!("return the offsets of share group {id}"));
    let request = DescribeShareGroupOffsetsRequest {
        groups: vec![RequestGroup { group_id: id.to_owned(), topics: None }],
    };
    let group = run.link.call(coordinator, &request).await?.groups.pop();
    let group =
        group.ok_or_else(|| failed(format!("the source's response lacks share group {id}")))?;
    if group.error_code != code::GROUP_ID_NOT_FOUND {
        check(group.error_code)?;
    }
    let machine = run.link.cluster.machine();
    let copies = group.topics.into_iter().filter(|topic| {
        machine.topic_by_name(&topic.topic_name).is_some_and(|local| run.link.copies(local.id))
    });
    let starts = Starts::from_items(copies.map(|topic| (topic.topic_name, topic.partitions)));
    starts.values().flatten().try_for_each(|partition| check(partition.error_code))?;
    Ok(starts)
}

async fn add(
    run: &Run<'_>,
    layout: &Layout,
    id: &str,
    starts: Starts,
    source: &mut SourceQueues,
) -> Result<(), Error> {
    let described =
        configs::describe(run.link, layout, Resource::Group, vec![id.to_owned()]).await?.remove(id);
    let machine = run.link.cluster.machine();
    let configs = match described.filter(|result| result.error_code == code::NONE) {
        Some(result) => {
            let values =
                result.configs.into_iter().filter_map(|config| Some((config.name, config.value?)));
            values
                .filter(|(name, value)| {
                    CONFIG_DEFAULTS.iter().any(|(known, default)| known == name && default != value)
                })
                .collect_tree()
        }
        None => {
            run.about(Kind::Queues).note(format_args!("the configs of share group {id} are not copied, because the source denies DescribeConfigs"));
            machine.queues().share_group_configs(id).cloned().unwrap_or_default()
        }
    };
    // A partition that the group has never fetched has no start yet.
    let unset = if configs.contains_key("share.auto.offset.reset") { 0 } else { i64::MAX };
    for (topic, partitions) in starts {
        let Some(local) = machine.topic_by_name(&topic) else { continue };
        let checkpoints = partitions.into_iter().map(|partition| {
            let next_offset =
                if partition.start_offset < 0 { unset } else { partition.start_offset };
            (
                partition.partition_index.cast_unsigned(),
                QueueCheckpoint { next_offset, ..Default::default() },
            )
        });
        let definition = Definition::of_share_group(id, &configs, &topic, local.id)?;
        source.queues.push(SourceQueue {
            id: 0,
            topic,
            definition,
            checkpoints: checkpoints.collect_tree(),
        });
    }
    source.share_groups.insert(id.to_owned(), configs);
    Ok(())
}

/// The configs of a Tidelog source's groups that match, have one of `queues`, or were copied before.
pub(super) fn select(
    run: &Run<'_>,
    queues: &[SourceQueue],
    topology: &Topology,
) -> Result<BTreeMap<String, ShareConfigs>, Error> {
    let pattern = pattern("groups", &run.link.settings.groups)?;
    let with_queue =
        BTreeSet::from_items(queues.iter().map(|queue| queue.definition.queue.group.as_str()));
    let ids = topology
        .share_groups
        .keys()
        .map(String::as_str)
        .filter(|id| pattern.is_match(id) || with_queue.contains(id));
    let ids = ids.chain(run.ledger.section(Section::ShareGroups).map(|(id, _)| id));
    Ok(ids
        .map(|id| (id.to_owned(), topology.share_groups.get(id).cloned().unwrap_or_default()))
        .collect_tree())
}

pub(super) async fn configure(
    run: &Run<'_>,
    groups: &BTreeMap<String, ShareConfigs>,
) -> Result<(), Error> {
    let mut entries = Vec::new();
    for (id, configs) in groups {
        let local = run
            .link
            .cluster
            .machine()
            .queues()
            .share_group_configs(id)
            .cloned()
            .unwrap_or_default();
        let store = async {
            change(
                run.link,
                QueueChange::ConfigureShareGroup(group_name(id)?, configs.clone()),
                &QualifiedName::new("", id),
            )
            .await
        };
        if local == *configs
            || run
                .about(Kind::Queues)
                .apply(format!("the configs of share group {id}"), store.boxed())
                .await
        {
            entries.push((id.clone(), (!configs.is_empty()).then(String::new)));
        }
    }
    run.record(Section::ShareGroups, entries).await
}
