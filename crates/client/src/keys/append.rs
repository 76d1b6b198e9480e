//! Writes records to one partition if their conditions hold.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tidelog_proto::v1::condition::Test;
use tidelog_proto::v1::key_append_response::Result as Outcome;
use tidelog_proto::v1::key_service_client::KeyServiceClient;
use tidelog_proto::v1::{self, KeyAppendRecord};
use tidelog_types::queue::MADE_UP_ID_PREFIX;
use tidelog_types::{Offset, PartitionId};

use super::{Keys, Token, timeouts, token};
use crate::Error;
use crate::admin::decode::offset;
use crate::cluster::ANY_BROKER;

/// How long an append is retried. That is well within the shortest `dedup.window.ms`, so the leader
/// recognizes every retry.
const RETRY_TIME_MAX: Duration = Duration::from_secs(30);

/// Records to write atomically, and the conditions for that. All keys must belong to one partition.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct Append {
    request: v1::KeyAppendRequest,
}

/// A condition on a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Expect {
    /// The key has this version. 0 means that it was never written.
    Version(u64),
    /// The key has a lower version.
    VersionBelow(u64),
    /// The key has a value.
    Exists,
    /// The key was never written, or is deleted.
    Absent,
}

impl Append {
    /// Creates an append without records.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a record.
    pub fn put(self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        self.record(Some(key.into()), Some(value.into()))
    }

    /// Adds a tombstone.
    pub fn delete(self, key: impl Into<Bytes>) -> Self {
        self.record(Some(key.into()), None)
    }

    /// Adds a record that may lack a key or a value.
    pub fn record(mut self, key: Option<Bytes>, value: Option<Bytes>) -> Self {
        let record = Some(v1::Record { key, value, ..Default::default() });
        self.request.records.push(KeyAppendRecord { record, version: 0 });
        self
    }

    /// Adds a header to the record that was added last.
    ///
    /// # Panics
    /// If the append has no record yet.
    pub fn header(mut self, name: impl Into<String>, value: impl Into<Bytes>) -> Self {
        let header = v1::RecordHeader { name: name.into(), value: Some(value.into()) };
        self.last().record.get_or_insert_default().headers.push(header);
        self
    }

    /// Gives the record that was added last this version, instead of its key's next. The append fails
    /// unless the key has a lower one.
    ///
    /// # Panics
    /// If the append has no record yet.
    pub fn version(mut self, version: u64) -> Self {
        self.last().version = version;
        self
    }

    /// Adds a condition on a key, which the append need not write.
    pub fn expect(mut self, key: impl Into<Bytes>, expect: Expect) -> Self {
        let test = match expect {
            Expect::Version(version) => Test::Version(version),
            Expect::VersionBelow(version) => Test::VersionBelow(version),
            Expect::Exists => Test::Exists(true),
            Expect::Absent => Test::Exists(false),
        };
        self.request.conditions.push(v1::Condition { key: key.into(), test: Some(test) });
        self
    }

    /// Requires that the first record gets this offset. This works on any topic.
    pub fn expect_end(mut self, end: Offset) -> Self {
        let test = Some(Test::EndOffset(end.to_wire()));
        self.request.conditions.push(v1::Condition { key: Bytes::new(), test });
        self
    }

    /// Sets the id by which the leader recognizes a repeated append within the topic's
    /// `dedup.window.ms`. The default is a random id, which covers the client's own retries.
    pub fn id(mut self, id: impl Into<String>) -> Self {
        self.request.id = id.into();
        self
    }

    fn last(&mut self) -> &mut KeyAppendRecord {
        self.request.records.last_mut().expect("add a record before its headers or its version")
    }
}

/// The records of a successful append.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Appended {
    /// The partition.
    pub partition: PartitionId,
    /// The offset of the first record. The others follow it.
    pub offset: Offset,
    /// The version of each record, or 0 in a topic without versions.
    pub versions: Vec<u64>,
    /// Lets a read see these records.
    pub token: Token,
    /// Whether an earlier attempt with the same id wrote the records.
    pub is_duplicate: bool,
}

/// A failed append.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AppendError {
    /// A condition does not hold. Nothing was written.
    #[error(transparent)]
    Conflict(Conflict),
    /// The call failed. [`Error::maybe_written`] says whether the records may have been written. To
    /// find out, repeat the append with the same [id](Append::id).
    #[error(transparent)]
    Client(#[from] Error),
}

/// The conditions of an append that did not hold.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("CONDITION_FAILED: {message}")]
#[non_exhaustive]
pub struct Conflict {
    /// Every failed condition.
    pub failed: Vec<FailedCondition>,
    message: String,
}

/// The state that a failed condition found.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FailedCondition {
    /// The key, or `None` for the expected end offset.
    pub key: Option<Bytes>,
    /// The key's version.
    pub version: u64,
    /// Whether the key has a value.
    pub exists: bool,
    /// The partition's end offset.
    pub end: Offset,
}

impl Keys {
    /// Writes the records if all conditions hold, and returns when they are on disk at a quorum. The
    /// client retries across a failover, and the records are written at most once.
    ///
    /// # Errors
    /// See [`AppendError`].
    pub async fn append(&self, append: Append) -> Result<Appended, AppendError> {
        let mut request = append.request;
        let key = request.records.first().and_then(|it| it.record.as_ref()?.key.as_deref());
        let (topic, preferred) = self.route(key).await?;
        let (timeouts, timeout_ms) = timeouts(self.cluster.request_timeout().min(RETRY_TIME_MAX));
        (request.topic, request.partition, request.timeout_ms) =
            (topic.to_string(), self.partition.map(|it| it.0), timeout_ms);
        if request.id.is_empty() {
            request.id = format!("{MADE_UP_ID_PREFIX}{}", self.cluster.environment().random_id());
        }
        let attempts = AtomicU32::new(0);
        let attempt = |channel| {
            attempts.fetch_add(1, Ordering::Relaxed);
            let (mut client, request) = (KeyServiceClient::new(channel), request.clone());
            async move { client.append(request).await }
        };
        match self.cluster.request_in_turn(&preferred, timeouts, attempt).await {
            Ok(response) => outcome(response.result),
            // The error describes only the last attempt.
            Err(Error::Refused(mut rejection)) if attempts.load(Ordering::Relaxed) > 1 => {
                rejection.maybe_written = true;
                Err(Error::Refused(rejection).into())
            }
            Err(error) => Err(error.into()),
        }
    }
}

fn outcome(wire: Option<Outcome>) -> Result<Appended, AppendError> {
    match wire.ok_or_else(|| Error::protocol(ANY_BROKER, "the outcome of the append is missing"))? {
        Outcome::Appended(it) => Ok(Appended {
            partition: PartitionId(it.partition),
            offset: offset(ANY_BROKER, it.base_offset)?,
            versions: it.versions,
            token: token(&it.token)?,
            is_duplicate: it.duplicate,
        }),
        Outcome::Conflict(it) => {
            let failed = it.failed.into_iter().map(failed).collect::<Result<_, _>>()?;
            Err(AppendError::Conflict(Conflict {
                failed,
                message: it.error.unwrap_or_default().message,
            }))
        }
    }
}

fn failed(wire: v1::FailedCondition) -> Result<FailedCondition, Error> {
    let key =
        wire.condition.filter(|it| !matches!(it.test, Some(Test::EndOffset(_)))).map(|it| it.key);
    Ok(FailedCondition {
        key,
        version: wire.version,
        exists: wire.exists,
        end: offset(ANY_BROKER, wire.end_offset)?,
    })
}
