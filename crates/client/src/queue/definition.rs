//! Reads and changes all settings of a queue, by the names in `docs/queues-reference.md`.

use std::collections::BTreeMap;
use std::sync::Arc;

use tidelog_proto::v1;
use tidelog_types::CollectTree;

use super::{Calls, Queue, RouteUser, topology};
use crate::{Client, Error};

/// A queue with all its settings.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueDefinition {
    /// The name.
    pub name: String,
    /// Empty, except for the queues of AMQP virtual hosts and Kafka share groups.
    pub namespace: String,
    /// The topic that holds the records.
    pub topic: String,
    /// Whether the topic is deleted with the queue.
    pub owns_topic: bool,
    /// Whether the queue ends with a connection or with its last consumer.
    pub is_temporary: bool,
    /// The settings. Equal values have the same text.
    pub settings: BTreeMap<String, String>,
}

/// The result of [`Queue::configure`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConfiguredQueue {
    /// `None` for a new queue.
    pub before: Option<QueueDefinition>,
    /// The queue after the change.
    pub after: QueueDefinition,
}

/// What [`Queue::configure`] changes.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct QueueChange(pub(crate) v1::ConfigureQueueRequest);

impl QueueChange {
    /// Changes these settings, such as `("lease", "2m")`, and keeps the others.
    pub fn new(settings: impl IntoIterator<Item = (impl Into<String>, impl Into<String>)>) -> Self {
        let settings = settings
            .into_iter()
            .map(|(name, value)| v1::QueueSetting { name: name.into(), value: value.into() });
        Self(v1::ConfigureQueueRequest { settings: settings.collect(), ..Default::default() })
    }

    /// Creates the queue if it is missing. A new topic gets `partitions` partitions.
    pub fn or_create(mut self, partitions: u32) -> Self {
        self.0.create = true;
        self.0.partitions = partitions;
        self
    }

    /// Names the queue's topic. The topic of an existing queue cannot change.
    pub fn topic(mut self, topic: impl Into<String>) -> Self {
        self.0.topic = topic.into();
        self
    }

    /// Sets whether an existing topic is deleted with the new queue.
    pub fn owns_topic(mut self, owns: bool) -> Self {
        self.0.owns_topic = owns;
        self
    }

    /// Sets whether a missing dead-letter queue is left for the caller to create.
    pub fn skip_dead_letter_queue(mut self, skip: bool) -> Self {
        self.0.skip_dead_letter_queue = skip;
        self
    }

    /// Names the user of a new dead-letter target, in place of the caller.
    pub fn dead_letter_user(mut self, user: Option<RouteUser>) -> Self {
        self.0.dead_letter_user = user.map(RouteUser::into_wire);
        self
    }

    /// Sets whether to only check the values.
    pub fn validate_only(mut self, validate_only: bool) -> Self {
        self.0.validate_only = validate_only;
        self
    }
}

impl Queue {
    /// Changes the queue's settings while it runs, and returns all of them.
    ///
    /// # Errors
    /// If the queue does not exist, or a setting is invalid or cannot change.
    pub async fn configure(&self, change: QueueChange) -> Result<ConfiguredQueue, Error> {
        let request = v1::ConfigureQueueRequest { queue: self.wire_name(), ..change.0 };
        let response = topology!(self.calls, configure_queue, request).await?;
        Ok(ConfiguredQueue {
            before: response.before.map(definition),
            after: definition(response.after.unwrap_or_default()),
        })
    }
}

impl Client {
    /// Lists the queues that the client may describe, with all their settings.
    ///
    /// # Errors
    /// If no broker responds in time.
    pub async fn queue_definitions(&self) -> Result<Vec<QueueDefinition>, Error> {
        let calls = Calls::new(Arc::clone(self.cluster()));
        let mut queues = Vec::new();
        let mut after = None;
        loop {
            let page =
                topology!(calls, list_queue_definitions, v1::ListQueueDefinitionsRequest { after })
                    .await?
                    .queues;
            let Some(last) = page.last() else { return Ok(queues) };
            after = last.queue.clone();
            queues.extend(page.into_iter().map(definition));
        }
    }
}

fn definition(wire: v1::QueueDefinition) -> QueueDefinition {
    let v1::QueueName { name, namespace } = wire.queue.unwrap_or_default();
    QueueDefinition {
        name,
        namespace,
        topic: wire.topic,
        owns_topic: wire.owns_topic,
        is_temporary: wire.temporary,
        settings: wire
            .settings
            .into_iter()
            .map(|setting| (setting.name, setting.value))
            .collect_tree(),
    }
}
