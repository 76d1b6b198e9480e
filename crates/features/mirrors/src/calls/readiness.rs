//! The part of `mirror verify` that runs on the controller: compares all state but the records, and finds
//! out how much the source has beyond the copies.

use std::sync::Arc;

use tidelog_core::cluster::Cluster;
use tidelog_core::{Core, Error};
use tidelog_proto::v1::{
    MirrorPartition, MirrorTopic, PromoteMirrorRequest, PromoteMirrorResponse,
};
use tidelog_types::Offset;
use tidelog_types::inventory::Kind;

use super::select;
use crate::link::{Link, find};
use crate::omissions::{self, Omission, Severity};
use crate::status;
use crate::sync::{Job, Pass};

pub(super) async fn compare(
    core: &Arc<Core>,
    cluster: &Cluster,
    request: &PromoteMirrorRequest,
) -> Result<PromoteMirrorResponse, Error> {
    let link = Link::open(core, &request.name).await?;
    let mut response = PromoteMirrorResponse::default();
    let mut found = Vec::new();
    // The cluster of a finished mirror has gone its own way.
    if !find(&cluster.machine(), &link.name)?.is_finished {
        found = compare_state(&link).await?;
        found.retain(|omission| omission.concerns(&request.topics));
        found.extend(Omission::of_settings(&link.settings));
        response.compared = omissions::copied_kinds(&link.settings);
    }
    let ids = select(&cluster.machine(), &link.name, &request.topics)?;
    response.topics = status::survey(core, cluster, "", &ids).await.topics;
    found.extend(compare_ends(&link, &mut response.topics).await?);
    response.left_out = found.into_iter().map(Omission::into_proto).collect();
    Ok(response)
}

async fn compare_state(link: &Link) -> Result<Vec<Omission>, Error> {
    let Link { core, cluster, name, .. } = link;
    let is_paused = find(&cluster.machine(), name)?.is_paused;
    let pass = if is_paused { Pass::Compare } else { Pass::Fresh };
    let job = Job::of(core, name);
    let definitions = job.copy_definitions(core, name, pass).await?;
    // The progress of a new topic needs its leaders.
    let copies = cluster.machine().mirrors().unpromoted(name);
    status::settle(core, cluster, &copies).await;
    Ok([definitions, job.copy_progress(core, name, pass).await?].concat())
}

/// Updates the lags, which are otherwise those of each leader's last fetch. Returns the partitions with
/// records that the source has added since a promotion.
async fn compare_ends(link: &Link, topics: &mut [MirrorTopic]) -> Result<Vec<Omission>, Error> {
    let names = Vec::from_iter(topics.iter().map(|topic| topic.name.clone()));
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let layout = link.layout(Some(names.clone())).await?;
    let all_ends = link.ends(&layout, names).await;
    let mut added = Vec::new();
    for topic in topics {
        // The comparison of the records reports such a topic.
        if layout.why_gone(&topic.name, status::source_id(topic)).is_some() {
            continue;
        }
        let ends: Vec<Offset> = all_ends[&topic.name].iter().cloned().collect::<Result<_, _>>()?;
        for (partition, end) in topic.partitions.iter_mut().zip(&ends) {
            partition.lag_records = lag(partition, *end);
        }
        topic.lag_records = topic.partitions.iter().map(|partition| partition.lag_records).sum();
        let is_promoted = topic.partitions.iter().any(|partition| partition.handover.is_some());
        let others = ends.iter().enumerate().skip(topic.partitions.len());
        let written = others.filter(|(_, end)| is_promoted && **end > Offset::ZERO);
        added.extend(written.take(1).map(|(number, _)| only_at_source(&topic.name, number)));
    }
    Ok(added)
}

/// The number of offsets below the source's `end` that were not copied.
fn lag(partition: &MirrorPartition, end: Offset) -> u64 {
    let copied = match partition.handover {
        None => partition.log.unwrap_or_default().end,
        Some(gap) if end.to_wire() < gap.end => gap.start,
        // The source has rejoined or diverged, so its end says nothing about the copy.
        Some(_) => return partition.lag_records,
    };
    end.0.saturating_sub(copied.unsigned_abs())
}

fn only_at_source(topic: &str, partition: usize) -> Omission {
    Omission {
        severity: Severity::Difference,
        kind: Kind::Partitions.name().to_owned(),
        topic: topic.to_owned(),
        description: format!("{topic}/{partition} has records, but exists only at the source"),
        item: String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::{partition, promoted};

    #[test]
    fn lag_is_measured_from_the_end_of_the_copied_records() {
        let reported = MirrorPartition { lag_records: 5, ..promoted(0, 100..1_100) };
        for (why, partition, source_end, expected) in [
            ("behind", &partition(0..100), 130, 30),
            ("the source has lost records", &partition(0..100), 90, 0),
            ("no leader", &MirrorPartition::default(), 130, 130),
            ("the gap is not copied records", &reported, 130, 30),
            ("the source has rejoined", &reported, 1_100, 5),
        ] {
            assert_eq!(lag(partition, Offset(source_end)), expected, "{why}");
        }
    }
}
