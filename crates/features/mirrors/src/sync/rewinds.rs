//! Keeps the offsets to which a failover can rewind the groups, so that no job skips input whose output
//! has not arrived.
//!
//! Invariant: a copied offset is *safe*, because the copies have reached its [`Horizon`], or the ledger has
//! an earlier one that is. So a mirror without lag writes nothing to the ledger.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use tidelog_core::features::Internals;
use tidelog_core::{Core, Error, groups};
use tidelog_metadata::{Ledger, Section};
use tidelog_proto::v1::{CopiedOffset, CopyOffsetsRequest, MirrorTopic};
use tidelog_types::Tree;
use tokio::time::Instant;

use super::horizon::{Horizon, Logs};
use super::source_groups::Offsets;
use super::{Pass, Run};
use crate::ledger::{self, Entries};
use crate::sync::commits::{OFFSETS_PER_COMMAND, send};

/// The pause after an update, for each entry in it. It bounds the load on the metadata log.
const PAUSE_PER_ENTRY: Duration = Duration::from_millis(20);

type Groups = BTreeMap<String, Offsets>;

/// The offsets to which groups can be rewound, by group, topic and partition.
pub type SafeOffsets = BTreeMap<String, BTreeMap<String, BTreeMap<u32, i64>>>;

#[derive(Debug, Default)]
pub(super) struct Memory {
    /// The oldest offsets that are not safe yet.
    pending: Option<(Groups, Horizon)>,
    paused_until: Option<Instant>,
}

impl Memory {
    /// Upholds the invariant for `groups`, before their offsets are stored.
    pub(super) async fn update(
        &mut self,
        run: &Run<'_>,
        groups: &Groups,
        horizon: Horizon,
        logs: &Logs,
    ) -> Result<(), Error> {
        if run.pass == Pass::Compare {
            return Ok(());
        }
        let is_due = self.paused_until <= Some(Instant::now());
        let mut entries = Entries::new();
        if horizon.lagging(logs).is_none() {
            self.pending = None;
            let machine = run.link.cluster.machine();
            let is_settled =
                |(topic, _)| logs.contains_key(topic) || machine.topic_by_name(topic).is_none();
            for (key, _) in run.ledger.section(Section::Rewinds).filter(|_| is_due) {
                entries.extend(
                    key.split_once(' ').is_none_or(is_settled).then(|| (key.to_owned(), None)),
                );
            }
        } else {
            let reached = self.pending.take_if(|(_, pending)| {
                pending.repair(&horizon);
                is_due && pending.lagging(logs).is_none()
            });
            entries.extend(reached.iter().flat_map(|(safe, _)| advanced(&run.ledger, safe)));
            self.pending.get_or_insert_with(|| (groups.clone(), horizon));
            for (id, offsets) in groups {
                entries.extend(overwritten(run, id, offsets).await?);
            }
        }
        if is_due {
            self.paused_until = Some(Instant::now() + PAUSE_PER_ENTRY * entries.len() as u32);
        }
        run.record(Section::Rewinds, entries).await
    }
}

/// Moves the existing entries to offsets that have become `safe`.
fn advanced(ledger: &Ledger, safe: &Groups) -> Entries {
    let mut entries = Entries::new();
    for (id, topics) in safe {
        for (topic, offsets) in
            topics.iter().filter(|(topic, _)| ledger.has(Section::Rewinds, &key(topic, id)))
        {
            let offsets = BTreeMap::from_items(
                offsets.iter().map(|(partition, (offset, _))| (partition, offset)),
            );
            entries.push((key(topic, id), Some(ledger::to_json(&offsets))));
        }
    }
    entries
}

/// Entries for the safe offsets of a group that `new` is about to raise.
async fn overwritten(run: &Run<'_>, id: &str, new: &Offsets) -> Result<Entries, Error> {
    let topics = Vec::from_iter(
        new.iter().filter(|(topic, _)| !run.ledger.has(Section::Rewinds, &key(topic, id))),
    );
    let mut stored = BTreeMap::<_, BTreeMap<_, _>>::new();
    if !topics.is_empty() {
        for offset in send(run, id, &[], &[]).await?.followed {
            stored.entry(offset.topic).or_default().insert(offset.partition, offset.offset);
        }
    }
    let entries = topics.into_iter().filter_map(|(topic, new)| {
        let safe = stored.remove(topic).unwrap_or_default();
        let rises = new.iter().any(|(partition, (offset, _))| safe.get(partition) < Some(offset));
        rises.then(|| (key(topic, id), Some(ledger::to_json(&safe))))
    });
    Ok(entries.collect())
}

fn key(topic: &str, group: &str) -> String {
    format!("{topic} {group}")
}

/// The safe offsets in a mirror's ledger.
pub(crate) fn recorded(ledger: &Ledger) -> SafeOffsets {
    let mut safe = SafeOffsets::new();
    for (key, json) in ledger.section(Section::Rewinds) {
        if let Some((topic, id)) = key.split_once(' ') {
            let offsets = serde_json::from_str(json).unwrap_or_default();
            safe.entry(id.to_owned()).or_default().insert(topic.to_owned(), offsets);
        }
    }
    safe
}

/// Lowers the copied or restored offsets in `topics` to the `safe` ones. Returns the groups that were ahead,
/// each with the reason why it has not moved, or an empty string.
pub async fn rewind(
    core: &Arc<Core>,
    safe: &SafeOffsets,
    topics: &[MirrorTopic],
    validate_only: bool,
) -> Result<BTreeMap<String, String>, Error> {
    let topics = BTreeMap::from_items(topics.iter().map(|topic| (&topic.name, topic)));
    let mut ahead = BTreeMap::new();
    for (id, safe) in safe {
        let of_topics =
            safe.iter().filter_map(|(name, safe)| Some(safe_offsets(topics.get(name)?, safe)));
        let offsets = Vec::from_iter(of_topics.flatten());
        for offsets in offsets.chunks(OFFSETS_PER_COMMAND) {
            let request = CopyOffsetsRequest {
                group_id: id.to_owned(),
                offsets: offsets.to_vec(),
                deleted: Vec::new(),
                validate_only,
                rewinds: true,
            };
            let response = groups::to_coordinator(&core.own_session(), request).boxed().await?;
            if response.changes > 0 || !response.skipped.is_empty() {
                let reason: &mut String = ahead.entry(id.to_owned()).or_default();
                *reason = response.skipped.max(std::mem::take(reason));
            }
        }
    }
    Ok(ahead)
}

/// A partition without a safe offset starts from the beginning.
fn safe_offsets(topic: &MirrorTopic, safe: &BTreeMap<u32, i64>) -> Vec<CopiedOffset> {
    let offsets = topic.partitions.iter().filter_map(|partition| {
        let log = partition.log?;
        let offset = safe.get(&partition.partition).map_or(log.start, |safe| log.start.max(*safe));
        let end = partition
            .handover
            .map_or(log.end, |handover| handover.start.min(partition.records_end));
        (offset < end).then(|| CopiedOffset {
            topic: topic.name.clone(),
            partition: partition.partition,
            offset: offset.unsigned_abs(),
            metadata: String::new(),
            writable_from: partition
                .handover
                .map_or(log.end, |handover| handover.end)
                .unsigned_abs(),
        })
    });
    offsets.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::{partition, promoted, topic};

    #[test]
    fn a_group_is_rewound_only_to_a_record_that_the_copy_has() {
        for (why, partition, safe, expected) in [
            ("a safe offset", promoted(10, 100..1_100), Some(50), Some((50, 1_100))),
            ("no safe offset", promoted(10, 100..1_100), None, Some((10, 1_100))),
            ("its record was deleted", promoted(10, 100..1_100), Some(5), Some((10, 1_100))),
            ("nothing to repeat", promoted(10, 100..1_100), Some(100), None),
            ("a preview of a running copy", partition(10..100), Some(50), Some((50, 100))),
        ] {
            let safe = BTreeMap::from_iter(safe.map(|offset| (0, offset)));
            let offsets = safe_offsets(&topic([partition]), &safe);
            assert_eq!(offsets.first().map(|to| (to.offset, to.writable_from)), expected, "{why}");
        }
    }

    #[test]
    fn safe_offsets_move_existing_entries_and_add_none() {
        let mut ledger = Ledger::default();
        ledger.apply(Section::Rewinds, &[(key("a", "job"), Some(r#"{"0":1}"#.into()))]);
        let offsets = ["a", "b"].map(|topic| (topic.to_owned(), [(0, (7, String::new()))].into()));
        let safe = ["job", "other"].map(|group| (group.to_owned(), Offsets::from(offsets.clone())));
        assert_eq!(advanced(&ledger, &safe.into()), [(key("a", "job"), Some(r#"{"0":7}"#.into()))]);
    }
}
