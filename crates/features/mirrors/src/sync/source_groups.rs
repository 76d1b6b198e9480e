//! Reads a source's groups and their committed offsets.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use tidelog_core::Error;
use tidelog_kafka_wire::ApiKey;
use tidelog_kafka_wire::messages::offset_fetch::OffsetFetchRequestGroup;
use tidelog_kafka_wire::messages::{FindCoordinatorRequest, ListGroupsRequest, OffsetFetchRequest};
use tidelog_metadata::Section;
use tidelog_types::inventory::Kind;

use super::{Pass, Run, pattern};
use crate::link::Link;
use crate::source::{Layout, check, failed};

/// The first version of `OffsetFetch` that takes several groups.
const BATCHED_VERSION: i16 = 8;
const GROUPS_PER_REQUEST: usize = 100;

/// A group's offsets with their metadata, by topic and partition.
pub(super) type Offsets = BTreeMap<String, BTreeMap<u32, (u64, String)>>;

/// A group at the source.
#[derive(Debug)]
pub(crate) struct SourceGroup {
    pub(super) coordinator: String,
    pub(super) is_share_group: bool,
    pub(super) has_members: bool,
}

/// One partition of an `OffsetFetch` response.
struct Committed<'a> {
    topic: &'a str,
    partition: i32,
    offset: i64,
    metadata: Option<&'a str>,
    error_code: i16,
}

/// Flattens the topics of a response, whose types differ between versions.
macro_rules! committed {
    ($topics:expr) => {
        $topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|partition| Committed {
                topic: &topic.name,
                partition: partition.partition_index,
                offset: partition.committed_offset,
                metadata: partition.metadata.as_deref(),
                error_code: partition.error_code,
            })
        })
    };
}

/// The offsets in copied topics of the consumer groups that match, and of those that were copied before.
/// Asks for consent to any other group that has such offsets.
pub(super) async fn read(
    run: &Run<'_>,
    layout: &Layout,
) -> Result<BTreeMap<String, Offsets>, Error> {
    let scope = run.about(Kind::GroupOffsets);
    let pattern = pattern("groups", &run.link.settings.groups)?;
    let mut groups = list(run, Kind::GroupOffsets, layout).await;
    groups.retain(|_, group| !group.is_share_group);
    let known = run
        .ledger
        .section(Section::Groups)
        .map(|(id, _)| id.to_owned())
        .filter(|id| pattern.is_match(id))
        .collect();
    add_unlisted(run, Kind::GroupOffsets, layout, &mut groups, known).await;
    let mut by_coordinator = BTreeMap::<&str, Vec<String>>::new();
    for (id, group) in &groups {
        by_coordinator.entry(&group.coordinator).or_default().push(id.clone());
    }
    let mut all = BTreeMap::new();
    for (coordinator, ids) in by_coordinator {
        for (id, offsets) in scope.check(fetch(run, coordinator, &ids).await).unwrap_or_default() {
            if pattern.is_match(&id) {
                all.extend(scope.check(offsets).map(|offsets| (id, offsets)));
            } else {
                report_unmatched(run, &id, offsets);
            }
        }
    }
    for (id, offsets) in &all {
        if run.pass == Pass::Final && !offsets.is_empty() && groups[id].has_members {
            scope.note(format_args!(
                "group {id} still has members at the source, whose later commits are not copied"
            ));
        }
    }
    Ok(all)
}

fn report_unmatched(run: &Run<'_>, id: &str, offsets: Result<Offsets, Error>) {
    let scope = run.about(Kind::GroupOffsets);
    match offsets {
        Ok(offsets) => offsets.keys().for_each(|topic| {
            scope.of_topic(topic).ask(
                &format!("group:{id}"),
                format_args!("the offsets of group {id} in topic {topic} are not copied, so it could skip its backlog: it does not match --groups"),
            );
        }),
        Err(error) => scope.note(format_args!(
            "group {id} is not copied, and may use the copied topics: {}",
            error.message
        )),
    }
}

/// Lists all groups. Each broker lists those that it coordinates.
pub(crate) async fn list(
    run: &Run<'_>,
    kind: Kind,
    layout: &Layout,
) -> BTreeMap<String, SourceGroup> {
    let request = ListGroupsRequest::default();
    let calls =
        Vec::from_iter(layout.brokers.values().map(|address| run.link.call(address, &request)));
    let mut groups = BTreeMap::new();
    for (address, response) in layout.brokers.values().zip(join_all(calls).await) {
        run.about(kind).check(response.and_then(|response| {
            for group in response.groups.into_iter().filter(|group| !group.group_id.is_empty()) {
                let has_members = !matches!(&*group.group_state, "" | "Empty" | "Dead");
                let is_share_group = group.protocol_type == "share";
                groups.insert(
                    group.group_id,
                    SourceGroup { coordinator: address.clone(), is_share_group, has_members },
                );
            }
            check(response.error_code, "list its groups")
        }));
    }
    groups
}

/// Adds the `known` groups. No broker lists a group while its coordinator fails over, so only the
/// coordinator can tell that one was deleted.
pub(super) async fn add_unlisted(
    run: &Run<'_>,
    kind: Kind,
    layout: &Layout,
    groups: &mut BTreeMap<String, SourceGroup>,
    known: Vec<String>,
) {
    for id in known {
        if !groups.contains_key(&id)
            && let Some(coordinator) =
                run.about(kind).check(find_coordinator(run.link, layout, &id).await)
        {
            groups.insert(
                id,
                SourceGroup {
                    coordinator,
                    is_share_group: kind == Kind::Queues,
                    has_members: false,
                },
            );
        }
    }
}

async fn find_coordinator(link: &Link, layout: &Layout, id: &str) -> Result<String, Error> {
    let request = FindCoordinatorRequest {
        key: id.to_owned(),
        key_type: 0,
        coordinator_keys: vec![id.to_owned()],
    };
    let response = link.call(&layout.contact, &request).await?;
    let batched = response.coordinators.first().map(|found| (found.error_code, found.node_id));
    let (error_code, broker) = batched.unwrap_or((response.error_code, response.node_id));
    check(error_code, format_args!("find the coordinator of group {id}"))?;
    layout
        .brokers
        .get(&broker)
        .cloned()
        .ok_or_else(|| failed(format!("group {id} has no coordinator at the source")))
}

/// Returns the offsets of each group, or why the coordinator does not serve it.
async fn fetch(
    run: &Run<'_>,
    coordinator: &str,
    ids: &[String],
) -> Result<BTreeMap<String, Result<Offsets, Error>>, Error> {
    let link = run.link;
    let mut connection = link.source.connect(&link.core, coordinator).await?;
    let is_batched = connection.version(ApiKey::OffsetFetch)? >= BATCHED_VERSION;
    let mut all = BTreeMap::new();
    for ids in ids.chunks(if is_batched { GROUPS_PER_REQUEST } else { 1 }) {
        let group =
            |id: &String| OffsetFetchRequestGroup { group_id: id.clone(), ..Default::default() };
        let groups = ids.iter().map(group).collect();
        let request = OffsetFetchRequest {
            group_id: ids[0].clone(),
            topics: None,
            groups,
            require_stable: run.pass == Pass::Final,
        };
        let response = connection.call(&request).await?;
        for id in ids {
            let offsets = match response.groups.iter().find(|group| group.group_id == *id) {
                Some(group) => of_copies(link, id, group.error_code, committed!(group.topics)),
                None if is_batched => {
                    Err(failed(format!("the source's response lacks group {id}")))
                }
                None => of_copies(link, id, response.error_code, committed!(response.topics)),
            };
            all.insert(id.clone(), offsets);
        }
    }
    link.source.release(connection);
    Ok(all)
}

fn of_copies<'a>(
    link: &Link,
    id: &str,
    error_code: i16,
    committed: impl Iterator<Item = Committed<'a>>,
) -> Result<Offsets, Error> {
    let check = |code| check(code, format_args!("return the offsets of group {id}"));
    if error_code != tidelog_kafka_wire::code::GROUP_ID_NOT_FOUND {
        check(error_code)?;
    }
    let machine = link.cluster.machine();
    let mut offsets = Offsets::new();
    for Committed { topic, partition, offset, metadata, error_code } in committed {
        if machine.topic_by_name(topic).is_some_and(|topic| link.copies(topic.id)) {
            check(error_code)?;
            if let Ok(offset) = u64::try_from(offset) {
                offsets.entry(topic.to_owned()).or_default().insert(
                    partition.cast_unsigned(),
                    (offset, metadata.unwrap_or_default().to_owned()),
                );
            }
        }
    }
    Ok(offsets)
}
