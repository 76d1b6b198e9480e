//! Creates queues, and changes their settings.

use tidelog_state::metadata::{NewQueueTopic, QueueChange};
use tidelog_state::queue::NAME_BYTES_MAX;
use tidelog_types::user::QuotaKey;
use tidelog_types::{ErrorCode, GroupName, TopicId};
use tokio::time::Instant;

use super::{Access, QueueHandle, Queues, Response};
use crate::auth::{Operation, Resource};
use crate::cluster::Cluster;
use crate::queues::{
    DeadLetterTarget, QualifiedName, Queue, QueueSettings, Start, exchange_resource, group_name,
    topic_name,
};
use crate::security::audit::changes::Change;
use crate::{Error, invalid, limits};

/// The configs of a topic that is created for a queue. Retention deletes only finished records.
const TOPIC_CONFIGS: [(&str, &str); 4] = [
    ("cleanup.policy", "delete"),
    ("max.message.bytes", "4227072"),
    ("retention.bytes", "1073741824"),
    ("retention.ms", "86400000"),
];

/// A queue to create.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct NewQueue {
    /// The name.
    pub name: QualifiedName,
    /// The topic, which is created unless it exists. By default, it is named after the queue.
    pub topic: String,
    /// For a new topic. The default is 1.
    pub partitions: Option<u32>,
    /// For a new topic. The default is the cluster's.
    pub replication_factor: Option<u32>,
    /// Where the queue starts in an existing topic. By default, it starts empty.
    pub start: Start,
    /// Whether only this connection may use the queue, which then ends with it.
    pub is_exclusive: bool,
    /// The settings.
    pub settings: QueueSettings,
    pub(super) group: GroupName,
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
                // Decide before the error can reveal whether the topic exists.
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
        let (topic, new_topic) = match machine.topic_by_name(&new.topic) {
            Some(_) => {
                self.authorize(Access::Work, &new.topic, new.group.as_str(), false)?;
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
        let audit = Change::new("CreateQueue", "Queue", &new.name, format!("topic={}", new.topic));
        let is_adopted = new_topic.is_none();
        self.change(QueueChange::Create(Box::new(queue), new_topic), audit).await?;
        if is_adopted && let Some(queue) = cluster.machine().queues().named(&new.name) {
            // Wait until each leader has fixed where the queue starts.
            QueueHandle::new(self, queue)?.inspect(false).await?;
        }
        Ok(())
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
        topic.configs = TOPIC_CONFIGS.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        (topic.rotation, topic.unreachable) =
            ((session.core.env.node.entropy)() as u32, cluster.dead_brokers());
        // Keep an invalid topic out of the metadata log.
        if tidelog_types::TopicName::new(&new.topic).is_err() || new.partitions.is_some() {
            session.rehearse(&cluster.machine(), &topic.command(id))?;
        }
        session
            .wait_for_quota(QuotaKey::CreationRate, Instant::now() + limits::QUOTA_WAIT_MAX)
            .await?;
        session.charge(QuotaKey::CreationRate, new.partitions.unwrap_or(1) as usize);
        Ok(topic)
    }

    /// The broker writes dead letters on the caller's behalf, so the caller must be allowed to read the
    /// queue and to write to the target.
    fn check_settings(
        &self,
        name: &QualifiedName,
        topic: &str,
        settings: &QueueSettings,
    ) -> Result<(), Error> {
        settings.check().map_err(|message| Error::new(ErrorCode::InvalidConfig, message))?;
        let topic_of = |queue: &str| topic_name(&name.sibling(queue));
        let target = match &settings.dead_letter {
            DeadLetterTarget::Queue(queue) if **queue == *name.name => {
                return Err(Error::new(
                    ErrorCode::InvalidConfig,
                    "a queue cannot be its own dead-letter queue",
                ));
            }
            DeadLetterTarget::Queue(queue) => topic_of(queue),
            DeadLetterTarget::Exchange(exchange, Some(queue)) if exchange.is_empty() => {
                topic_of(queue)
            }
            // Without a routing key, the default exchange can reach any queue.
            DeadLetterTarget::Exchange(exchange, None) if exchange.is_empty() => {
                exchange_resource(&name.sibling("amq.default"))
            }
            DeadLetterTarget::Exchange(exchange, _) => exchange_resource(&name.sibling(exchange)),
            _ => return Ok(()),
        };
        self.session.authorize(Operation::Read, Resource::Topic(topic))?;
        self.session.authorize(Operation::Write, Resource::Topic(&target))
    }
}

impl QueueHandle {
    /// Replaces the queue's settings.
    #[inline(never)]
    pub fn configure(&self, settings: QueueSettings) -> Response<'_, ()> {
        Box::pin(async move {
            self.authorize(Access::Configure)?;
            let queue = self.queue();
            let mut checked = settings.clone();
            if checked.dead_letter == queue.settings.dead_letter {
                checked.dead_letter = DeadLetterTarget::Discard;
            }
            self.queues.check_settings(&queue.name, self.topic(), &checked)?;
            let audit = Change::new("ConfigureQueue", "Queue", &queue.name, "");
            self.queues.change(QueueChange::Configure(queue.id, Box::new(settings)), audit).await
        })
    }
}

pub(super) fn check_name(what: &str, name: &QualifiedName) -> Result<(), Error> {
    match name.name.len() {
        1..=NAME_BYTES_MAX => Ok(()),
        bytes => Err(invalid(format!(
            "the {what} name has {bytes} bytes, but must have 1 to {NAME_BYTES_MAX}"
        ))),
    }
}
