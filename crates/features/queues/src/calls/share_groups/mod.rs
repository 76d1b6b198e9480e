//! Kafka's share groups (KIP-932). A share group has one queue for each topic that it subscribes to.
//!
//! Every member is assigned every partition, so no assignment is stored. The members are known only
//! to the leader of the group's coordinator, and rejoin after a failover.

mod configs;
mod members;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tidelog_core::auth::{Operation, Resource};
use tidelog_core::cluster::Cluster;
use tidelog_core::coordinator::not_coordinator;
use tidelog_core::features::Internals;
use tidelog_core::request::{at_most, group_name};
use tidelog_core::security::audit::changes::Change;
use tidelog_core::{Error, Limit, limits};
use tidelog_metadata::QueueChange;
use tidelog_state::queue::SHARE_NAMESPACE_PREFIX;
use tidelog_types::{CollectTree, ErrorCode, GroupName, PartitionId, RaftGroupId, TopicId};

pub use self::configs::CONFIG_DEFAULTS;
pub(super) use self::configs::interpret;
pub use self::members::Member;
pub(crate) use self::members::Members;
use super::{Access, NewQueue, QueueHandle, Queues, Response};
use crate::{QualifiedName, QueueRuntime, Start};

/// How often members send heartbeats.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);

/// A caller's access to one share group, which need not exist.
#[derive(Debug)]
pub struct ShareGroup {
    queues: Queues,
    cluster: Arc<Cluster>,
    name: GroupName,
}

impl Queues {
    /// Gives access to a share group, if the caller may perform `operation` on it.
    ///
    /// # Errors
    /// If it may not, or the id is invalid.
    pub fn share_group(&self, id: &str, operation: Operation) -> Result<ShareGroup, Error> {
        self.session.authorize(operation, Resource::Group(id))?;
        Ok(ShareGroup {
            queues: self.clone(),
            cluster: self.session.core.cluster()?,
            name: group_name(id)?,
        })
    }

    /// Lists the share groups whose coordinators this broker leads, and whether each has members.
    #[must_use]
    pub fn list_share_groups(&self) -> Vec<(String, bool)> {
        let Ok(cluster) = self.session.core.cluster() else { return Vec::new() };
        let machine = cluster.machine();
        let queues = machine.queues().from_name(&QualifiedName::new(SHARE_NAMESPACE_PREFIX, ""));
        let queues = queues.take_while(|queue| queue.is_of_share_group());
        let names: BTreeSet<_> = queues.map(|queue| &queue.group).collect_tree();
        let visible = names.into_iter().filter(|name| {
            self.session.may_list_kafka_group(name.as_str())
                && coordinated_here(&cluster, name).is_some()
        });
        visible
            .map(|name| {
                (
                    name.to_string(),
                    !self.session.core.runtime::<QueueRuntime>().share_members.of(name).is_empty(),
                )
            })
            .collect()
    }

    /// Whether a share group has this id.
    #[must_use]
    pub fn is_share_group(&self, id: &str) -> bool {
        self.session
            .core
            .cluster()
            .is_ok_and(|cluster| cluster.machine().queues().has_share_group(id))
    }
}

fn coordinated_here(
    cluster: &Arc<Cluster>,
    name: &GroupName,
) -> Option<tidelog_core::coordinator::LocalCoordinator> {
    cluster.coordinator_of(name).and_then(|id| cluster.led_coordinator(id))
}

impl ShareGroup {
    /// Joins the group with epoch 0, stays in it, or leaves with epoch -1. `member.topics` is ignored
    /// unless `has_topics` is set. Returns the member's new state.
    #[inline(never)]
    pub fn heartbeat(&self, mut member: Member, has_topics: bool) -> Response<'_, Member> {
        Box::pin(async move {
            self.queues.session.authorize(Operation::Read, Resource::Group(self.name.as_str()))?;
            self.check_coordinator()?;
            at_most(member.topics.len(), limits::SUBSCRIBED_TOPICS_MAX, "topics")?;
            let members = &self.queues.session.core.runtime::<QueueRuntime>().share_members;
            if member.epoch < 0 {
                members.remove(&self.name, &member.id);
                return Ok(member);
            }
            let known = members.check(&self.name, &member)?;
            if let Some(known) = known.as_ref().filter(|_| !has_topics) {
                member.topics.clone_from(&known.topics);
            }
            for topic in &member.topics {
                self.queues.session.authorize(Operation::Describe, Resource::Topic(topic))?;
                if self.cluster.find(topic, 0, "").is_ok() {
                    let queue = self.queue_or_create(topic).await?;
                    member.assignment.push((
                        queue.queue().topic,
                        topic.clone(),
                        queue.partitions(),
                    ));
                }
            }
            members
                .update(&self.name, member, known.as_ref())
                .inspect_err(|_| self.cluster.limits.report(Limit::QueueConsumers, None))
        })
    }

    /// The group's members. Fails unless the group exists and this broker coordinates it.
    ///
    /// # Errors
    /// `NOT_COORDINATOR` or `GROUP_ID_NOT_FOUND`.
    pub fn members(&self) -> Result<Vec<Member>, Error> {
        self.check_coordinator()?;
        let members =
            self.queues.session.core.runtime::<QueueRuntime>().share_members.of(&self.name);
        if members.is_empty() && !self.queues.is_share_group(self.name.as_str()) {
            return Err(Error::new(
                ErrorCode::GroupIdNotFound,
                format!("share group {} does not exist", self.name),
            ));
        }
        Ok(members)
    }

    /// Fails if the group has members, or this broker does not coordinate it.
    ///
    /// # Errors
    /// `NOT_COORDINATOR` or `NON_EMPTY_GROUP`.
    pub fn check_empty(&self) -> Result<(), Error> {
        self.check_coordinator()?;
        match self.queues.session.core.runtime::<QueueRuntime>().share_members.of(&self.name).len()
        {
            0 => Ok(()),
            count => Err(Error::new(
                ErrorCode::NonEmptyGroup,
                format!("share group {} has {count} members", self.name),
            )),
        }
    }

    /// The group's queues on the topics that the caller may describe.
    #[inline(never)]
    pub fn queues(&self) -> Response<'_, Vec<QueueHandle>> {
        Box::pin(async move {
            let first = self.queue_name("");
            self.queues.list(&first, &|name| name.namespace == first.namespace, usize::MAX).await
        })
    }

    /// The group's queue on a topic, which is created if the group has none there.
    #[inline(never)]
    pub fn queue_or_create<'a>(&'a self, topic: &'a str) -> Response<'a, QueueHandle> {
        Box::pin(async move {
            let name = self.queue_name(topic);
            if let Some(queue) = self.cluster.machine().queues().named(&name) {
                return QueueHandle::new(&self.queues, queue);
            }
            self.queues.authorize(Access::Work, topic, self.name.as_str(), false)?;
            let id = self.cluster.find_fresh(topic, 0, "").await?.topic;
            // The group's configs may have been set through another broker.
            self.cluster.refresh().await?;
            let (settings, start) =
                configs::interpret(&self.stored_configs(), self.queues.session.core.now())?;
            let new = NewQueue {
                topic: topic.to_owned(),
                group: self.name.clone(),
                start: if self.has_awaited(id, topic) { Start::Earliest } else { start },
                is_start_chosen: true,
                ..NewQueue::new(name, settings)
            };
            self.queues.declare(&new).await
        })
    }

    /// Like [`ShareGroup::queue_or_create`], by topic id, for a caller that wants to work on it.
    #[inline(never)]
    pub fn queue_of(&self, topic: TopicId) -> Response<'_, QueueHandle> {
        Box::pin(async move {
            let unknown =
                || Error::new(ErrorCode::UnknownTopicId, format!("no topic has id {topic}"));
            let name = self.queues.session.topic_name(topic).ok_or_else(unknown)?;
            let queue = self.queue_or_create(name.as_str()).await?;
            queue.authorize(Access::Work).map(|()| queue)
        })
    }

    /// The epoch of a partition's leader, if it is known.
    #[must_use]
    pub fn leader_epoch(&self, topic: TopicId, partition: u32) -> Option<i32> {
        let leader = self.cluster.leader_of(RaftGroupId::new(topic, PartitionId(partition)));
        leader.map(|(_, term)| term.to_leader_epoch())
    }

    /// Deletes an empty group, with its queues and configs.
    #[inline(never)]
    pub fn delete(&self) -> Response<'_, ()> {
        Box::pin(async move {
            self.queues
                .session
                .authorize(Operation::Delete, Resource::Group(self.name.as_str()))?;
            self.check_empty()?;
            let (first, machine) = (self.queue_name(""), self.cluster.machine());
            let queues = machine
                .queues()
                .from_name(&first)
                .take_while(|it| it.name.namespace == first.namespace);
            for queue in Vec::from_iter(queues) {
                self.queues.delete_unchecked(queue).await?;
            }
            let audit = Change::new("DeleteGroup", "Group", &self.name, "");
            self.queues
                .change(QueueChange::ConfigureShareGroup(self.name.clone(), [].into()), audit)
                .await
        })
    }

    /// Whether a member had subscribed to a topic before that was created. All its records are then
    /// new to the group.
    fn has_awaited(&self, id: TopicId, topic: &str) -> bool {
        self.queues.session.core.runtime::<QueueRuntime>().share_members.of(&self.name).iter().any(
            |member| {
                member.topics.iter().any(|subscribed| subscribed == topic)
                    && member.assignment.iter().all(|(assigned, ..)| *assigned != id)
            },
        )
    }

    fn check_coordinator(&self) -> Result<(), Error> {
        let led = coordinated_here(&self.cluster, &self.name)
            .filter(|_| !self.queues.session.core.is_stopping());
        let led = led.ok_or_else(|| not_coordinator(&self.cluster, &self.name))?;
        if led.coordinator.group(self.name.as_str()).is_some() {
            let message = format!("group {} is a consumer group, not a share group", self.name);
            return Err(Error::new(ErrorCode::GroupIdNotFound, message));
        }
        Ok(())
    }

    fn queue_name(&self, topic: &str) -> QualifiedName {
        QualifiedName::new(&format!("{SHARE_NAMESPACE_PREFIX}{}", self.name), topic)
    }
}
