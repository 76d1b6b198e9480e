//! Creating topics, adding partitions and deleting topics.

use std::collections::BTreeSet;

use tidelog_state::{PARTITIONS_MAX, Rejection, TOPICS_MAX};
use tidelog_types::{
    BrokerId, CONSUMER_GROUPS_TOPIC, ErrorCode, NodeId, PartitionId, RaftGroupId, Timestamp,
    TopicId, TopicName, Tree, plural,
};

use crate::config_overrides::Catalog;
use crate::config_spec::DELETION_PROTECTION;
use crate::machine::unknown_topic;
use crate::{
    Broker, Change, Command, ConfigOverrides, Machine, Outcome, PARTITIONS_PER_TOPIC_DEFAULT,
    PARTITIONS_PER_TOPIC_MAX, Partition, PartitionState, REPLICATION_FACTOR_DEFAULT_MAX,
    REPLICATION_FACTOR_MAX, Reply, Topic, TopicState, place,
};

impl Machine {
    /// Creates the topic of a `CreateTopic` command.
    pub(crate) fn create_topic(
        &mut self,
        command: &Command,
        created: Timestamp,
        changes: &mut Vec<Change>,
    ) -> Reply {
        let Command::CreateTopic {
            topic: id,
            name,
            partitions,
            replication_factor,
            configs: wanted,
            rotation,
            unreachable,
        } = command
        else {
            unreachable!("called only for CreateTopic")
        };
        let name = topic_name(name)?;
        if let Some(outcome) = self.find_same_creation(*id, &name)? {
            return Ok(outcome);
        }
        let partitions = self.check_partitions(*partitions)?;
        let replication_factor = self.check_replication_factor(*replication_factor)?;
        let configs = self.new_configs(wanted)?;

        let candidates = self.candidates(replication_factor, unreachable);
        let placed = place(candidates, partitions, replication_factor, *rotation);
        let partitions = placed.into_iter().map(|r| self.new_partition(r, unreachable)).collect();
        Ok(self.insert_topic(*id, name, created, configs, partitions, changes))
    }

    /// Validates the configs of a new topic.
    pub(crate) fn new_configs(
        &self,
        wanted: &[(String, String)],
    ) -> Result<ConfigOverrides, Rejection> {
        let mut configs = ConfigOverrides::default();
        let pairs = wanted.iter().map(|(key, value)| (key.as_str(), Some(value.as_str())));
        self.require_for_configs(pairs.clone())?;
        configs.change(Catalog::at(self.feature_level), pairs)?;
        configs.check_versions()?;
        Ok(configs)
    }

    pub(crate) fn insert_topic(
        &mut self,
        id: TopicId,
        name: TopicName,
        created: Timestamp,
        configs: ConfigOverrides,
        partitions: Vec<Partition>,
        changes: &mut Vec<Change>,
    ) -> Outcome {
        self.names.insert(name.clone(), id);
        let (state, deleting_on) = (TopicState::Live, Vec::new());
        let topic = Topic {
            id,
            name,
            state,
            created,
            configs,
            partitions,
            deleting_on,
            has_placed_keys: false,
        };
        let outcome = creation_outcome(&topic);
        self.topics.insert(topic);
        changes.push(Change::TopicCreated(id));
        outcome
    }

    /// Raises a topic's partition count to `wanted`. The new partitions get the replication factor
    /// of partition 0. A retry succeeds without effect.
    pub(crate) fn add_partitions(
        &mut self,
        id: TopicId,
        wanted: u32,
        rotation: u32,
        unreachable: &[BrokerId],
        changes: &mut Vec<Change>,
    ) -> Reply {
        let topic = self.changeable_topic(id)?;
        let present = u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX);
        if wanted < present {
            let message = format!(
                "topic {} has {}, and the count cannot be reduced to {wanted}",
                topic.name,
                plural(present, "partition")
            );
            return Err(Rejection::new(ErrorCode::InvalidPartitions, message));
        }
        let added = wanted - present;
        if added > 0 {
            check_growable(topic)?;
            Self::check_partition_count(wanted)?;
            self.check_cluster_limit(added)?;
        }
        let replicas = topic.partitions.first().map_or(0, |partition| partition.replicas.len());
        let factor = self.check_replication_factor(u32::try_from(replicas).ok())?;
        let placed = place(self.candidates(factor, unreachable), added, factor, rotation);
        let new: Vec<_> = placed.into_iter().map(|r| self.new_partition(r, unreachable)).collect();
        Ok(self.append_partitions(id, new, changes))
    }

    /// Looks up a live topic that is not internal.
    pub(crate) fn changeable_topic(&self, id: TopicId) -> Result<&Topic, Rejection> {
        if id.is_internal() {
            return Err(internal_topic(id));
        }
        self.refuse_restoring(id)?;
        let live = self.topics.get(&id).filter(|topic| topic.state == TopicState::Live);
        live.ok_or_else(|| unknown_topic(id))
    }

    pub(crate) fn append_partitions(
        &mut self,
        id: TopicId,
        new: Vec<Partition>,
        changes: &mut Vec<Change>,
    ) -> Outcome {
        let first = self.topics[&id].partitions.len() as u32;
        let total = first + new.len() as u32;
        if total > first {
            self.doubt_key_placement(id, changes);
        }
        self.topics.add_partitions(id, new);
        let group = |number| Change::Partition(RaftGroupId::new(id, PartitionId(number)));
        changes.extend((first..total).map(group));
        Outcome::PartitionsAdded { partitions: total }
    }

    /// Deletes a topic. A retry succeeds as long as the deletion is still in progress.
    pub(crate) fn delete_topic(
        &mut self,
        id: TopicId,
        now: Timestamp,
        changes: &mut Vec<Change>,
    ) -> Reply {
        if id.is_internal() {
            return Err(internal_topic(id));
        }
        self.remember_deleted(id, now);
        let Some(topic) = self.topics.get_mut(&id) else { return Err(unknown_topic(id)) };
        if topic.state == TopicState::Deleting {
            return Ok(Outcome::TopicDeleted);
        }
        topic.state = TopicState::Deleting;
        // Wait for every node that may have data. Skip nodes whose broker has since been removed or
        // rejoined with an empty disk, because they will never report.
        let mut nodes: BTreeSet<NodeId> = BTreeSet::new();
        for partition in &topic.partitions {
            nodes.extend(&partition.voters);
            nodes.extend(partition.leaving.iter().map(|leaving| leaving.node));
            nodes.extend(partition.leader.map(|leader| leader.node));
            let replicas = partition.replicas.iter();
            nodes.extend(replicas.filter_map(|id| self.brokers.get(id)).map(Broker::node));
        }
        let current = |node: &NodeId| self.brokers.get(&node.broker).map(Broker::node);
        nodes.retain(|node| current(node) == Some(*node));
        topic.deleting_on = nodes.into_iter().collect();
        let indexed = self.names.remove(&topic.name);
        assert_eq!(indexed, Some(id), "a live topic is indexed by its name");
        changes.push(Change::TopicDeleting(id));
        if topic.deleting_on.is_empty() {
            self.topics.remove(&id);
            changes.push(Change::TopicGone(id));
        }
        self.remove_queues_on(id);
        self.forget_write_mode(id);
        self.forget_moves_of(id);
        Ok(Outcome::TopicDeleted)
    }

    /// Returns the original outcome if this is a retry of a successful creation. Fails if the name
    /// or id is unavailable, or if the cluster has too many topics.
    pub(crate) fn find_same_creation(
        &self,
        id: TopicId,
        name: &TopicName,
    ) -> Result<Option<Outcome>, Rejection> {
        if let Some(other) = self.names.get(name).filter(|other| **other != id) {
            let message = format!("topic {name} already exists with id {other}");
            return Err(Rejection::new(ErrorCode::TopicAlreadyExists, message));
        }
        let internal = id == TopicId::CONSUMER_GROUPS;
        if internal != (name.as_str() == CONSUMER_GROUPS_TOPIC) {
            let message = format!("cannot create topic {name}: its name or id {id} is reserved");
            return Err(Rejection::new(ErrorCode::InvalidTopic, message));
        }
        match self.topics.get(&id) {
            Some(topic) if topic.name == *name && topic.state == TopicState::Live => {
                Ok(Some(creation_outcome(topic)))
            }
            Some(_) => Err(invalid_id(id, "is already in use")),
            None if id.is_internal() && !internal => Err(invalid_id(id, "is reserved")),
            None if self.topics.len() >= TOPICS_MAX => {
                let message = format!("the cluster is at its limit of {TOPICS_MAX} topics");
                Err(Rejection::new(ErrorCode::ResourceExhausted, message))
            }
            None => Ok(None),
        }
    }

    pub(crate) fn check_partitions(&self, wanted: Option<u32>) -> Result<u32, Rejection> {
        let partitions = wanted.unwrap_or(PARTITIONS_PER_TOPIC_DEFAULT);
        Self::check_partition_count(partitions)?;
        self.check_cluster_limit(partitions)?;
        Ok(partitions)
    }

    pub(crate) fn check_partition_count(partitions: u32) -> Result<(), Rejection> {
        if (1..=PARTITIONS_PER_TOPIC_MAX).contains(&partitions) {
            return Ok(());
        }
        let message = format!(
            "a topic must have 1 to {PARTITIONS_PER_TOPIC_MAX} partitions, not {partitions}"
        );
        Err(Rejection::new(ErrorCode::InvalidPartitions, message))
    }

    pub(crate) fn check_cluster_limit(&self, partitions: u32) -> Result<(), Rejection> {
        let present = self.topics.partitions();
        let available = PARTITIONS_MAX.saturating_sub(present);
        if partitions as usize > available {
            let message = format!(
                "cannot add {}: the cluster has {present} of its limit of {PARTITIONS_MAX}",
                plural(partitions, "partition")
            );
            return Err(Rejection::new(ErrorCode::InvalidPartitions, message));
        }
        Ok(())
    }

    pub(crate) fn check_replication_factor(&self, wanted: Option<u32>) -> Result<u32, Rejection> {
        let brokers = u32::try_from(self.eligible_brokers().count()).unwrap_or(u32::MAX);
        let max = brokers.min(REPLICATION_FACTOR_MAX);
        let factor = wanted.unwrap_or(max.min(REPLICATION_FACTOR_DEFAULT_MAX));
        if (1..=max).contains(&factor) {
            return Ok(factor);
        }
        let draining = match self.brokers.len() - brokers as usize {
            0 => String::new(),
            draining => format!(", not counting {draining} draining or still joining"),
        };
        let message = format!(
            "replication factor {factor} is outside the range 1 to {max}: the cluster has \
             {brokers} broker(s){draining}"
        );
        Err(Rejection::new(ErrorCode::InvalidReplicationFactor, message))
    }

    /// The brokers to place new replicas on, with their racks. From level 5 on,
    /// unreachable brokers are included only if there are too few reachable ones.
    pub(crate) fn candidates(
        &self,
        replication_factor: u32,
        unreachable: &[BrokerId],
    ) -> impl Iterator<Item = (BrokerId, Option<&str>)> {
        let mut candidates: Vec<&Broker> = self.eligible_brokers().collect();
        if self.avoids_unreachable_brokers() {
            candidates.sort_by_key(|broker| unreachable.contains(&broker.id));
            let live = candidates.iter().filter(|broker| !unreachable.contains(&broker.id)).count();
            candidates.truncate(live.max(replication_factor as usize));
        }
        candidates.into_iter().map(|broker| (broker.id, broker.rack.as_deref()))
    }

    pub(crate) fn new_partition(
        &self,
        replicas: Vec<BrokerId>,
        unreachable: &[BrokerId],
    ) -> Partition {
        let voters: Vec<NodeId> = replicas.iter().map(|id| self.brokers[id].node()).collect();
        debug_assert_eq!(
            BTreeSet::from_items(&replicas).len(),
            replicas.len(),
            "replicas are distinct"
        );
        let reachable = voters.iter().find(|node| !unreachable.contains(&node.broker));
        let initializer = *reachable.unwrap_or(&voters[0]);
        Partition {
            state: PartitionState::Creating,
            replicas,
            voters,
            voters_at: None,
            revision: 0,
            leaving: Vec::new(),
            initializer,
            leader: None,
        }
    }
}

/// With more partitions, a key would be looked up in a partition that does not know its version.
pub(crate) fn check_growable(topic: &Topic) -> Result<(), Rejection> {
    if !topic.configs.is_versioned() {
        return Ok(());
    }
    let message = format!(
        "topic {} has key.versions, so its partition count is fixed: keys would lose their versions",
        topic.name
    );
    Err(Rejection::new(ErrorCode::InvalidPartitions, message))
}

pub(crate) fn topic_name(name: &str) -> Result<TopicName, Rejection> {
    TopicName::new(name)
        .map_err(|invalid| Rejection::new(ErrorCode::InvalidTopic, invalid.to_string()))
}

fn creation_outcome(topic: &Topic) -> Outcome {
    Outcome::TopicCreated {
        topic: topic.id,
        partitions: u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX),
        replication_factor: topic
            .partitions
            .first()
            .map_or(0, |partition| u32::try_from(partition.replicas.len()).unwrap_or(u32::MAX)),
    }
}

/// The error for an attempt to delete or change an internal topic.
pub(crate) fn internal_topic(id: TopicId) -> Rejection {
    let message = format!("topic id {id} belongs to an internal topic, which cannot be changed");
    Rejection::new(ErrorCode::InvalidTopic, message)
}

fn invalid_id(id: TopicId, problem: &str) -> Rejection {
    Rejection::new(ErrorCode::InvalidRequest, format!("topic id {id} {problem}"))
}

impl Machine {
    /// Checks that a topic may be deleted.
    ///
    /// # Errors
    /// If it has `deletion.protection`.
    pub fn check_deletable(&self, id: TopicId) -> Result<(), Rejection> {
        let is_protected =
            |topic: &&Topic| topic.configs.raw_value(DELETION_PROTECTION) == Some("true");
        let Some(Topic { name, .. }) = self.topic(id).filter(is_protected) else { return Ok(()) };
        let message = format!(
            "topic {name} is protected from deletion: first set {DELETION_PROTECTION}=false"
        );
        Err(Rejection::new(ErrorCode::PolicyViolation, message))
    }
}
