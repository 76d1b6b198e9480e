//! Creating partitions on the brokers that the client chose.

use std::collections::BTreeSet;

use tidelog_state::Rejection;
use tidelog_types::{BrokerId, ErrorCode, Timestamp, TopicId};

use crate::machine::topics::topic_name;
use crate::{Change, Machine, Outcome, Partition, REPLICATION_FACTOR_MAX, Reply};

impl Machine {
    /// Creates a topic with one partition for each list of replicas.
    pub(crate) fn create_assigned_topic(
        &mut self,
        (id, name, created): (TopicId, &str, Timestamp),
        configs: &[(String, String)],
        assignments: &[Vec<BrokerId>],
        unreachable: &[BrokerId],
        changes: &mut Vec<Change>,
    ) -> Reply {
        let name = topic_name(name)?;
        if let Some(outcome) = self.find_same_creation(id, &name)? {
            return Ok(outcome);
        }
        self.check_partitions(Some(count(assignments.len())))?;
        let factor = assignments.first().map_or(0, Vec::len);
        let partitions = self.assigned_partitions(0, factor, assignments, unreachable)?;
        let configs = self.new_configs(configs)?;
        Ok(self.insert_topic(id, name, created, configs, partitions, changes))
    }

    /// Adds partitions to a topic, numbered from `first`. A retry succeeds without effect.
    pub(crate) fn add_assigned_partitions(
        &mut self,
        id: TopicId,
        first: u32,
        assignments: &[Vec<BrokerId>],
        unreachable: &[BrokerId],
        changes: &mut Vec<Change>,
    ) -> Reply {
        let topic = self.changeable_topic(id)?;
        let added = count(assignments.len());
        let total = first.saturating_add(added);
        let existing = topic.partitions.get(first as usize..total as usize);
        if existing.is_some_and(|existing| existing.iter().map(|p| &p.replicas).eq(assignments)) {
            return Ok(Outcome::PartitionsAdded { partitions: total });
        }
        let (name, present) = (&topic.name, topic.partitions.len());
        if present != first as usize {
            let message = format!(
                "cannot add partitions from number {first} on: topic {name} now has {present}, so \
                 describe it again and repeat the request"
            );
            return Err(Rejection::new(ErrorCode::InvalidPartitions, message));
        }
        crate::machine::topics::check_growable(topic)?;
        Self::check_partition_count(total)?;
        self.check_cluster_limit(added)?;
        let factor = topic.partitions.first().map_or(0, |partition| partition.replicas.len());
        let new = self.assigned_partitions(first, factor, assignments, unreachable)?;
        Ok(self.append_partitions(id, new, changes))
    }

    fn assigned_partitions(
        &self,
        first: u32,
        factor: usize,
        assignments: &[Vec<BrokerId>],
        unreachable: &[BrokerId],
    ) -> Result<Vec<Partition>, Rejection> {
        let partition = |(number, replicas): (u32, &Vec<BrokerId>)| {
            self.check_replicas(replicas, factor).map_err(|problem| {
                let message = format!("invalid replicas for partition {number}: {problem}");
                Rejection::new(ErrorCode::InvalidReplicaAssignment, message)
            })?;
            Ok(self.new_partition(replicas.clone(), unreachable))
        };
        (first..).zip(assignments).map(partition).collect()
    }

    /// As in Kafka, a new partition must have as many replicas as partition 0.
    fn check_replicas(&self, replicas: &[BrokerId], factor: usize) -> Result<(), String> {
        let count = replicas.len();
        if !(1..=REPLICATION_FACTOR_MAX as usize).contains(&count) {
            return Err(format!("expected 1 to {REPLICATION_FACTOR_MAX} brokers, not {count}"));
        }
        if count != factor {
            return Err(format!("it lists {count} broker(s), but partition 0 has {factor}"));
        }
        let mut seen = BTreeSet::new();
        replicas.iter().try_for_each(|id| match self.brokers.get(id) {
            None => Err(format!("the cluster has no broker {id}")),
            Some(_) if !seen.insert(id) => Err(format!("broker {id} is listed twice")),
            Some(broker) if broker.is_draining => Err(format!("broker {id} is draining")),
            Some(broker) if broker.is_joining() => Err(format!("broker {id} is still joining")),
            Some(_) => Ok(()),
        })
    }
}

fn count(partitions: usize) -> u32 {
    u32::try_from(partitions).unwrap_or(u32::MAX)
}
