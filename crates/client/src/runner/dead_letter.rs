//! Records that cannot be handled, put aside.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use tidelog_types::batch::BATCH_BYTES_MAX;
use tidelog_types::{ErrorCode, TopicName};
use tokio::time::sleep;
use tracing::warn;

use super::RunError;
use super::attempts::Death;
use crate::admin::{NewTopic, TopicFacts};
use crate::cluster::locked;
use crate::{Admin, Client, Error, ProduceError, ProduceFailure, Producer, ReadRecord, Record};

/// Header of a dead letter: the topic that the record comes from.
pub const DEAD_LETTER_TOPIC: &str = "dlq.original.topic";
/// Header of a dead letter: the partition that the record comes from, in digits.
pub const DEAD_LETTER_PARTITION: &str = "dlq.original.partition";
/// Header of a dead letter: the record's offset there, in digits.
pub const DEAD_LETTER_OFFSET: &str = "dlq.original.offset";
/// Header of a dead letter: what the handler said last; at most 1,000 bytes.
pub const DEAD_LETTER_ERROR: &str = "dlq.error";
/// Header of a dead letter: how often the handler was called for it, in digits.
pub const DEAD_LETTER_ATTEMPTS: &str = "dlq.attempts";
/// Header of a dead letter: when the handler failed first, in milliseconds since the Unix epoch.
pub const DEAD_LETTER_FIRST_FAILURE: &str = "dlq.first.failure.ms";

/// How much of an error is kept.
const ERROR_BYTES_MAX: usize = 1_000;
/// What the headers of a dead letter add to the record, at most.
const STORY_BYTES_MAX: usize = 4096;
const MESSAGE_BYTES: &str = "max.message.bytes";
/// Before a dead letter is sent again that could not be written.
const PAUSE: Duration = Duration::from_secs(1);

/// Where records go that cannot be handled.
///
/// ```
/// use tidelog_client::{DeadLetters, TopicName};
///
/// let beside = DeadLetters::suffix(".dlq");
/// let together = DeadLetters::topic(TopicName::new("dead-letters")?).must_exist();
/// # Ok::<_, Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct DeadLetters {
    place: Place,
    create: bool,
    partitions: Option<u32>,
    configs: BTreeMap<String, String>,
}

#[derive(Clone, Debug)]
enum Place {
    Suffix(String),
    Topic(TopicName),
    Nowhere,
}

impl DeadLetters {
    fn new(place: Place) -> Self {
        Self { place, create: true, partitions: None, configs: BTreeMap::new() }
    }

    /// To a topic per topic, named after it with a suffix.
    #[must_use]
    pub fn suffix(suffix: impl Into<String>) -> Self {
        Self::new(Place::Suffix(suffix.into()))
    }

    /// To one topic.
    #[must_use]
    pub fn topic(topic: TopicName) -> Self {
        Self::new(Place::Topic(topic))
    }

    /// Nowhere: the first such record stops the runner, with [`RunError::Dead`].
    #[must_use]
    pub fn nowhere() -> Self {
        Self::new(Place::Nowhere)
    }

    /// Creates no topics: a runner starts only when they exist, and ends at the first record that needs another one.
    /// Default: those that do not exist are created.
    #[must_use]
    pub fn must_exist(mut self) -> Self {
        self.create = false;
        self
    }

    /// With how many partitions topics are created. Default: the cluster's.
    #[must_use]
    pub fn partitions(mut self, partitions: u32) -> Self {
        self.partitions = Some(partitions);
        self
    }

    /// With which configs topics are created.
    #[must_use]
    pub fn config(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.configs.insert(name.into(), value.into());
        self
    }

    /// The topic for records of `topic`.
    fn target(&self, topic: &TopicName) -> Result<Option<TopicName>, Error> {
        match &self.place {
            Place::Suffix(suffix) => Ok(Some(TopicName::new(&format!("{topic}{suffix}"))?)),
            Place::Topic(topic) => Ok(Some(topic.clone())),
            Place::Nowhere => Ok(None),
        }
    }

    /// Whether records of `topic` have been put aside already.
    fn holds(&self, topic: &TopicName) -> bool {
        match &self.place {
            Place::Suffix(suffix) => topic.as_str().ends_with(suffix),
            Place::Topic(place) => topic == place,
            Place::Nowhere => false,
        }
    }

    /// Makes sure that there is a place for records of `topic`, and gives it.
    async fn prepare(&self, admin: &Admin, topic: &TopicName) -> Result<Option<TopicName>, Error> {
        let Some(target) = self.target(topic)? else { return Ok(None) };
        match admin.describe_topic(&target).await {
            Ok(_) => {}
            Err(Error::UnknownTopic { .. }) if self.create => {
                let of = match admin.describe_topic(topic).await {
                    Ok(facts) => Some(facts),
                    // It need not exist yet.
                    Err(Error::UnknownTopic { .. }) => None,
                    Err(error) => return Err(error),
                };
                self.create(admin, &target, of.as_ref()).await?;
            }
            Err(error) => return Err(error),
        }
        Ok(Some(target))
    }

    /// Creates the topic for records of another one, and for what is added to them.
    async fn create(
        &self,
        admin: &Admin,
        topic: &TopicName,
        of: Option<&TopicFacts>,
    ) -> Result<(), Error> {
        let mut new = NewTopic::new(topic.clone());
        (new.partitions, new.configs) = (self.partitions, self.configs.clone());
        if let Some(limit) =
            of.and_then(|of| of.config(MESSAGE_BYTES)).and_then(|limit| limit.parse::<usize>().ok())
        {
            let limit = (limit + STORY_BYTES_MAX).min(BATCH_BYTES_MAX);
            new.configs.entry(MESSAGE_BYTES.to_owned()).or_insert_with(|| limit.to_string());
        }
        match admin.create_topics([new]).await?.pop() {
            // Another process of the group was faster.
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

/// Writes records to where they are put aside.
#[derive(Debug)]
pub(super) struct Morgue {
    dead_letters: DeadLetters,
    admin: Admin,
    producer: Producer,
    /// The places that are known to exist, by the records' topic.
    targets: Mutex<BTreeMap<TopicName, TopicName>>,
}

impl Morgue {
    /// With a place for records of `topics`; those of others, which a pattern finds, get theirs with the first record.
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
        let producer = client.producer().record_bytes_max(BATCH_BYTES_MAX).build().await?;
        Ok(Self { dead_letters, admin, producer, targets: Mutex::new(targets) })
    }

    /// Where records of `topic` go, which exists then.
    async fn target(&self, topic: &TopicName) -> Result<Option<TopicName>, RunError> {
        if let Some(target) = locked(&self.targets).get(topic) {
            return Ok(Some(target.clone()));
        }
        self.open_place(topic).await
    }

    /// Makes sure that there is a place for records of `topic`, for as long as that takes, and gives it.
    async fn open_place(&self, topic: &TopicName) -> Result<Option<TopicName>, RunError> {
        loop {
            match self.dead_letters.prepare(&self.admin, topic).await {
                Ok(target) => {
                    let known = target.iter().map(|target| (topic.clone(), target.clone()));
                    locked(&self.targets).extend(known);
                    return Ok(target);
                }
                Err(error) if error.is_retriable() => {
                    warn!(%topic, err = %error, "no place for dead letters yet");
                    sleep(PAUSE).await;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Puts a record aside, and tries for as long as that may help: until it is there it is not done.
    pub(super) async fn admit(&self, record: &ReadRecord, death: &Death) -> Result<(), RunError> {
        let topic = &record.topic;
        // A pattern may find the dead letters, too. They would be put aside over and over, each time elsewhere.
        let is_letter = record.headers.iter().any(|it| it.name.as_str() == DEAD_LETTER_TOPIC);
        let is_put_aside = is_letter && self.dead_letters.holds(topic);
        if is_put_aside && !locked(&self.targets).contains_key(topic) {
            warn!(%topic, offset = record.offset.0, "a dead letter cannot be handled, and stays");
            return Ok(());
        }
        let Some(target) = &self.target(topic).await? else {
            return Err(RunError::Dead {
                topic: record.topic.clone(),
                partition: record.partition,
                offset: record.offset,
                reason: death.error.to_string(),
            });
        };
        let mut letter = letter(target, record, death);
        loop {
            match self.producer.send(letter.clone()).await {
                Ok(_) => return Ok(()),
                Err(error) if matches!(error.failure(), ProduceFailure::OffsetUnknown) => {
                    return Ok(());
                }
                Err(error) if is_gone(&error) => {
                    warn!(topic = %target, "the topic of dead letters is gone");
                    self.open_place(topic).await?;
                }
                // The next member would fail by it, too. It is still where it was, and the headers say where.
                Err(error) if is_too_large(&error) && letter.value.is_some() => {
                    warn!(topic = %target, err = %error, "dead letter is written without its value");
                    letter.value = None;
                }
                Err(error) if error.is_retriable() => {
                    warn!(topic = %target, err = %error, "dead letter could not be written");
                    sleep(PAUSE).await;
                }
                Err(error) => return Err(failed(target, error)),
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

fn failed(topic: &TopicName, source: ProduceError) -> RunError {
    RunError::DeadLetter { topic: topic.clone(), source }
}

/// The record as it was, with where it comes from and why it is here.
fn letter(target: &TopicName, record: &ReadRecord, death: &Death) -> Record {
    let mut letter = Record::to(target).timestamp(record.timestamp);
    if let Some(key) = &record.key {
        letter = letter.key(key.clone());
    }
    if let Some(value) = &record.value {
        letter = letter.value(value.clone());
    }
    for header in &record.headers {
        letter = match &header.value {
            Some(value) => letter.header(header.name.clone(), value.clone()),
            None => letter.null_header(header.name.clone()),
        };
    }
    let mut error = death.error.to_string();
    let cut = (0..=ERROR_BYTES_MAX.min(error.len())).rev().find(|at| error.is_char_boundary(*at));
    error.truncate(cut.unwrap_or_default());
    letter
        .header(DEAD_LETTER_TOPIC, record.topic.to_string())
        .header(DEAD_LETTER_PARTITION, record.partition.to_string())
        .header(DEAD_LETTER_OFFSET, record.offset.to_string())
        .header(DEAD_LETTER_ERROR, error)
        .header(DEAD_LETTER_ATTEMPTS, death.attempts.to_string())
        .header(DEAD_LETTER_FIRST_FAILURE, death.first_failure.to_string())
}
