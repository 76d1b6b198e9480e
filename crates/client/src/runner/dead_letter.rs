//! Writes records that the handler cannot process to a dead-letter topic.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use tidelog_types::batch::BATCH_BYTES_MAX;
use tidelog_types::sync::MutexExt;
use tidelog_types::{ErrorCode, TopicName};
use tokio::time::sleep;
use tracing::warn;

use super::RunError;
use super::attempts::Failure;
use crate::admin::{NewTopic, TopicDescription};
use crate::{Admin, Client, Error, ProduceError, ProduceFailure, Producer, ReadRecord, Record};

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

/// The size limit of the error header.
const ERROR_BYTES_MAX: usize = 1_000;
/// An upper bound on the size of all dead-letter headers.
const HEADERS_BYTES_MAX: usize = 4096;
const MESSAGE_BYTES: &str = "max.message.bytes";
/// The backoff before retrying a failed write or topic creation.
const PAUSE: Duration = Duration::from_secs(1);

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
            Err(Error::UnknownTopic { .. }) if self.create => {
                let of = match admin.describe_topic(topic).await {
                    Ok(description) => Some(description),
                    // The source topic may not exist yet. Create the dead-letter topic anyway,
                    // without knowing the source's size limit.
                    Err(Error::UnknownTopic { .. }) => None,
                    Err(error) => return Err(error),
                };
                self.create(admin, &target, of.as_ref()).await?;
            }
            Err(error) => return Err(error),
        }
        Ok(Some(target))
    }

    /// Creates the dead-letter topic `topic` for the source topic `of`. The new topic's size limit
    /// fits the source's largest records plus the dead-letter headers.
    async fn create(
        &self,
        admin: &Admin,
        topic: &TopicName,
        of: Option<&TopicDescription>,
    ) -> Result<(), Error> {
        let mut new = NewTopic::new(topic.clone());
        (new.partitions, new.configs) = (self.partitions, self.configs.clone());
        if let Some(limit) =
            of.and_then(|of| of.config(MESSAGE_BYTES)).and_then(|limit| limit.parse::<usize>().ok())
        {
            let limit = (limit + HEADERS_BYTES_MAX).min(BATCH_BYTES_MAX);
            new.configs.entry(MESSAGE_BYTES.to_owned()).or_insert_with(|| limit.to_string());
        }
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

/// Writes records to their dead-letter topics.
#[derive(Debug)]
pub(super) struct DeadLetterWriter {
    dead_letters: DeadLetters,
    admin: Admin,
    /// `None` if dead-lettering is off, so that the runner needs no permission to write.
    producer: Option<Producer>,
    /// The dead-letter topics that are known to exist, by source topic.
    targets: Mutex<BTreeMap<TopicName, TopicName>>,
}

impl DeadLetterWriter {
    /// Ensures that the dead-letter topics for `topics` exist. This does not cover topics that the
    /// runner subscribes to by pattern: their dead-letter topics are set up when a record first
    /// fails.
    pub(super) async fn open(
        dead_letters: DeadLetters,
        client: &Client,
        topics: &[TopicName],
    ) -> Result<Self, Error> {
        let (admin, mut targets) = (client.admin(), BTreeMap::new());
        for topic in topics {
            if let Some(target) = dead_letters.prepare(&admin, topic).await? {
                targets.insert(topic.clone(), target);
            }
        }
        let producer = match dead_letters.destination {
            Destination::Nowhere => None,
            _ => Some(client.producer().record_bytes_max(BATCH_BYTES_MAX).build().await?),
        };
        Ok(Self { dead_letters, admin, producer, targets: Mutex::new(targets) })
    }

    /// Returns the dead-letter topic for `topic`, creating it if needed.
    async fn target(&self, topic: &TopicName) -> Result<Option<TopicName>, RunError> {
        if let Some(target) = self.targets.locked().get(topic) {
            return Ok(Some(target.clone()));
        }
        self.ensure_target(topic).await
    }

    /// Ensures that the dead-letter topic for `topic` exists, and retries retriable errors
    /// indefinitely.
    async fn ensure_target(&self, topic: &TopicName) -> Result<Option<TopicName>, RunError> {
        loop {
            match self.dead_letters.prepare(&self.admin, topic).await {
                Ok(target) => {
                    let known = target.iter().map(|target| (topic.clone(), target.clone()));
                    self.targets.locked().extend(known);
                    return Ok(target);
                }
                Err(error) if error.is_retriable() => {
                    warn!(%topic, err = %error, "cannot set up the dead-letter topic, retrying");
                    sleep(PAUSE).await;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Returns the dead-letter topic for `record` and the record to write there, or `None` if it must
    /// be skipped.
    pub(super) async fn letter(
        &self,
        record: &ReadRecord,
        failure: &Failure,
    ) -> Result<Option<(TopicName, Record)>, RunError> {
        let topic = &record.topic;
        // A subscription pattern can also match dead-letter topics. Don't forward their records
        // again, which would create `.dlq.dlq` and so on without end.
        let is_letter = record.headers.iter().any(|it| it.name.as_str() == DEAD_LETTER_TOPIC);
        let is_dead_lettered = is_letter && self.dead_letters.contains(topic);
        if is_dead_lettered && !self.targets.locked().contains_key(topic) {
            warn!(%topic, offset = record.offset.0, "handler failed on a record from a dead-letter topic, skipping the record");
            return Ok(None);
        }
        let Some(target) = self.target(topic).await? else {
            return Err(RunError::Dead {
                topic: record.topic.clone(),
                partition: record.partition,
                offset: record.offset,
                reason: failure.error.to_string(),
            });
        };
        let letter = letter(&target, record, failure);
        Ok(Some((target, letter)))
    }

    /// Writes the dead letter for a record of `topic` to `target`, and retries retriable errors
    /// indefinitely. The record's offset must not be committed until this succeeds.
    pub(super) async fn write(
        &self,
        topic: &TopicName,
        target: &TopicName,
        mut letter: Record,
    ) -> Result<(), RunError> {
        let producer = self.producer.as_ref().expect("there is a producer if there is a target");
        loop {
            match producer.send(letter.clone()).await {
                Ok(_) => return Ok(()),
                Err(error) if matches!(error.failure(), ProduceFailure::OffsetUnknown) => {
                    return Ok(());
                }
                Err(error) if is_gone(&error) => {
                    warn!(topic = %target, "dead-letter topic was deleted");
                    self.ensure_target(topic).await?;
                }
                // The record is too large for the dead-letter topic, so write it without its value.
                // Its headers still say where the original is. Stopping the runner would not help,
                // because the partition's next owner would fail on the same record.
                Err(error) if is_too_large(&error) && letter.value.is_some() => {
                    warn!(topic = %target, err = %error, "record is too large for the dead-letter topic, writing it without its value");
                    letter.value = None;
                }
                Err(error) if error.is_retriable() => {
                    warn!(
                        topic = %target,
                        err = %error,
                        "cannot write to the dead-letter topic, retrying"
                    );
                    sleep(PAUSE).await;
                }
                Err(source) => return Err(RunError::DeadLetter { topic: target.clone(), source }),
            }
        }
    }
}

fn is_gone(error: &ProduceError) -> bool {
    matches!(
        error.failure(),
        ProduceFailure::Client(Error::UnknownTopic { .. } | Error::TopicRecreated { .. })
    )
}

fn is_too_large(error: &ProduceError) -> bool {
    matches!(error.failure(), ProduceFailure::TooLarge { .. })
        || error.code() == Some(ErrorCode::MessageTooLarge)
}

/// Copies `record`, and adds headers with its origin and the failure.
fn letter(target: &TopicName, record: &ReadRecord, failure: &Failure) -> Record {
    let mut letter = Record::to(target).timestamp(record.timestamp);
    letter.key = record.key.clone();
    letter.value = record.value.clone();
    letter.headers = record.headers.clone();
    let mut error = failure.error.to_string();
    let cut = (0..=ERROR_BYTES_MAX.min(error.len())).rev().find(|at| error.is_char_boundary(*at));
    error.truncate(cut.unwrap_or_default());
    letter
        .header(DEAD_LETTER_TOPIC, record.topic.to_string())
        .header(DEAD_LETTER_PARTITION, record.partition.to_string())
        .header(DEAD_LETTER_OFFSET, record.offset.to_string())
        .header(DEAD_LETTER_ERROR, error)
        .header(DEAD_LETTER_ATTEMPTS, failure.attempts.to_string())
        .header(DEAD_LETTER_FIRST_FAILURE, failure.first_failure.to_string())
}
