//! Lets `CreateMirror` continue the topics that this cluster already has, with the check of a rejoin.
//!
//! Those are the copies of a deleted mirror or of a source that was restored and, if the operator asks for it,
//! the topics that were promoted in a failover test. A topic of this cluster's own clients is never touched.

use std::collections::BTreeMap;

use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use tidelog_core::Error;
use tidelog_metadata::{Command, MirrorChange, TopicMode};
use tidelog_proto::v1::{ExportToMirrorRequest, MirrorPartition, MirrorTopic, OffsetRange};
use tidelog_state::partition::WriteMode;
use tidelog_types::{ErrorCode, TopicId, Tree};

use super::adoption::Adoption;
use super::divergence::{Pair, Verdict, another_history, compare};
use super::rejoin::CONCURRENCY;
use crate::ledger::propose;
use crate::link::Link;
use crate::source::{Bound, Layout, failed};
use crate::status;
use crate::sync::configs::{self, Resource};
use crate::sync::selection::{Selection, TopicFilter};

/// This cluster's topics that have an original at the source, but do not follow it.
#[derive(Debug, Default)]
pub(super) struct Existing {
    read_only: Vec<TopicId>,
    /// The copies whose originals were restored or replaced.
    stale: Vec<TopicId>,
    /// Clients may have written to these.
    pub(super) promoted: Vec<TopicId>,
}

impl Existing {
    pub(super) fn find(
        link: &Link,
        layout: &Layout,
        selection: &Selection,
        is_source_restored: bool,
    ) -> Result<Self, Error> {
        let machine = link.cluster.machine();
        let filter = TopicFilter::new(&link.settings)?;
        let mut found = Self::default();
        let originals = layout.topics.iter().filter(|(_, topic)| !topic.partitions.is_empty());
        for (name, original) in originals {
            let Some(id) = machine.topic_by_name(name).map(|topic| topic.id) else { continue };
            let Some(mode) = machine.mirrors().mode(id) else { continue };
            let TopicMode { mirror, source_id, .. } = mode;
            let is_stale = is_source_restored || layout.why_gone(name, *source_id).is_some();
            let was_copy =
                *mirror == link.name || *source_id != 0 && *source_id == original.topic_id.0;
            let list = match mode.mode {
                WriteMode::Mirror if *mirror == link.name && is_stale => &mut found.stale,
                WriteMode::Mirror => continue,
                _ if !filter.is_match(name) || selection.is_copy_of(name, id) => continue,
                WriteMode::ReadOnly if selection.blocked.contains_key(name) => &mut found.read_only,
                _ if was_copy => &mut found.promoted,
                _ => continue,
            };
            list.push(id);
        }
        Ok(found)
    }

    /// Leaves the mirror its old copies of the topics that `adoption` refuses. Returns their names.
    pub(super) fn keep_refused_copies(&mut self, link: &Link, adoption: &Adoption) -> Vec<String> {
        let machine = link.cluster.machine();
        let refused = adoption.topics.iter().filter(|topic| !topic.refusal.is_empty());
        let mut is_stale = |name: &String| {
            let id = machine.topic_by_name(name).map(|topic| topic.id);
            self.stale.extract_if(.., |stale| Some(*stale) == id).count() > 0
        };
        refused.map(|topic| topic.name.clone()).filter(|name| is_stale(name)).collect()
    }

    /// Makes the topics read-only, so that their verdicts stay true. Returns whether any has changed.
    pub(super) async fn freeze(&self, link: &Link) -> Result<bool, Error> {
        if !self.stale.is_empty() {
            link.change(MirrorChange::Release(self.stale.clone())).await?;
        }
        if !self.promoted.is_empty() {
            let topics = self.promoted.clone();
            propose(&link.cluster, &Command::SetReadOnly { topics, is_read_only: true }).await?;
        }
        Ok(!self.stale.is_empty() || !self.promoted.is_empty())
    }

    /// Compares each topic with its original.
    pub(super) async fn judge(&self, link: &Link, layout: &Layout) -> Result<Adoption, Error> {
        let mut adoption = Adoption::new(link.settings.clone());
        let ids = [&self.read_only[..], &self.stale, &self.promoted].concat();
        if ids.is_empty() {
            return Ok(adoption);
        }
        let (locals, waiting_for) = status::settle(&link.core, &link.cluster, &ids).await;
        if !waiting_for.is_empty() {
            let message = format!("cannot compare an existing topic yet: {waiting_for}");
            return Err(Error::new(ErrorCode::LeaderNotAvailable, message));
        }
        let names = Vec::from_iter(locals.iter().map(|local| local.name.clone()));
        let described = configs::describe(link, layout, Resource::Topic, names.clone()).await?;
        let mut originals = originals(link, layout, names).await?;
        let steps = locals.into_iter().map(|local| {
            let original = originals.remove(&local.name).unwrap_or_default();
            align(link, as_read_only(local), original).boxed()
        });
        let steps = stream::iter(Vec::from_iter(steps)).buffered(CONCURRENCY);
        for (local, original, refusal) in steps.try_collect::<Vec<_>>().await? {
            let id = local.topic_id.parse().map_err(failed)?;
            let configs = described.get(&local.name).map_or(&[][..], |result| &result.configs);
            let pair = Pair { id, local: &local, copy: &original, configs };
            if self.promoted.contains(&id) {
                adoption.mark_rejoined(link, id);
            }
            adoption.add(
                link,
                id,
                Some(pair),
                refusal.unwrap_or_else(|| pair.judge_shared(link)),
            )?;
        }
        Ok(adoption)
    }
}

/// The logs of the source's topics, with the gap of their last restore or failover as `handover`.
async fn originals(
    link: &Link,
    layout: &Layout,
    names: Vec<String>,
) -> Result<BTreeMap<String, MirrorTopic>, Error> {
    let mut statuses = Vec::new();
    if link.is_native() {
        let request = ExportToMirrorRequest { status_of: names.clone(), ..Default::default() };
        statuses = link.export(request).await?.statuses;
    }
    let statuses = BTreeMap::from_items(statuses.iter().map(|topic| (&topic.name, topic)));
    let mut originals = BTreeMap::new();
    for (name, starts) in link.bounds(layout, names, Bound::LogStart).await {
        let topic_id = TopicId(layout.topics[&name].topic_id.0).to_string();
        let mut original = MirrorTopic { topic_id, ..Default::default() };
        for (number, start) in starts.into_iter().enumerate() {
            let status = statuses.get(&name).and_then(|topic| topic.partitions.get(number));
            let start = start?.to_wire();
            original.partitions.push(MirrorPartition {
                log: Some(OffsetRange { start, end: start }),
                handover: status.and_then(|status| status.handover),
                ..Default::default()
            });
        }
        originals.insert(name, original);
    }
    Ok(originals)
}

/// Describes a copy as its leaders will once it is read-only.
fn as_read_only(mut local: MirrorTopic) -> MirrorTopic {
    for partition in local.partitions.iter_mut().filter(|partition| partition.handover.is_none()) {
        let end = partition.log.unwrap_or_default().end;
        partition.records_end = end;
        partition.handover = Some(OffsetRange { start: end, end });
    }
    local
}

/// Sets each `handover` of `original` to where the two logs part, as if it were a promoted copy of `local`.
/// Also returns a refusal if they share no history.
async fn align(
    link: &Link,
    local: MirrorTopic,
    mut original: MirrorTopic,
) -> Result<(MirrorTopic, MirrorTopic, Option<Verdict>), Error> {
    let was_copy = local.source_topic_id == original.topic_id;
    for (own, theirs) in local.partitions.iter().zip(&mut original.partitions) {
        let log = own.log.unwrap_or_default();
        let mut difference = String::new();
        for parting in partings(own, theirs.handover.take()) {
            let proof = compare(link, &local, own, &original.topic_id, parting.start, true).await?;
            let has_records = log.start < parting.start.min(own.records_end);
            difference = match proof.difference {
                found if found.is_empty() && has_records && proof.equal == 0 && !was_copy => {
                    "the source has none of its records".to_owned()
                }
                found => found,
            };
            if difference.is_empty() {
                theirs.handover = Some(parting);
                break;
            }
        }
        if theirs.handover.is_none() {
            let refusal = another_history(&local, own, &difference);
            return Ok((local, original, Some(refusal)));
        }
        // Without a known time, any tombstone may have expired.
        theirs.lag_ms = (log.start < own.records_end).then(|| own.lag_ms.unwrap_or(u64::MAX));
        // A copy follows the trims that it has missed, so its older records are not its own.
        if let Some(theirs) = theirs.log.as_mut().filter(|_| was_copy) {
            theirs.start = theirs.start.min(log.start);
        }
    }
    Ok((local, original, None))
}

/// The places at which a local log may part from the source's, the best first. `gap` is the source's last one.
fn partings(own: &MirrorPartition, gap: Option<OffsetRange>) -> Vec<OffsetRange> {
    let end = own.log.unwrap_or_default().end;
    let handover = own.handover.unwrap_or_default();
    let at = |offset| OffsetRange { start: offset, end: offset };
    // The source may have records where the log ends with the gap of its own failover.
    let ends_with_gap = handover.start < handover.end && handover.end == end;
    let mut partings =
        Vec::from_iter(gap.filter(|gap| gap.start <= end && end <= gap.end && !ends_with_gap));
    partings.extend((!ends_with_gap).then_some(at(end)));
    if handover.start < end && (handover.start > 0 || ends_with_gap) {
        let shared = gap.filter(|gap| gap.start < handover.start && handover.start < gap.end);
        partings.push(at(shared.map_or(handover.start, |gap| gap.start)));
    }
    partings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::{promoted, range};

    #[test]
    fn a_log_parts_from_the_source_at_a_gap_or_at_its_own_end() {
        let written = MirrorPartition { log: Some(range(0..1_105)), ..promoted(0, 100..1_100) };
        for (why, own, gap, expected) in [
            ("a former copy", promoted(0, 100..100), None, vec![range(100..100)]),
            (
                "a restored source",
                promoted(0, 100..100),
                Some(90..9_000),
                vec![range(90..9_000), range(100..100)],
            ),
            (
                "the copy has crossed that gap",
                promoted(0, 100..100),
                Some(5..50),
                vec![range(100..100)],
            ),
            ("a failover test", promoted(0, 100..1_100), None, vec![range(100..100)]),
            ("with records", written, None, vec![range(1_105..1_105), range(100..100)]),
            ("both", promoted(0, 100..1_100), Some(90..9_000), vec![range(90..90)]),
        ] {
            assert_eq!(partings(&own, gap.map(range)), expected, "{why}");
        }
    }
}
