//! The errors of producing a record.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use thiserror::Error;
use tidelog_types::batch::BatchError;
use tidelog_types::{ErrorCode, Kind};

use super::Record;
use crate::Error;

/// A write that failed, or whose outcome is unknown. Clones are cheap, and all records of a batch
/// share one error.
#[derive(Clone, derive_more::Debug)]
// Leaves out the record, whose contents don't belong in a log.
#[debug("ProduceError {{ inner: {inner:?} }}")]
pub struct ProduceError {
    inner: Arc<Inner>,
    record: Option<Arc<Record>>,
}

#[derive(Debug)]
struct Inner {
    reason: ProduceFailure,
    maybe_written: bool,
}

/// The cause of a [`ProduceError`].
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum ProduceFailure {
    /// The topic or partition does not exist, the topic was re-created, or the broker rejected the
    /// batch.
    #[error(transparent)]
    Client(#[from] Error),
    /// The delivery timeout expired.
    #[error("the record was not acknowledged within {} ms{}", .after.as_millis(), last_error_suffix(.last))]
    TimedOut {
        /// The delivery timeout.
        after: Duration,
        /// The last error before the timeout.
        last: Option<Box<Error>>,
    },
    /// The buffer stayed full until the buffer timeout expired.
    #[error("the producer buffer was full for {} ms", .after.as_millis())]
    BufferFull {
        /// How long the record waited.
        after: Duration,
    },
    /// The record exceeds the size limit.
    #[error("record has {bytes} bytes, at most {bytes_max} are allowed")]
    TooLarge {
        /// The record's size.
        bytes: usize,
        /// The size limit.
        bytes_max: usize,
    },
    /// The records could not be encoded as a batch.
    #[error("cannot encode the batch")]
    Encode(#[source] BatchError),
    /// The partition's leader forgot this producer's sequence numbers while the batch was in
    /// flight, so a retry could write a duplicate.
    #[error(
        "the leader no longer knows this producer's sequence number, so a retry could \
         write a duplicate"
    )]
    SequenceLost(#[source] Error),
    /// The broker recognized the batch as a duplicate, but no longer remembers its offset.
    #[error("the record was written, but its offset is no longer known")]
    OffsetUnknown,
    /// The producer was closed or dropped.
    #[error("the producer is closed")]
    Closed,
    /// The broker rejected so many records of the batch that the producer stopped singling them out.
    /// This record was not written, and may be valid.
    #[error("the record shares a batch with too many invalid records")]
    BatchRejected(#[source] Error),
}

impl ProduceError {
    pub(super) fn new(reason: impl Into<ProduceFailure>, maybe_written: bool) -> Self {
        Self { inner: Arc::new(Inner { reason: reason.into(), maybe_written }), record: None }
    }

    pub(super) fn with_record(self, record: Option<Arc<Record>>) -> Self {
        Self { record, ..self }
    }

    /// Returns the record that has failed, so that you can send it again or store it elsewhere.
    ///
    /// The errors of `send`, `enqueue` and `try_enqueue` have it. Those of a
    /// [`Delivery`](super::Delivery) have it with
    /// [`return_failed_records`](super::ProducerBuilder::return_failed_records).
    ///
    /// ```no_run
    /// # async fn example(producer: tidelog_client::Producer, record: tidelog_client::Record) {
    /// if let Err(error) = producer.send(record).await
    ///     && let Some(record) = error.record()
    /// {
    ///     eprintln!("cannot send the key {:?}: {error}", record.get_key());
    /// }
    /// # }
    /// ```
    #[must_use]
    pub fn record(&self) -> Option<&Record> {
        self.record.as_deref()
    }

    /// Returns the cause.
    #[must_use]
    pub fn failure(&self) -> &ProduceFailure {
        &self.inner.reason
    }

    /// Returns whether sending the record again may succeed. The producer has already retried
    /// internally. If [`ProduceError::maybe_written`] is also true, sending it again may write a
    /// duplicate.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        match &self.inner.reason {
            ProduceFailure::Client(error) => error.is_retriable(),
            ProduceFailure::TimedOut { .. }
            | ProduceFailure::BufferFull { .. }
            | ProduceFailure::BatchRejected(_)
            | ProduceFailure::SequenceLost(_) => true,
            ProduceFailure::TooLarge { .. }
            | ProduceFailure::Encode(_)
            | ProduceFailure::OffsetUnknown
            | ProduceFailure::Closed => false,
        }
    }

    /// Returns whether the producer is now unusable.
    #[must_use]
    pub fn is_fatal(&self) -> bool {
        match &self.inner.reason {
            ProduceFailure::Client(error) => error.is_fatal(),
            ProduceFailure::Closed => true,
            _ => false,
        }
    }

    /// Returns whether the record may have been written despite the error, or may still be written.
    #[must_use]
    pub fn maybe_written(&self) -> bool {
        self.inner.maybe_written
    }

    /// Returns the error code, if one applies.
    #[must_use]
    pub fn code(&self) -> Option<ErrorCode> {
        match &self.inner.reason {
            ProduceFailure::Client(error)
            | ProduceFailure::SequenceLost(error)
            | ProduceFailure::BatchRejected(error) => error.code(),
            ProduceFailure::Encode(error) => Some(error.error_code()),
            ProduceFailure::TooLarge { .. } => Some(ErrorCode::MessageTooLarge),
            _ => None,
        }
    }

    /// See [`Error::is_access_denied`]. The producer stays usable, and later records succeed once
    /// it has access.
    #[must_use]
    pub fn is_access_denied(&self) -> bool {
        matches!(&self.inner.reason, ProduceFailure::Client(error) if error.is_access_denied())
    }

    /// Returns the error's category, which tells the caller how to react.
    #[must_use]
    pub fn kind(&self) -> Kind {
        match (self.is_fatal(), self.is_retriable()) {
            (true, _) => Kind::Fatal,
            (false, true) => Kind::Retry,
            (false, false) => Kind::Invalid,
        }
    }
}

impl fmt::Display for ProduceError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.reason.fmt(f)?;
        if self.inner.maybe_written { f.write_str(" (may have been written)") } else { Ok(()) }
    }
}

impl std::error::Error for ProduceError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        std::error::Error::source(&self.inner.reason)
    }
}

/// An error from [`super::Producer::try_enqueue`].
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum TryEnqueueError {
    /// The buffer is full. The record is returned.
    #[error("the producer buffer is full")]
    Full(Box<Record>),
    /// The topic's metadata is not loaded yet. The record is returned. Call
    /// [`super::Producer::enqueue`] or [`super::Producer::warm_up`] to load it.
    #[error("the topic's metadata is not loaded yet: call warm_up or enqueue first")]
    NotReady(Box<Record>),
    /// The record cannot be written.
    #[error(transparent)]
    Refused(#[from] ProduceError),
}

fn last_error_suffix(last: &Option<Box<Error>>) -> String {
    last.as_ref().map_or_else(String::new, |error| format!(", last error: {error}"))
}
