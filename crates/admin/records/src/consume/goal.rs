//! Tracks whether a consumer group has consumed every partition up to the `--until` position, so
//! that this member can exit.

use std::collections::BTreeMap;

use tidelog_client::admin::OffsetAt;
use tidelog_client::{Client, Consumer};
use tidelog_terminal::connection::offsets;
use tidelog_terminal::{Failure, Zone};
use tidelog_text::positions::{From, Until};
use tidelog_types::{CollectTree, Offset, TopicPartition};

use super::args::ConsumeArgs;
use super::begin;

/// The offset at which `--until` stops in each partition. A partition is finished when this group
/// member has printed all records before that offset, or when the group's committed offset has
/// reached that offset.
#[derive(Debug)]
pub(super) struct Goal {
    ends: BTreeMap<TopicPartition, Offset>,
    /// The partitions that are not known to be finished.
    open: BTreeMap<TopicPartition, Offset>,
}

impl Goal {
    /// Resolves `--until` to offsets, or returns `None` if it is not set.
    pub(super) async fn of(
        client: &Client,
        args: &ConsumeArgs,
        partitions: Vec<TopicPartition>,
        zone: Zone,
    ) -> Result<Option<Self>, Failure> {
        let ends = match &args.until {
            None => return Ok(None),
            Some(Until::End) => {
                let ends = offsets::list(client, &partitions, OffsetAt::Latest).await?;
                partitions.into_iter().zip(ends).collect()
            }
            Some(Until::Offset(offset)) => {
                partitions.into_iter().map(|partition| (partition, *offset)).collect()
            }
            Some(Until::Time(moment)) => begin::ends(client, moment, &partitions, zone).await?,
        };
        Ok(Some(Self::new(ends, &args.from)))
    }

    fn new(ends: Vec<(TopicPartition, Offset)>, from: &From) -> Self {
        let ends: BTreeMap<_, _> = ends.into_iter().collect_tree();
        // With `--from start`, an empty partition counts as finished immediately. With any other
        // `--from`, the group must first commit a start offset for the partition. Otherwise the
        // next run would apply `--from` again, and skip the records written between the two runs.
        let open = ends.iter().filter(|(_, end)| **end > Offset::ZERO || *from != From::Start);
        let open = open.map(|(partition, end)| (partition.clone(), *end)).collect_tree();
        Self { ends, open }
    }

    /// Returns whether `offset` is before the offset at which `--until` stops in this partition.
    pub(super) fn includes(&self, partition: &TopicPartition, offset: Offset) -> bool {
        self.ends.get(partition).is_some_and(|end| offset < *end)
    }

    /// Records that the partition has been consumed up to offset `next` (exclusive). The partition
    /// is finished once `next` reaches the offset at which `--until` stops.
    pub(super) fn reach(&mut self, partition: &TopicPartition, next: Offset) {
        if self.open.get(partition).is_some_and(|end| next >= *end) {
            self.open.remove(partition);
        }
    }

    /// Returns whether all partitions are finished.
    pub(super) fn is_reached(&self) -> bool {
        self.open.is_empty()
    }

    /// Marks the partitions that `consumer` has read to their end offset as finished. Call this
    /// only after printing all records that `consumer` has returned.
    pub(super) fn observe(&mut self, consumer: &Consumer) {
        for position in consumer.positions() {
            if let Some(next) = position.next {
                self.reach(&position.partition, next);
            }
        }
    }

    /// Like [`Goal::observe`], but also fetches the offsets that other members have committed.
    pub(super) async fn refresh(&mut self, consumer: &Consumer) -> Result<(), Failure> {
        self.observe(consumer);
        if self.is_reached() {
            return Ok(());
        }
        match consumer.committed(self.open.keys().cloned()).await {
            Ok(committed) => {
                for (partition, committed) in committed {
                    if let Some(committed) = committed {
                        self.reach(&partition, committed.offset);
                    }
                }
                Ok(())
            }
            // Ignore a temporary failure to fetch the committed offsets. The next periodic call
            // fetches them again.
            Err(error) if error.is_retriable() => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use tidelog_types::{PartitionId, TopicName};

    use super::*;

    #[test]
    fn the_goal_is_reached_only_when_all_partitions_are_finished() {
        let name = |partition| TopicPartition {
            topic: TopicName::new("orders").unwrap(),
            partition: PartitionId(partition),
        };
        let ends = vec![(name(0), Offset(2)), (name(1), Offset(0)), (name(2), Offset(5))];
        let mut goal = Goal::new(ends, &From::Start);
        assert!(goal.includes(&name(0), Offset(1)) && !goal.includes(&name(0), Offset(2)));
        assert!(!goal.includes(&name(1), Offset(0)), "the end is the start");
        assert!(!goal.includes(&name(3), Offset(0)), "a partition that came later");
        goal.reach(&name(0), Offset(2));
        goal.reach(&name(2), Offset(4));
        assert!(!goal.is_reached());
        // The member started past the end, or another member committed the offset.
        goal.reach(&name(2), Offset(9));
        assert!(goal.is_reached());
        assert!(goal.includes(&name(2), Offset(4)), "a redelivered record is printed again");
    }
}
