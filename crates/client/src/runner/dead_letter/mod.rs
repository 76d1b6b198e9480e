//! Where the records go that the handler cannot process.

mod writer;

use std::collections::BTreeMap;

use tidelog_types::batch::BATCH_BYTES_MAX;
use tidelog_types::{ErrorCode, TopicName};

pub(super) use self::writer::DeadLetterWriter;
use crate::admin::NewTopic;
use crate::{Admin, Error};

/// The dead-letter header with the record's original topic.
pub const DEAD_LETTER_TOPIC: &str = tidelog_types::queue::DEAD_LETTER_TOPIC;
/// The dead-letter header with the record's original partition, in decimal.
pub const DEAD_LETTER_PARTITION: &str = tidelog_types::queue::DEAD_LETTER_PARTITION;
/// The dead-letter header with the record's original offset, in decimal.
pub const DEAD_LETTER_OFFSET: &str = tidelog_types::queue::DEAD_LETTER_OFFSET;
/// The dead-letter header with the handler's last error, truncated to 1,000 bytes.
pub const DEAD_LETTER_ERROR: &str = tidelog_types::queue::DEAD_LETTER_ERROR;
/// The dead-letter header with the number of failed attempts, in decimal.
pub const DEAD_LETTER_ATTEMPTS: &str = tidelog_types::queue::DEAD_LETTER_ATTEMPTS;
/// The dead-letter header with the time of the first failure, in milliseconds since the Unix epoch.
pub const DEAD_LETTER_FIRST_FAILURE: &str = "dlq.first.failure.ms";

const MESSAGE_BYTES: &str = "max.message.bytes";

/// Where a runner sends records that its handler cannot process.
///
/// ```
/// use tidelog_client::{DeadLetters, TopicName};
///
/// let per_topic = DeadLetters::suffix(".dlq");
/// let shared = DeadLetters::topic(TopicName::new("dead-letters")?).must_exist();
/// # Ok::<_, Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct DeadLetters {
    destination: Destination,
    create: bool,
    partitions: Option<u32>,
    configs: BTreeMap<String, String>,
}

#[derive(Clone, Debug)]
enum Destination {
    Suffix(String),
    Topic(TopicName),
    Nowhere,
}

impl DeadLetters {
    fn new(destination: Destination) -> Self {
        Self { destination, create: true, partitions: None, configs: BTreeMap::new() }
    }

    /// Uses one dead-letter topic per source topic, named `<topic><suffix>`.
    #[must_use]
    pub fn suffix(suffix: impl Into<String>) -> Self {
        Self::new(Destination::Suffix(suffix.into()))
    }

    /// Uses one dead-letter topic for all source topics.
    #[must_use]
    pub fn topic(topic: TopicName) -> Self {
        Self::new(Destination::Topic(topic))
    }

    /// Disables dead-lettering. The first record that fails permanently stops the runner with
    /// [`RunError::Dead`].
    #[must_use]
    pub fn nowhere() -> Self {
        Self::new(Destination::Nowhere)
    }

    /// Disables the automatic creation of dead-letter topics. If one is missing, the runner fails
    /// to start. The runner cannot check this in advance for topics that it subscribes to by
    /// pattern. For those, it fails when a record first needs the missing dead-letter topic.
    #[must_use]
    pub fn must_exist(mut self) -> Self {
        self.create = false;
        self
    }

    /// Sets the partition count of created dead-letter topics. By default, the cluster's default
    /// applies.
    #[must_use]
    pub fn partitions(mut self, partitions: u32) -> Self {
        self.partitions = Some(partitions);
        self
    }

    /// Sets a topic config for created dead-letter topics.
    #[must_use]
    pub fn config(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.configs.insert(name.into(), value.into());
        self
    }

    /// Returns the dead-letter topic for `topic`.
    fn target(&self, topic: &TopicName) -> Result<Option<TopicName>, Error> {
        match &self.destination {
            Destination::Suffix(suffix) => Ok(Some(TopicName::new(&format!("{topic}{suffix}"))?)),
            Destination::Topic(topic) => Ok(Some(topic.clone())),
            Destination::Nowhere => Ok(None),
        }
    }

    /// Returns whether `topic` is itself a dead-letter topic.
    fn contains(&self, topic: &TopicName) -> bool {
        match &self.destination {
            Destination::Suffix(suffix) => topic.as_str().ends_with(suffix),
            Destination::Topic(destination) => topic == destination,
            Destination::Nowhere => false,
        }
    }

    /// Ensures that the dead-letter topic for `topic` exists, and returns its name.
    async fn prepare(&self, admin: &Admin, topic: &TopicName) -> Result<Option<TopicName>, Error> {
        let Some(target) = self.target(topic)? else { return Ok(None) };
        match admin.describe_topic(&target).await {
            Ok(_) => {}
            Err(Error::UnknownTopic { .. }) if self.create => self.create(admin, &target).await?,
            Err(error) => return Err(error),
        }
        Ok(Some(target))
    }

    /// Creates the dead-letter topic `topic`, with the highest size limit. The source's limit would
    /// be too low: it applies to compressed batches, and can be raised later.
    async fn create(&self, admin: &Admin, topic: &TopicName) -> Result<(), Error> {
        let mut new = NewTopic::new(topic.clone());
        (new.partitions, new.configs) = (self.partitions, self.configs.clone());
        new.configs.entry(MESSAGE_BYTES.to_owned()).or_insert_with(|| BATCH_BYTES_MAX.to_string());
        match admin.create_topics([new]).await?.pop() {
            // Another runner in the consumer group has just created the dead-letter topic.
            Some((_, Err(error))) if error.code() == Some(ErrorCode::TopicAlreadyExists) => Ok(()),
            Some((_, created)) => created.map(drop),
            None => Ok(()),
        }
    }
}

impl Default for DeadLetters {
    fn default() -> Self {
        Self::suffix(".dlq")
    }
}
