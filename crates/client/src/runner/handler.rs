//! The handler traits and their error type.

use std::error::Error as StdError;
use std::fmt;
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use crate::{ReadRecord, Record};

/// A handler's failure. The `?` operator converts any error to a [`HandlerError::transient`].
///
/// This type does not implement [`std::error::Error`], because that would conflict with the
/// conversion.
///
/// ```
/// use tidelog_client::{HandlerError, ReadRecord};
///
/// async fn handle(record: ReadRecord) -> Result<(), HandlerError> {
///     let value = record.value.ok_or_else(|| HandlerError::poison("a tombstone"))?;
///     let amount: u64 = std::str::from_utf8(&value)?.parse().map_err(HandlerError::poison)?;
///     charge(amount).await.map_err(HandlerError::unavailable)
/// }
/// # async fn charge(_: u64) -> Result<(), std::io::Error> { Ok(()) }
/// ```
pub struct HandlerError {
    kind: HandlerErrorKind,
    source: Box<dyn StdError + Send + Sync>,
}

/// How the runner reacts to a [`HandlerError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum HandlerErrorKind {
    /// A temporary failure. The runner retries, and dead-letters the record when the retries run
    /// out.
    Transient,
    /// A service that the handler needs for all records, such as a database, is down. The runner
    /// pauses until it is back, and sends no record to the dead-letter topic because of it.
    Unavailable,
    /// A permanent failure. The runner dead-letters the record immediately.
    Poison,
}

impl HandlerError {
    /// Creates an error for a temporary failure, see [`HandlerErrorKind::Transient`].
    pub fn transient(source: impl Into<Box<dyn StdError + Send + Sync>>) -> Self {
        Self { kind: HandlerErrorKind::Transient, source: source.into() }
    }

    /// Creates an error for a dependency that is down, see [`HandlerErrorKind::Unavailable`].
    pub fn unavailable(source: impl Into<Box<dyn StdError + Send + Sync>>) -> Self {
        Self { kind: HandlerErrorKind::Unavailable, source: source.into() }
    }

    /// Creates an error for a record that can never be processed, see [`HandlerErrorKind::Poison`].
    pub fn poison(source: impl Into<Box<dyn StdError + Send + Sync>>) -> Self {
        Self { kind: HandlerErrorKind::Poison, source: source.into() }
    }

    /// Returns how the runner reacts to this error.
    #[must_use]
    pub fn kind(&self) -> HandlerErrorKind {
        self.kind
    }
}

impl<E: StdError + Send + Sync + 'static> From<E> for HandlerError {
    fn from(error: E) -> Self {
        Self::transient(error)
    }
}

impl fmt::Display for HandlerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.source.fmt(f)?;
        let mut cause = self.source.source();
        while let Some(error) = cause {
            write!(f, ": {error}")?;
            cause = error.source();
        }
        Ok(())
    }
}

impl fmt::Debug for HandlerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}({self})", self.kind)
    }
}

/// Handles one record at a time. Implemented by async functions.
pub trait Handler: Send + Sync + 'static {
    /// Processes a record. The same record may be redelivered after a crash or a rebalance. If the
    /// call outlasts the runner's stop timeout, it is cancelled and the record is not committed.
    fn handle(&self, record: ReadRecord) -> impl Future<Output = Result<(), HandlerError>> + Send;
}

impl<F, R> Handler for F
where
    F: Fn(ReadRecord) -> R + Send + Sync + 'static,
    R: Future<Output = Result<(), HandlerError>> + Send,
{
    fn handle(&self, record: ReadRecord) -> impl Future<Output = Result<(), HandlerError>> + Send {
        self(record)
    }
}

/// Handles a batch of records from one partition at a time. Implemented by async functions.
pub trait BatchHandler: Send + Sync + 'static {
    /// Processes records in offset order. An error fails the whole batch. If the failure is
    /// permanent, the runner retries the records one by one, and dead-letters only those that fail.
    fn handle(
        &self,
        records: Vec<ReadRecord>,
    ) -> impl Future<Output = Result<(), HandlerError>> + Send;
}

impl<F, R> BatchHandler for F
where
    F: Fn(Vec<ReadRecord>) -> R + Send + Sync + 'static,
    R: Future<Output = Result<(), HandlerError>> + Send,
{
    fn handle(
        &self,
        records: Vec<ReadRecord>,
    ) -> impl Future<Output = Result<(), HandlerError>> + Send {
        self(records)
    }
}

/// Turns one record into any number of output records, for
/// [`Client::run_exactly_once`](crate::Client::run_exactly_once). Implemented by async functions.
pub trait Transform: Send + Sync + 'static {
    /// Returns the records to write for `record`. The runner may call this again for the same record,
    /// and commits the output of only one call. Any other effect of the call is at least once.
    fn transform(
        &self,
        record: ReadRecord,
    ) -> impl Future<Output = Result<Vec<Record>, HandlerError>> + Send;
}

impl<F, R> Transform for F
where
    F: Fn(ReadRecord) -> R + Send + Sync + 'static,
    R: Future<Output = Result<Vec<Record>, HandlerError>> + Send,
{
    fn transform(
        &self,
        record: ReadRecord,
    ) -> impl Future<Output = Result<Vec<Record>, HandlerError>> + Send {
        self(record)
    }
}

/// Calls a handler, and makes its record the cause of the events that it creates.
pub(crate) async fn as_cause<F: Future>(
    record: ReadRecord,
    handle: impl FnOnce(ReadRecord) -> F,
) -> F::Output {
    #[cfg(feature = "events")]
    return crate::events::CAUSE_RECORD.scope(record.clone(), async { handle(record).await }).await;
    #[cfg(not(feature = "events"))]
    handle(record).await
}

/// The future of one handler call. Only a [`Transform`] returns records.
pub(super) type Running = BoxFuture<'static, Result<Vec<Record>, HandlerError>>;

/// A type-erased record handler or batch handler. If the handler panics, the record goes to the
/// dead-letter topic without retries, because a retry would probably panic again.
#[derive(Clone)]
pub(super) struct Call(Arc<dyn Fn(Vec<ReadRecord>) -> Running + Send + Sync>);

impl Call {
    pub(super) fn records(handler: impl Handler) -> Self {
        let handler = Arc::new(handler);
        Self::transform(move |record| {
            let handler = Arc::clone(&handler);
            async move { handler.handle(record).await.map(|()| Vec::new()) }
        })
    }

    pub(super) fn transform(handler: impl Transform) -> Self {
        let handler = Arc::new(handler);
        Self::new(move |mut records| {
            let handler = Arc::clone(&handler);
            async move {
                // The dispatcher passes exactly one record to this kind of handler.
                match records.pop() {
                    Some(record) => as_cause(record, |record| handler.transform(record)).await,
                    None => Ok(Vec::new()),
                }
            }
            .boxed()
        })
    }

    pub(super) fn batches(handler: impl BatchHandler) -> Self {
        let handler = Arc::new(handler);
        Self::new(move |records| {
            let handler = Arc::clone(&handler);
            async move { handler.handle(records).await.map(|()| Vec::new()) }.boxed()
        })
    }

    pub(super) fn new(call: impl Fn(Vec<ReadRecord>) -> Running + Send + Sync + 'static) -> Self {
        Self(Arc::new(call))
    }

    pub(super) async fn call(&self, records: Vec<ReadRecord>) -> Result<Vec<Record>, HandlerError> {
        let calling = AssertUnwindSafe(async { (self.0)(records).await }).catch_unwind();
        calling.await.unwrap_or_else(|_| Err(HandlerError::poison("the handler panicked")))
    }
}
