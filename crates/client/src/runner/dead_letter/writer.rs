//! Writes records to their dead-letter topics.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use tidelog_types::TopicName;
use tidelog_types::sync::MutexExt;
use tokio::time::sleep;
use tracing::warn;

use super::{
    DEAD_LETTER_ATTEMPTS, DEAD_LETTER_ERROR, DEAD_LETTER_FIRST_FAILURE, DEAD_LETTER_OFFSET,
    DEAD_LETTER_PARTITION, DEAD_LETTER_TOPIC, DeadLetters, Destination,
};
use crate::monitor::{EventKind, Reporter};
use crate::runner::RunError;
use crate::runner::attempts::Failure;
use crate::{
    Admin, Client, Error, ProduceError, ProduceFailure, Producer, ProducerBuilder, ReadRecord,
    Record,
};

/// The size limit of the error header.
const ERROR_BYTES_MAX: usize = 1_000;
/// The backoff before retrying a failed write or topic creation.
const PAUSE: Duration = Duration::from_secs(1);

/// Writes records to their dead-letter topics.
#[derive(Debug)]
pub(in crate::runner) struct DeadLetterWriter {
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
    pub(in crate::runner) async fn open(
        dead_letters: DeadLetters,
        client: &Client,
        topics: &[TopicName],
        producer: ProducerBuilder,
    ) -> Result<Self, Error> {
        let (admin, mut targets) = (client.admin(), BTreeMap::new());
        for topic in topics {
            if let Some(target) = dead_letters.prepare(&admin, topic).await? {
                targets.insert(topic.clone(), target);
            }
        }
        let producer = match dead_letters.destination {
            Destination::Nowhere => None,
            _ => Some(producer.build().await?),
        };
        Ok(Self { dead_letters, admin, producer, targets: Mutex::new(targets) })
    }

    /// Returns the dead-letter topic for `topic`, creating it if needed.
    async fn target(
        &self,
        reporter: &Reporter,
        topic: &TopicName,
    ) -> Result<Option<TopicName>, RunError> {
        if let Some(target) = self.targets.locked().get(topic) {
            return Ok(Some(target.clone()));
        }
        self.ensure_target(reporter, topic).await
    }

    /// Ensures that the dead-letter topic for `topic` exists, and retries retriable errors
    /// indefinitely.
    async fn ensure_target(
        &self,
        reporter: &Reporter,
        topic: &TopicName,
    ) -> Result<Option<TopicName>, RunError> {
        loop {
            match self.dead_letters.prepare(&self.admin, topic).await {
                Ok(target) => {
                    let known = target.iter().map(|target| (topic.clone(), target.clone()));
                    self.targets.locked().extend(known);
                    return Ok(target);
                }
                Err(error) if error.is_retriable() => {
                    reporter
                        .report(EventKind::DeadLetterFailed, format_args!("for {topic}: {error}"));
                    sleep(PAUSE).await;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Returns the dead-letter topic for `record` and the record to write there, or `None` if it must
    /// be skipped.
    pub(in crate::runner) async fn letter(
        &self,
        reporter: &Reporter,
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
        let Some(target) = self.target(reporter, topic).await? else {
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
    pub(in crate::runner) async fn write(
        &self,
        reporter: &Reporter,
        topic: &TopicName,
        target: &TopicName,
        letter: Record,
    ) -> Result<(), RunError> {
        let producer = self.producer.as_ref().expect("there is a producer if there is a target");
        loop {
            match producer.send(letter.clone()).await {
                Ok(_) => return Ok(()),
                Err(error) if matches!(error.failure(), ProduceFailure::OffsetUnknown) => {
                    return Ok(());
                }
                Err(error) if is_gone(&error) => {
                    reporter
                        .report(EventKind::DeadLetterFailed, format_args!("{target} was deleted"));
                    self.ensure_target(reporter, topic).await?;
                }
                Err(error) if error.is_retriable() => {
                    reporter.report(EventKind::DeadLetterFailed, format_args!("{target}: {error}"));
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

/// Copies `record`, and adds headers with its origin and the failure.
fn letter(target: &TopicName, record: &ReadRecord, failure: &Failure) -> Record {
    let mut error = failure.error.to_string();
    let cut = (0..=ERROR_BYTES_MAX.min(error.len())).rev().find(|at| error.is_char_boundary(*at));
    error.truncate(cut.unwrap_or_default());
    record
        .forward_to(target)
        .header(DEAD_LETTER_TOPIC, record.topic.to_string())
        .header(DEAD_LETTER_PARTITION, record.partition.to_string())
        .header(DEAD_LETTER_OFFSET, record.offset.to_string())
        .header(DEAD_LETTER_ERROR, error)
        .header(DEAD_LETTER_ATTEMPTS, failure.attempts.to_string())
        .header(DEAD_LETTER_FIRST_FAILURE, failure.first_failure.to_string())
}
