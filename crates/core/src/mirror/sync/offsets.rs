//! Copies the committed offsets of a source's consumer groups.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use tidelog_kafka::ApiKey;
use tidelog_kafka::messages::offset_fetch::OffsetFetchRequestGroup;
use tidelog_kafka::messages::{FindCoordinatorRequest, ListGroupsRequest, OffsetFetchRequest};
use tidelog_proto::v1::{CopiedOffset, CopyOffsetsRequest};

use super::{Findings, Logs, Pass, pattern};
use crate::mirror::link::Link;
use crate::mirror::source::{Layout, check, failed};
use crate::{Error, groups};

/// The first version of `OffsetFetch` that takes several groups.
const BATCHED_VERSION: i16 = 8;
const GROUPS_PER_REQUEST: usize = 100;
const OFFSETS_PER_COMMAND: usize = 1_000;

/// The groups that had offsets in the last pass. No broker lists a group while its coordinator fails
/// over, and the last pass before a promotion must not miss it.
pub(super) type Memory = BTreeSet<String>;

/// A group at the source.
#[derive(Debug)]
pub(in crate::mirror) struct SourceGroup {
    coordinator: String,
    has_members: bool,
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

pub(super) async fn copy(
    link: &Link,
    layout: &Layout,
    logs: &Logs,
    known: &mut Memory,
    pass: Pass,
    findings: &mut Findings,
) -> Result<(), Error> {
    if link.settings.groups.is_empty() || logs.is_empty() {
        return Ok(());
    }

    let groups = list(link, layout, findings).await?;
    let mut by_coordinator = BTreeMap::<String, Vec<String>>::new();
    for (id, group) in &groups {
        by_coordinator.entry(group.coordinator.clone()).or_default().push(id.clone());
    }
    let pattern = pattern("groups", &link.settings.groups)?;
    for id in
        Vec::from_iter(known.iter().filter(|id| !groups.contains_key(*id) && pattern.is_match(id)))
    {
        let found = find_coordinator(link, layout, id).await;
        findings
            .record(found.map(|coordinator| {
                by_coordinator.entry(coordinator).or_default().push(id.clone())
            }));
    }
    for (coordinator, ids) in by_coordinator {
        let fetched = fetch(link, &coordinator, &ids, logs, pass, findings).await;
        for (id, offsets) in
            fetched.map_err(|error| findings.problem(error.message)).unwrap_or_default()
        {
            if offsets.is_empty() {
                known.remove(&id);
                continue;
            } else if pass == Pass::Final && groups.get(&id).is_some_and(|group| group.has_members)
            {
                findings.note(format_args!(
                    "group {id} still has members at the source, whose later commits are not copied"
                ));
            }
            store(link, &id, &offsets, findings).await;
            known.insert(id);
        }
    }
    Ok(())
}

/// Lists the groups that match the mirror's pattern. Each broker lists those that it coordinates.
pub(in crate::mirror) async fn list(
    link: &Link,
    layout: &Layout,
    findings: &mut Findings,
) -> Result<BTreeMap<String, SourceGroup>, Error> {
    let pattern = pattern("groups", &link.settings.groups)?;
    let request = ListGroupsRequest::default();
    let calls = Vec::from_iter(layout.brokers.values().map(|address| link.call(address, &request)));
    let mut groups = BTreeMap::new();
    for (address, response) in layout.brokers.values().zip(join_all(calls).await) {
        findings.record(response.and_then(|response| {
            for group in response.groups {
                if !group.group_id.is_empty()
                    && group.protocol_type != "share"
                    && pattern.is_match(&group.group_id)
                {
                    let has_members = !matches!(&*group.group_state, "" | "Empty" | "Dead");
                    groups.insert(
                        group.group_id,
                        SourceGroup { coordinator: address.clone(), has_members },
                    );
                }
            }
            check(response.error_code, "list its groups")
        }));
    }
    Ok(groups)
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

/// Returns the offsets of those groups that the coordinator serves.
async fn fetch(
    link: &Link,
    coordinator: &str,
    ids: &[String],
    logs: &Logs,
    pass: Pass,
    findings: &mut Findings,
) -> Result<BTreeMap<String, Vec<CopiedOffset>>, Error> {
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
            require_stable: pass == Pass::Final,
        };
        let response = connection.call(&request).await?;
        for id in ids {
            let limited = match response.groups.iter().find(|group| group.group_id == *id) {
                Some(group) => limit(id, group.error_code, committed!(group.topics), logs, pass),
                None if is_batched => {
                    Err(failed(format!("the source's response lacks group {id}")))
                }
                None => limit(id, response.error_code, committed!(response.topics), logs, pass),
            };
            findings.record(limited.map(|offsets| _ = all.insert(id.clone(), offsets)));
        }
    }
    link.source.release(connection);
    Ok(all)
}

/// Keeps the offsets of mirror topics, and limits them to the end of the copy. A consumer beyond
/// that end would reset its position.
fn limit<'a>(
    id: &str,
    error_code: i16,
    committed: impl Iterator<Item = Committed<'a>>,
    logs: &Logs,
    pass: Pass,
) -> Result<Vec<CopiedOffset>, Error> {
    let check = |code| check(code, format_args!("return the offsets of group {id}"));
    check(error_code)?;
    let mut offsets = Vec::new();
    for Committed { topic, partition, offset, metadata, error_code } in committed {
        let partition = partition.cast_unsigned();
        let Some(log) = logs.get(topic).and_then(|logs| logs.get(partition as usize)) else {
            continue;
        };
        check(error_code)?;
        match (log, u64::try_from(offset)) {
            (Some(log), Ok(offset)) => offsets.push(CopiedOffset {
                topic: topic.to_owned(),
                partition,
                offset: offset.min(log.end.0),
                metadata: metadata.unwrap_or_default().to_owned(),
            }),
            (None, _) if pass == Pass::Final => {
                return Err(failed(format!("{topic}/{partition} has no leader in this cluster")));
            }
            _ => {}
        }
    }
    Ok(offsets)
}

async fn store(link: &Link, id: &str, offsets: &[CopiedOffset], findings: &mut Findings) {
    for offsets in offsets.chunks(OFFSETS_PER_COMMAND) {
        let request = CopyOffsetsRequest { group_id: id.to_owned(), offsets: offsets.to_vec() };
        match groups::to_coordinator(&link.core.own_session(), request).await {
            Ok(response) if response.skipped.is_empty() => {}
            Ok(response) => findings
                .note(format_args!("group {id} keeps its own offsets: {}", response.skipped)),
            Err(error) => findings
                .problem(format_args!("cannot store the offsets of group {id}: {}", error.message)),
        }
    }
}
