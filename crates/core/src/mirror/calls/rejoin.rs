//! `RejoinMirror`: turns a former source's topics into mirrors of their promoted copies.
//!
//! Nothing is truncated. A topic can rejoin if it ends at or before the first offset that the promoted
//! cluster has given to its own producers. Records inside the failover gap then exist only here.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_proto::v1::{
    self, MirrorTopic, OffsetRange, RejoinMirrorRequest, RejoinMirrorResponse, RejoinedTopic,
};
use tidelog_state::metadata::{Command, Machine, MirrorChange, MirrorSettings};
use tidelog_types::TopicId;
use tracing::info;

use super::create::check_settings;
use super::{audit, begin, settings_from_proto};
use crate::mirror::link::{Link, propose};
use crate::mirror::source::failed;
use crate::mirror::status::{self, PROMOTED, PROMOTING};
use crate::mirror::sync::{pattern, security};
use crate::{Error, Session};

/// The promoted copies by the id of their local topic, each with the mirror that has promoted it.
type Copies<'a> = BTreeMap<TopicId, (&'a v1::Mirror, &'a MirrorTopic)>;

pub(crate) async fn rejoin(
    session: &Session,
    request: RejoinMirrorRequest,
) -> Result<RejoinMirrorResponse, Error> {
    let cluster = begin(session, &request.name).await?;
    let rejoin = async {
        let known = cluster
            .machine()
            .mirrors()
            .all()
            .get(&request.name)
            .map(|mirror| mirror.settings.clone());
        let mut link =
            Link::with_settings(&session.core, &request.name, known.unwrap_or_default()).await?;
        link.settings.source_cluster = link.layout(Some(Vec::new())).await?.cluster_id;
        let native = link.source.native()?;
        link.check_cluster(&native.call(&v1::ExportToMirrorRequest::default()).await?.cluster_id)?;
        let mirrors = native.call(&v1::DescribeMirrorsRequest::default()).await?.mirrors;
        let copies = find_copies(&cluster.machine(), &mirrors, &request)?;
        let settings = settings(&link, &copies, &request)?;
        check_settings(session, &settings)?;
        follow(&link, &copies, settings, request.validate_only).await
    };
    session
        .audited(
            audit("RejoinMirror", &request.name, &request.topics, request.validate_only),
            rejoin,
        )
        .await
}

fn find_copies<'a>(
    machine: &Machine,
    mirrors: &'a [v1::Mirror],
    request: &RejoinMirrorRequest,
) -> Result<Copies<'a>, Error> {
    let mut copies = Copies::new();
    for (mirror, copy) in
        mirrors.iter().flat_map(|mirror| mirror.topics.iter().map(move |copy| (mirror, copy)))
    {
        let local = machine
            .topic_by_name(&copy.name)
            .filter(|local| local.id.to_string() == copy.source_topic_id);
        let is_wanted = request.topics.is_empty() || request.topics.contains(&copy.name);
        if let Some(local) =
            local.filter(|_| is_wanted && [PROMOTED, PROMOTING].contains(&&*copy.state))
        {
            copies.insert(local.id, (mirror, copy));
        }
    }
    let has_copy = |name: &&String| {
        machine.topic_by_name(name).is_some_and(|local| copies.contains_key(&local.id))
    };
    let what = match request.topics.iter().find(|name| !has_copy(name)) {
        Some(name) => format!("topic {name}"),
        None if copies.is_empty() => "any topic of this cluster".to_owned(),
        None => return Ok(copies),
    };
    Err(failed(format!("no mirror of the source has a promoted, writable copy of {what}")))
}

/// A new mirror copies what the promoted cluster has copied. It leaves out schemas, users and ACLs
/// while that cluster still copies them from here, or a deletion could be undone.
fn settings(
    link: &Link,
    copies: &Copies<'_>,
    request: &RejoinMirrorRequest,
) -> Result<MirrorSettings, Error> {
    let mut settings = link.settings.clone();
    if let Some((theirs, _)) = copies.values().next().filter(|_| settings.topics.is_empty()) {
        let mut wire = theirs.settings.clone().unwrap_or_default();
        if theirs.state != "finished" || !request.topics.is_empty() {
            wire = v1::MirrorSettings { groups: wire.groups, ..Default::default() };
        }
        settings = settings_from_proto(v1::MirrorSettings { own_retention: false, ..wire });
        settings.source_cluster.clone_from(&link.settings.source_cluster);
    }
    let pattern = pattern("topics", &settings.topics)?;
    let unmatched = copies.values().filter(|(_, copy)| !pattern.is_match(&copy.name));
    let mut alternatives =
        Vec::from_iter(unmatched.map(|(_, copy)| regex_lite::escape(&copy.name)));
    alternatives.extend(Some(settings.topics).filter(|topics| !topics.is_empty()));
    settings.topics = alternatives.join("|");
    Ok(settings)
}

async fn follow(
    link: &Link,
    copies: &Copies<'_>,
    settings: MirrorSettings,
    validate_only: bool,
) -> Result<RejoinMirrorResponse, Error> {
    let Link { core, cluster, name, .. } = link;
    let waiting = |waiting_for| Ok(RejoinMirrorResponse { waiting_for, topics: Vec::new() });
    if let Some((_, copy)) = copies.values().find(|(_, copy)| copy.state == PROMOTING) {
        return waiting(
            failed(format!("the source's topic {} is not available: {}", copy.name, copy.problem))
                .message,
        );
    }
    let machine = cluster.machine();
    let has_rejoined =
        |id: &TopicId| machine.mirrors().copying(*id).is_some_and(|(mirror, _)| mirror == name);
    let ids = Vec::from_iter(copies.keys().copied());
    if !validate_only {
        let topics = ids.iter().copied().filter(|id| !has_rejoined(id)).collect();
        propose(cluster, &Command::SetReadOnly { topics, is_read_only: true }).await?;
    }
    let (locals, waiting_for) = status::settle(core, cluster, &ids).await;
    if !waiting_for.is_empty() {
        return waiting(waiting_for);
    }
    let mut response = RejoinMirrorResponse::default();
    let mut adopted = Vec::new();
    for local in &locals {
        let id: TopicId = local.topic_id.parse().map_err(failed)?;
        let copy = copies[&id].1;
        let uncopied = uncopied(local, copy);
        let refusal = refusal(&machine, id, local, copy, &uncopied).filter(|_| !has_rejoined(&id));
        if refusal.is_none() {
            adopted.push((id, copy.topic_id.parse::<TopicId>().map_err(failed)?.0));
        }
        response.topics.push(RejoinedTopic {
            name: local.name.clone(),
            refusal: refusal.unwrap_or_default(),
            uncopied,
        });
    }
    if !validate_only {
        link.change(MirrorChange::Put(settings)).await?;
        link.change(MirrorChange::Adopt(adopted)).await?;
        for theirs in BTreeSet::from_iter(copies.values().map(|(theirs, _)| &theirs.name)) {
            security::inherit(link, theirs).await?;
        }
        for RejoinedTopic { name: topic, uncopied, .. } in
            response.topics.iter().filter(|topic| topic.refusal.is_empty())
        {
            info!(mirror = name, topic, ?uncopied, "a topic follows its promoted copy");
        }
    }
    Ok(response)
}

/// For each local partition, the offsets of the records that its copy never got.
fn uncopied(local: &MirrorTopic, copy: &MirrorTopic) -> Vec<OffsetRange> {
    let range = |partition: &v1::MirrorPartition| {
        let copied = handover(copy, partition.partition).map_or(0, |handover| handover.start);
        let start = copied.max(partition.log.unwrap_or_default().start);
        OffsetRange { start, end: partition.records_end.max(start) }
    };
    local.partitions.iter().map(range).collect()
}

fn handover(copy: &MirrorTopic, partition: u32) -> Option<OffsetRange> {
    copy.partitions.get(partition as usize)?.handover
}

/// Why the two clusters would disagree about an offset or a key, or a record would be lost.
fn refusal(
    machine: &Machine,
    id: TopicId,
    local: &MirrorTopic,
    copy: &MirrorTopic,
    uncopied: &[OffsetRange],
) -> Option<String> {
    for partition in &local.partitions {
        let number = partition.partition;
        let end = partition.log.unwrap_or_default().end;
        match handover(copy, number) {
            None => return Some(format!("the promoted topic has no partition {number}")),
            Some(OffsetRange { end: first, .. }) if end > first => {
                return Some(format!(
                    "partition {number} ends at offset {end}, but the promoted topic has its own records from offset {first} on"
                ));
            }
            Some(_) => {}
        }
    }
    let is_trimmed = |(range, theirs): (&OffsetRange, &v1::MirrorPartition)| {
        range.start < range.end.min(theirs.log.unwrap_or_default().start)
    };
    if uncopied.iter().zip(&copy.partitions).any(is_trimmed) {
        return Some(
            "following the promoted topic's log start would delete records that were never copied"
                .to_owned(),
        );
    }
    let compaction = machine.topic_config(id)?.compaction;
    let is_keyed = compaction.is_some() || machine.topic(id)?.configs.is_versioned();
    if is_keyed && uncopied.iter().any(|range| range.start < range.end) {
        return Some(
            "it is compacted or versioned, and has records that were never copied".to_owned(),
        );
    }
    let apart_ms = copy.partitions.iter().filter_map(|partition| partition.lag_ms).max()?;
    (u128::from(apart_ms) > compaction?.delete_retention.as_millis())
        .then(|| "the clusters were apart for longer than delete.retention.ms, so it may miss a tombstone".to_owned())
}
