//! Foresees the disks that growing topics will fill within hours.
//!
//! The forecast uses the partitions' sizes instead of the free space, which moves also change.

use std::collections::BTreeMap;
use std::time::Duration;

use bytesize::ByteSize;
use tidelog_metadata::Machine;
use tidelog_metadata::plan::Facts;
use tidelog_types::{BrokerId, RaftGroupId, Timestamp, TopicId, Tree, plural};
use tokio::time::Instant;

/// A disk gets a warning if it will be full within this time.
const HORIZON: Duration = Duration::from_secs(6 * 3_600);

/// The growth is measured over one to two of these, which smooths the deletion of segments.
const WINDOW: Duration = Duration::from_secs(1_800);

/// How many topics a warning names.
const TOPICS_MAX: usize = 3;

/// Up to two earlier samples of the partitions' sizes, oldest first.
#[derive(Debug, Default)]
pub(super) struct Growth(Vec<(Instant, Timestamp, Sizes)>);

type Sizes = BTreeMap<RaftGroupId, u64>;

/// What a topic adds to a disk: bytes per second, and bytes until the horizon.
type Increase = (f64, f64);

impl Growth {
    /// Returns one warning for each disk that will be full. It needs a sample that is `age_min` old.
    pub(super) fn forecast(
        &mut self,
        machine: &Machine,
        facts: &Facts,
        sizes: &Sizes,
        age_min: Duration,
    ) -> Vec<String> {
        if self.0.last().is_none_or(|(at, ..)| at.elapsed() >= WINDOW) {
            self.0.drain(..self.0.len().saturating_sub(1));
            self.0.push((Instant::now(), facts.now, Sizes::new()));
        }
        // A partition that a sample has missed grows from its first known size, unless it is newer.
        for (_, time, sample) in &mut self.0 {
            for (group, bytes) in sizes {
                let is_newer =
                    || machine.topic(group.topic).is_some_and(|topic| topic.created > *time);
                sample.entry(*group).or_insert_with(|| if is_newer() { 0 } else { *bytes });
            }
        }
        let (since, _, before) = &self.0[0];
        if since.elapsed() < age_min {
            return Vec::new();
        }
        let increases = increases(machine, facts, (before, sizes), since.elapsed());
        let warn = |(id, topics): (BrokerId, BTreeMap<TopicId, Increase>)| {
            let disk = facts.disks[&id];
            let name = |id| machine.topic(id).map(|topic| topic.name.to_string());
            let topics = topics.into_iter().filter_map(|(id, it)| Some((name(id)?, it)));
            describe(id, disk.free.saturating_sub(disk.reserve), topics.collect())
        };
        increases.into_iter().filter_map(warn).collect()
    }
}

/// The increases on each disk, under the first broker that uses it.
fn increases(
    machine: &Machine,
    facts: &Facts,
    (before, sizes): (&Sizes, &Sizes),
    elapsed: Duration,
) -> BTreeMap<BrokerId, BTreeMap<TopicId, Increase>> {
    let first = |(id, disk): (&BrokerId, _)| {
        let sharing = facts.disks.iter().find(|(_, other)| other.is_shared_with(disk));
        (*id, *sharing.map_or(id, |(other, _)| other))
    };
    let firsts = BTreeMap::from_items(facts.disks.iter().map(first));
    let mut all: BTreeMap<_, BTreeMap<_, Increase>> = BTreeMap::new();
    for topic in machine.live_topics() {
        let retained = machine.topic_config(topic.id).and_then(|config| config.retention_bytes);
        let bytes_max = retained.into_iter().chain(machine.partition_bytes_max(topic.id)).min();
        for (group, partition) in machine.live_partitions_of(topic.id) {
            let (Some(&then), Some(&now)) = (before.get(&group), sizes.get(&group)) else {
                continue;
            };
            let rate = (now as f64 - then as f64) / elapsed.as_secs_f64();
            let room = bytes_max.unwrap_or(u64::MAX).saturating_sub(now);
            let bytes = (rate * HORIZON.as_secs_f64()).clamp(-(now as f64), room as f64);
            for first in partition.replicas.iter().filter_map(|id| firsts.get(id)) {
                let sum = all.entry(*first).or_default().entry(topic.id).or_default();
                *sum = (sum.0 + if room > 0 { rate } else { 0.0 }, sum.1 + bytes);
            }
        }
    }
    all
}

fn describe(id: BrokerId, usable: u64, mut topics: Vec<(String, Increase)>) -> Option<String> {
    let bytes: f64 = topics.iter().map(|(_, (_, bytes))| bytes).sum();
    if usable == 0 || bytes < usable as f64 {
        return None;
    }
    topics.retain(|(_, (rate, _))| *rate >= 1.0);
    topics.sort_by(|(_, one), (_, other)| other.1.total_cmp(&one.1));
    let rate = topics.iter().map(|(_, (rate, _))| *rate).reduce(|sum, rate| sum + rate)?;
    let time = match (usable as f64 / rate / 60.0).ceil() as u64 {
        minutes @ ..120 => plural(minutes, "minute"),
        minutes => plural(minutes / 60, "hour"),
    };
    let fastest = topics[0].1.0;
    topics.retain(|(_, (rate, _))| *rate >= fastest / 100.0);
    let name =
        |(name, (rate, _)): &(String, Increase)| format!("{name} ({}/s)", ByteSize(*rate as u64));
    let names = Vec::from_iter(topics.iter().take(TOPICS_MAX).map(name)).join(", ");
    Some(format!(
        "the disk of broker {id} will be full in about {time}; these topics grow most: {names}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_needs_more_growth_than_the_disk_has_room() {
        let topics = || vec![("slow".to_owned(), (24.0, 5e5)), ("fast".to_owned(), (976.0, 2e7))];
        let expected = "the disk of broker 2 will be full in about 3 hours; these topics grow most: \
                        fast (976 B/s), slow (24 B/s)";
        assert_eq!(describe(BrokerId(2), 11_000_000, topics()).as_deref(), Some(expected));
        assert_eq!(describe(BrokerId(2), 21_000_000, topics()), None);
        assert_eq!(describe(BrokerId(2), 0, topics()), None, "health already reports a full disk");
        let shrinking = [topics(), vec![("old".to_owned(), (-900.0, -1e7))]].concat();
        assert_eq!(describe(BrokerId(2), 11_000_000, shrinking), None);
    }
}
