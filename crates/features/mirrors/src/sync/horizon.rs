//! Tells whether the copies have the effects of a consumer's progress: a job's output, or a dead letter.
//!
//! Those were written before the progress was. So they lie below the ends that the source's partitions have
//! after the mirror has read the progress.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use tidelog_core::Error;
use tidelog_proto::v1::MirrorTopic;
use tidelog_types::{CollectTree, Offset};
use tokio::time::sleep;

use super::selection::Selection;
use super::{Job, Pass, Run, Step};
use crate::link::Link;
use crate::source::Layout;
use crate::status;

/// The pauses in which a copy without a backlog reaches the horizon.
const WAITS: [Duration; 2] = [Duration::from_millis(200), Duration::from_millis(800)];

/// The local logs, by topic and partition. `None` if a partition has no leader.
pub(super) type Logs = BTreeMap<String, Vec<Option<Range<Offset>>>>;

/// The ends of the source's partitions, by topic. `None` if an end is unknown.
#[derive(Clone, Debug, Default)]
pub(super) struct Horizon(BTreeMap<String, Vec<Option<Offset>>>);

impl Horizon {
    /// Reads the ends of the topics that `matter`, and gives their copies a moment to reach them.
    pub(super) async fn read(
        link: &Link,
        matters: &(dyn Fn(&str) -> bool + Sync),
    ) -> Result<(Self, Logs), Error> {
        let layout = link.layout(None).await?;
        let mut selected =
            Selection::read(&Run::new(link, Step::Topics, Pass::Compare), &layout).await?.planned;
        let machine = link.cluster.machine();
        if selected.iter().any(|topic| {
            machine
                .topic_by_name(&topic.name)
                .is_none_or(|local| local.partitions.len() < topic.partitions as usize)
        }) {
            Job::of(&link.core, &link.name).new_partitions.notify_one();
        }
        selected.retain(|topic| matters(&topic.name));
        let ends = link.ends(&layout, selected.into_iter().map(|topic| topic.name).collect()).await;
        let horizon = Self(
            ends.into_iter()
                .map(|(name, ends)| (name, ends.into_iter().map(Result::ok).collect()))
                .collect_tree(),
        );
        let mut found = logs(link, &layout).await;
        for wait in WAITS {
            if horizon.lagging(&found).is_some() {
                sleep(wait).await;
                found = logs(link, &layout).await;
            }
        }
        Ok((horizon, found))
    }

    /// The part for the topics that `matter`.
    pub(super) fn of(&self, matters: impl Fn(&str) -> bool) -> Self {
        Self(
            self.0
                .iter()
                .filter(|(name, _)| matters(name))
                .map(|(name, ends)| (name.clone(), ends.clone()))
                .collect_tree(),
        )
    }

    /// Replaces the ends that cannot be reached with those of a `later` horizon.
    pub(super) fn repair(&mut self, later: &Self) {
        self.0.retain(|name, ends| {
            let Some(later) = later.0.get(name) else { return false };
            ends.truncate(later.len());
            for (end, later) in ends.iter_mut().zip(later) {
                *end = end.iter().chain(later).min().copied();
            }
            true
        });
    }

    /// A topic whose copy has not reached the horizon.
    pub(super) fn lagging(&self, logs: &Logs) -> Option<&str> {
        let copied = |name, number: usize| Some(logs.get(name)?.get(number)?.as_ref()?.end);
        let mut topics = self.0.iter();
        let (name, _) = topics.find(|(name, ends)| {
            ends.iter().enumerate().any(|(number, end)| {
                end.is_none_or(|end| copied(*name, number).unwrap_or_default() < end)
            })
        })?;
        Some(name)
    }
}

/// The logs of the copies, without those whose offsets may name other records at the source.
pub(super) async fn logs(link: &Link, layout: &Layout) -> Logs {
    let ids = link.cluster.machine().mirrors().unpromoted(&link.name);
    let topics = status::survey(&link.core, &link.cluster, "", &ids).await.topics;
    let is_same = |topic: &MirrorTopic| {
        topic.state != status::STOPPED
            && layout.topics.contains_key(&topic.name)
            && layout.why_gone(&topic.name, status::source_id(topic)).is_none()
    };
    let logs = |topic: MirrorTopic| {
        (
            topic.name,
            topic.partitions.iter().map(|partition| partition.log.map(Range::from)).collect(),
        )
    };
    topics.into_iter().filter(is_same).map(logs).collect_tree()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn horizon(topic: &str, ends: &[Option<u64>]) -> Horizon {
        Horizon([(topic.to_owned(), ends.iter().map(|end| end.map(Offset)).collect())].into())
    }

    #[test]
    fn a_topic_lags_until_every_partition_is_known_to_have_reached_its_end() {
        let logs = Logs::from([("a".to_owned(), vec![Some(Offset(0)..Offset(10)), None])]);
        for (why, topic, ends, is_lagging) in [
            ("reached", "a", &[Some(10)][..], false),
            ("one record short", "a", &[Some(11)], true),
            ("the source's end is unknown", "a", &[None], true),
            ("the copy has no leader", "a", &[Some(10), Some(1)], true),
            ("there is nothing to copy", "a", &[Some(10), Some(0)], false),
            ("the topic has no copy yet", "b", &[Some(1)], true),
        ] {
            assert_eq!(horizon(topic, ends).lagging(&logs), is_lagging.then_some(topic), "{why}");
        }
    }

    #[test]
    fn a_later_horizon_replaces_only_the_ends_that_cannot_be_reached() {
        for (why, earlier, later, expected) in [
            ("the source has grown", &[Some(5)][..], &[Some(9), Some(1)][..], &[Some(5)][..]),
            ("the end was unknown", &[None], &[Some(9)], &[Some(9)]),
            ("the end is unknown now", &[Some(5)], &[None], &[Some(5)]),
            ("the topic was recreated", &[Some(5), Some(5)], &[Some(2)], &[Some(2)]),
        ] {
            let mut repaired = horizon("a", earlier);
            repaired.repair(&horizon("a", later));
            assert_eq!(repaired.0, horizon("a", expected).0, "{why}");
        }
        let mut deleted = horizon("a", &[Some(5)]);
        deleted.repair(&Horizon::default());
        assert_eq!(deleted.lagging(&Logs::new()), None);
    }
}
