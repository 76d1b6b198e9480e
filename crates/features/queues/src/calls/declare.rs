//! Creates queues.

use std::collections::BTreeMap;

use tidelog_core::auth::{Operation, Resource};
use tidelog_core::cluster::Cluster;
use tidelog_core::features::Internals;
use tidelog_core::security::audit::changes::Change;
use tidelog_core::{Error, invalid, limits};
use tidelog_metadata::{Machine, NewQueueTopic, QUEUE_TOPIC_RETENTION, QueueChange};
use tidelog_state::queue::Delegator;
use tidelog_types::partitioner::KEY_HASH_CONFIG;
use tidelog_types::user::QuotaKey;
use tidelog_types::{ErrorCode, GroupName, TopicId};
use tokio::time::Instant;
use tracing::warn;

use super::{Access, QueueHandle, Queues, Response};
use crate::calls::maker::Maker;
use crate::rights::Ends;
use crate::{
    DeadLetterTarget, Overflow, QualifiedName, Queue, QueueSettings, Start, group_name, topic_name,
};

/// A body of 4 MiB, with room for its headers.
const BATCH_BYTES_DEFAULT: usize = 4_227_072;

/// A queue to create.
#[derive(Clone, Debug)]
pub struct NewQueue {
    /// The name.
    pub name: QualifiedName,
    /// The topic, which is created unless it exists. By default, it is named after the queue.
    pub topic: String,
    /// For a new topic. The default is 1.
    pub partitions: Option<u32>,
    /// For a new topic. The default is the cluster's.
    pub replication_factor: Option<u32>,
    /// Where the queue starts in an existing topic. By default, it starts empty, unless it is the
    /// first queue of a topic with `queue.protection`.
    pub start: Start,
    /// Whether only this connection may use the queue, which then ends with it.
    pub is_exclusive: bool,
    /// The settings.
    pub settings: QueueSettings,
    pub(super) group: GroupName,
    /// Whether the user has chosen `start`, even if it is the default.
    pub(super) is_start_chosen: bool,
    /// Whether `start` is only the default of Tidelog's own API.
    pub(super) is_start_omitted: bool,
    /// Whether a backup says that the topic was created for the queue.
    pub(super) owned_its_topic: bool,
    /// Whether the queue comes from a backup, whose topic keeps the configs that it had.
    pub(super) is_restored: bool,
    /// The user of the dead-letter target.
    pub(super) maker: Maker,
    /// See [`Queue::awaited_queues`].
    pub(super) awaited_queues: Vec<String>,
    /// See [`Queue::source_defaults`].
    pub(super) source_defaults: BTreeMap<String, u64>,
    /// The `max.message.bytes` of a new topic.
    pub(super) batch_bytes_max: usize,
}

impl NewQueue {
    /// A queue with the defaults.
    #[must_use]
    pub fn new(name: QualifiedName, settings: QueueSettings) -> Self {
        let (topic, group, start) = (topic_name(&name), group_name(&name), Start::Latest);
        Self {
            name,
            topic,
            partitions: None,
            replication_factor: None,
            start,
            is_exclusive: false,
            settings,
            group,
            is_start_chosen: false,
            is_start_omitted: false,
            owned_its_topic: false,
            is_restored: false,
            maker: Maker::Caller,
            awaited_queues: Vec::new(),
            source_defaults: BTreeMap::new(),
            batch_bytes_max: BATCH_BYTES_DEFAULT,
        }
    }
}

impl Queues {
    /// Returns the queue with this name, and creates it if there is none. The caller must check that
    /// an existing queue has the settings that it needs.
    #[inline(never)]
    pub fn declare<'a>(&'a self, new: &'a NewQueue) -> Response<'a, QueueHandle> {
        Box::pin(async move {
            check_name("queue", &new.name)?;
            let cluster = self.session.core.cluster()?;
            self.take_over(&cluster, new).await?;
            if cluster.machine().queues().named(&new.name).is_none() {
                // Authorize first, so that the error does not reveal whether the topic exists.
                if !self.session.may_describe(Resource::Topic(&new.topic)) {
                    self.session.authorize(Operation::Create, Resource::Topic(&new.topic))?;
                    self.session.authorize(Operation::Describe, Resource::Topic(&new.topic))?;
                }
                match self.create(&cluster, new).await {
                    // Another client has just created the topic.
                    Err(error) if error.error_code() == Ok(ErrorCode::TopicAlreadyExists) => {
                        self.create(&cluster, new).await?;
                    }
                    created => created?,
                }
            }
            self.open(&new.name, Access::Describe).await
        })
    }

    /// Deletes an exclusive queue whose broker is down, so that its client can declare it again
    /// through another broker.
    async fn take_over(&self, cluster: &Cluster, new: &NewQueue) -> Result<(), Error> {
        let existing = cluster.machine().queues().named(&new.name).cloned();
        let is_orphaned =
            |it: &Queue| it.owner.is_some_and(|it| cluster.dead_brokers().contains(&it.broker));
        let Some(orphan) = existing.filter(|it| new.is_exclusive && is_orphaned(it)) else {
            return Ok(());
        };
        self.session.authorize(
            Operation::Create,
            Resource::Topic(QueueHandle::new(self, &orphan)?.topic()),
        )?;
        self.delete_unchecked(&orphan).await
    }

    async fn create(&self, cluster: &Cluster, new: &NewQueue) -> Result<(), Error> {
        cluster.catch_up(Instant::now() + limits::ADMIN_TIMEOUT_DEFAULT).await?;
        let machine = cluster.machine();
        if machine.queues().named(&new.name).is_some() {
            return Ok(());
        }
        self.check_settings(&new.name, &new.topic, &new.settings)?;
        new.maker.check_redrive(&machine, &new.name, &new.settings.dead_letter)?;
        self.check_name_is_free(&machine, new)?;
        let (topic, new_topic) = match machine.topic_by_name(&new.topic) {
            Some(_) => {
                self.authorize(Access::Work, &new.topic, new.group.as_str(), false)?;
                self.check_may_refuse_sends(new)?;
                (cluster.find(&new.topic, 0, "")?.topic, None)
            }
            None => {
                // The permissions on a topic say nothing about a queue of another name.
                if new.topic != topic_name(&new.name) {
                    self.session.authorize(Operation::Read, Resource::Group(new.group.as_str()))?;
                }
                let id = TopicId(self.session.core.env.random_uuid().as_u128());
                (id, Some(self.new_topic(cluster, id, new).await?))
            }
        };
        let mut queue = Queue::new(new.name.clone(), topic, new.group.clone());
        (queue.start, queue.settings) = (new.start, new.settings.clone());
        queue.owner = self.connection.as_ref().filter(|_| new.is_exclusive).map(|it| it.owner);
        queue.delegator = self.delegator(&new.maker, &new.settings);
        queue.awaited_queues.clone_from(&new.awaited_queues);
        if new_topic.is_none() {
            self.adopt_topic(&machine, new, &mut queue)?;
        }
        if new_topic.is_none() && new.settings.ordered && !new.is_restored {
            tidelog_core::key_placement::enforce_key_hash(&self.session, topic).await?;
        }
        let audit = Change::new("CreateQueue", "Queue", &new.name, format!("topic={}", new.topic));
        let is_adopted = new_topic.is_none();
        self.change(QueueChange::Create(Box::new(queue), new_topic), audit).await?;
        if is_adopted && let Some(queue) = cluster.machine().queues().named(&new.name) {
            // Wait until each leader has fixed where the queue starts.
            let handle = QueueHandle::new(self, queue)?;
            handle.inspect(false).await?;
            // The responses of AMQP and SQS have no place for this.
            if let Some(reason) = handle.unprotected_reason().filter(|_| queue.has_safe_defaults) {
                warn!(queue = %queue.name, topic = new.topic, reason, "a new queue is not protected");
            }
        }
        Ok(())
    }

    /// Clients of AMQP and SQS address a topic by its queue's name. A queue of that name on another
    /// topic would get their messages.
    fn check_name_is_free(&self, machine: &Machine, new: &NewQueue) -> Result<(), Error> {
        let namesake = topic_name(&new.name);
        if namesake == new.topic || machine.topic_by_name(&namesake).is_none() {
            return Ok(());
        }
        self.session.authorize(Operation::Read, Resource::Topic(&namesake))
    }

    /// Senders address a topic through the queue of its name, so a mere reader must not make that refuse them.
    fn check_may_refuse_sends(&self, new: &NewQueue) -> Result<(), Error> {
        let topic = Resource::Topic(&new.topic);
        let refuses = new.settings.overflow == Overflow::Reject
            && new.settings.length_max.or(new.settings.length_bytes_max).is_some();
        if !refuses
            || new.topic != topic_name(&new.name)
            || self.session.is_allowed(Operation::Create, topic)
        {
            return Ok(());
        }
        self.session.authorize(Operation::AlterConfigs, topic)
    }

    /// Decides what a queue gets from a topic that exists already.
    fn adopt_topic(
        &self,
        machine: &Machine,
        new: &NewQueue,
        queue: &mut Queue,
    ) -> Result<(), Error> {
        let may = |operation| self.session.is_allowed(operation, Resource::Topic(&new.topic));
        let configs = machine.topic(queue.topic).map(|topic| &topic.configs);
        let has_safe_defaults = machine.gives_safe_defaults(queue);
        if has_safe_defaults && machine.refuses_new_queues(queue.topic) {
            let message = format!(
                "cannot create queue {}: topic {} is compacted, which deletes unfinished records: use \
                 another topic or a consumer group, or set cleanup.policy=delete or \
                 queue.protection=false on the topic",
                new.name, new.topic
            );
            return Err(Error::new(ErrorCode::InvalidConfig, message));
        }
        if has_safe_defaults {
            queue.source_defaults.clone_from(&new.source_defaults);
        }
        // With `queue.protection`, the topic's owner has already agreed to a queue of the topic's name.
        let needs_permission = match configs.and_then(|configs| configs.queue_protection()) {
            Some(true) => new.topic != topic_name(&new.name),
            _ => has_safe_defaults,
        };
        queue.is_guest = needs_permission && !may(Operation::AlterConfigs);
        queue.owns_topic =
            new.owned_its_topic && may(Operation::Delete) && may(Operation::AlterConfigs);
        let has_default_start = new.start == Start::Latest && !new.is_start_chosen;
        if has_default_start && machine.awaits_first_queue(queue.topic) {
            queue.start = Start::Earliest;
        }
        if has_default_start || new.is_start_omitted {
            queue.id = machine.placeholder_for(queue).unwrap_or_default();
        }
        Ok(())
    }

    /// The user on whose behalf a queue with these settings writes its dead letters.
    pub(super) fn delegator(&self, maker: &Maker, settings: &QueueSettings) -> Option<Delegator> {
        self.route_user(maker).filter(|_| settings.dead_letter != DeadLetterTarget::Discard)
    }

    async fn new_topic(
        &self,
        cluster: &Cluster,
        id: TopicId,
        new: &NewQueue,
    ) -> Result<NewQueueTopic, Error> {
        let session = &self.session;
        session.authorize(Operation::Create, Resource::Topic(&new.topic))?;
        let mut topic = NewQueueTopic::default();
        (topic.name, topic.partitions) = (new.topic.clone(), new.partitions);
        topic.replication_factor = new.replication_factor;
        // The metadata adds `queue.protection`.
        topic.configs.push(("cleanup.policy".to_owned(), "delete".to_owned()));
        let retention = QUEUE_TOPIC_RETENTION.map(|(key, max)| (key.to_string(), max.to_string()));
        topic.configs.extend(retention);
        topic.configs.push(("max.message.bytes".to_owned(), new.batch_bytes_max.to_string()));
        let spreads_keys = new.settings.ordered && new.partitions > Some(1);
        if spreads_keys {
            topic.configs.extend([(KEY_HASH_CONFIG.to_owned(), "murmur2".to_owned())]);
        }
        (topic.rotation, topic.unreachable) = (
            (session.core.env.node.entropy)() as u32,
            cluster.unsuitable_brokers(topic.replication_factor),
        );
        // Keep an invalid topic out of the metadata log.
        if tidelog_types::TopicName::new(&new.topic).is_err() || new.partitions.is_some() {
            cluster
                .machine()
                .dry_run(&topic.command(id), session.core.now())
                .map_err(|rejection| cluster.rejected(rejection))?;
        }
        session
            .wait_for_quota(QuotaKey::CreationRate, Instant::now() + limits::QUOTA_WAIT_MAX)
            .await?;
        session.charge(QuotaKey::CreationRate, new.partitions.unwrap_or(1) as usize);
        Ok(topic)
    }

    /// The broker writes dead letters on the caller's behalf, so the caller must be allowed to read the
    /// queue and to write to the target.
    pub(super) fn check_settings(
        &self,
        name: &QualifiedName,
        topic: &str,
        settings: &QueueSettings,
    ) -> Result<(), Error> {
        settings.check().map_err(|message| Error::new(ErrorCode::InvalidConfig, message))?;
        if matches!(&settings.dead_letter, DeadLetterTarget::Queue(queue) if **queue == *name.name)
        {
            return Err(Error::new(
                ErrorCode::InvalidConfig,
                "a queue cannot be its own dead-letter queue",
            ));
        }
        let ends = Ends::of_dead_letters(name, topic.to_owned(), &settings.dead_letter);
        ends.map_or(Ok(()), |ends| self.authorize_route(&ends))
    }
}

pub(super) fn check_name(what: &str, name: &QualifiedName) -> Result<(), Error> {
    name.check(what).map_err(invalid)
}
