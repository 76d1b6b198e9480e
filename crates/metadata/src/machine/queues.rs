//! Applies the changes to queues and exchanges.

use std::sync::Arc;

use tidelog_state::Rejection;
use tidelog_state::queue::{QUEUES_PER_TOPIC_MAX, Queue, QueueId};
use tidelog_types::{Timestamp, TopicId};

use crate::queues::change::{NewQueueTopic, QueueChange, below};
use crate::queues::{QUEUES_MAX, QueueTables, RouteId, not_found};
use crate::{Change, Command, Machine, Outcome, Reply};

impl Machine {
    /// The queues and exchanges. The pointer changes whenever they do.
    #[must_use]
    pub const fn queues(&self) -> &Arc<QueueTables> {
        &self.queues
    }

    pub(crate) fn change_queues(
        &mut self,
        change: &QueueChange,
        now: Timestamp,
        changes: &mut Vec<Change>,
    ) -> Reply {
        match change {
            QueueChange::Create(queue, topic) => {
                self.create_queue(queue, topic.as_ref(), now, changes)?;
            }
            QueueChange::Delete(id) => self.delete_queue(*id, now, changes)?,
            QueueChange::Configure(id, settings) => {
                self.queues_mut().configure(*id, settings)?;
            }
            QueueChange::CreateExchange(name, new) => {
                self.queues_mut().create_exchange(name, new)?
            }
            QueueChange::DeleteExchange(name) => self.queues_mut().remove_exchange(name),
            QueueChange::Bind(name, binding) => self.queues_mut().bind(name, binding)?,
            QueueChange::Unbind(name, binding) => self.queues_mut().unbind(name, binding),
            QueueChange::ConfigureShareGroup(group, configs) => {
                self.queues_mut().configure_share_group(group, configs)?;
            }
            QueueChange::Redirect(id, settings, delegator) => {
                self.queues_mut().configure(*id, settings)?.delegator.clone_from(delegator);
            }
            QueueChange::BindAs(name, binding, user) => {
                self.queues_mut().bind(name, binding)?;
                let route = RouteId::Binding(name.clone(), binding.clone());
                self.queues_mut()
                    .set_user(&route, Some(user.clone()))
                    .expect("the binding was just added");
            }
            QueueChange::SetUser(route, user) => {
                self.queues_mut()
                    .set_user(route, user.clone())
                    .ok_or_else(|| not_found("the route does not exist"))?;
            }
            QueueChange::Amend(id, amendment) => self.queues_mut().amend(*id, amendment)?,
            QueueChange::AmendShareGroup(group, wanted) => {
                self.queues_mut().amend_share_group(group, wanted)?;
            }
            QueueChange::ShareTopics(topics) => {
                topics.iter().for_each(|topic| self.share_topic(*topic, changes));
            }
        }
        Ok(Outcome::ConfigsSet)
    }

    /// Removes the queues of a deleted topic.
    pub(crate) fn remove_queues_on(&mut self, topic: TopicId) {
        let ids: Vec<_> = self.queues.on_topic(topic).map(|queue| queue.id).collect();
        ids.into_iter().for_each(|id| self.queues_mut().remove(id));
        if self.queues.used_topics.contains(&topic) {
            self.queues_mut().used_topics.remove(&topic);
        }
    }

    pub(super) fn queues_mut(&mut self) -> &mut QueueTables {
        Arc::make_mut(&mut self.queues)
    }

    fn create_queue(
        &mut self,
        queue: &Queue,
        new_topic: Option<&NewQueueTopic>,
        now: Timestamp,
        changes: &mut Vec<Change>,
    ) -> Result<(), Rejection> {
        if self.queues.named(&queue.name).is_some() {
            return Ok(());
        }
        below(self.queues.queues.len(), QUEUES_MAX, "the cluster", "queues")?;
        let on_topic = self.queues.on_topic(queue.topic).count();
        below(on_topic, QUEUES_PER_TOPIC_MAX, "the topic", "queues")?;
        if let Some(topic) = new_topic {
            self.create_topic(&topic.command(queue.topic), now, changes)?;
            self.protect(queue.topic);
        }
        // A queue that is restored from a backup owns its topic again.
        let is_restored = queue.owns_topic && self.protects_queue_topics();
        let placeholder = self.placeholder_for(queue);
        let index = self.applied.expect("a command is being applied").index;
        let queue = Queue {
            id: placeholder
                .filter(|id| *id == queue.id)
                .unwrap_or(QueueId(index.0 + self.tiering.queue_id_base())),
            owns_topic: new_topic.is_some() || is_restored,
            initial_partitions: self.changeable_topic(queue.topic)?.partitions.len() as u32,
            created: now,
            has_safe_defaults: self.gives_safe_defaults(queue),
            ..queue.clone()
        };
        placeholder.into_iter().for_each(|id| self.queues_mut().remove(id));
        if !self.protects(&queue) {
            // Like a consumer group, this queue relies on the topic's retention.
            self.share_topic(queue.topic, changes);
        }
        if new_topic.is_none() && queue.has_safe_defaults {
            // The topic's effective retention depends on such a queue.
            changes.push(Change::TopicConfig(queue.topic));
        }
        self.queues_mut().insert(queue);
        Ok(())
    }

    /// Deletes a queue without its topic.
    pub(crate) fn remove_queue(&mut self, id: QueueId) {
        let Some(queue) = self.queues.get(id).cloned() else { return };
        self.note_use(&queue);
        self.queues_mut().remove(id);
    }

    pub(crate) fn delete_queue(
        &mut self,
        id: QueueId,
        now: Timestamp,
        changes: &mut Vec<Change>,
    ) -> Result<(), Rejection> {
        let Some(queue) = self.queues.get(id).cloned() else { return Ok(()) };
        self.note_use(&queue);
        if self.deletes_topic_with(&queue) {
            self.delete_topic(queue.topic, now, changes)?;
        } else if queue.owns_topic {
            self.share_topic(queue.topic, changes);
        } else if queue.has_safe_defaults {
            changes.push(Change::TopicConfig(queue.topic));
        }
        self.queues_mut().remove(id);
        Ok(())
    }
}

impl NewQueueTopic {
    /// The command that creates only the topic.
    #[must_use]
    pub fn command(&self, id: TopicId) -> Command {
        let Self { name, partitions, replication_factor, configs, rotation, unreachable } =
            self.clone();
        let topic = id;
        Command::CreateTopic {
            topic,
            name,
            partitions,
            replication_factor,
            configs,
            rotation,
            unreachable,
        }
    }
}
