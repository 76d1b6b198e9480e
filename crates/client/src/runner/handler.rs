//! The handler traits and their error type.

use std::error::Error as StdError;
use std::future::Future;
use std::sync::Arc;

use crate::{BoxError, ReadRecord, Record};

/// A handler's failure. The `?` operator converts any error to a [`HandlerError::transient`],
/// including an `anyhow::Error` and a [`BoxError`].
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
#[derive(derive_more::Debug, derive_more::Display)]
#[debug("{kind:?}({self})")]
#[display("{}", tidelog_types::with_sources(&**source))]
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

    /// Returns the underlying error, for example to downcast it in a test.
    #[must_use]
    pub fn get_ref(&self) -> &(dyn StdError + Send + Sync + 'static) {
        &*self.source
    }
}

impl<E: Into<BoxError>> From<E> for HandlerError {
    fn from(error: E) -> Self {
        Self::transient(error)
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

impl<H: Handler> Handler for Arc<H> {
    fn handle(&self, record: ReadRecord) -> impl Future<Output = Result<(), HandlerError>> + Send {
        H::handle(self, record)
    }
}

impl<H: BatchHandler> BatchHandler for Arc<H> {
    fn handle(
        &self,
        records: Vec<ReadRecord>,
    ) -> impl Future<Output = Result<(), HandlerError>> + Send {
        H::handle(self, records)
    }
}

impl<H: Transform> Transform for Arc<H> {
    fn transform(
        &self,
        record: ReadRecord,
    ) -> impl Future<Output = Result<Vec<Record>, HandlerError>> + Send {
        H::transform(self, record)
    }
}

/// Turns an async closure into a handler of any kind. Each call gets its own clone of the variables
/// that the closure has captured, so put shared state behind an [`Arc`].
///
/// ```no_run
/// # fn example(client: tidelog_client::Client, producer: tidelog_client::Producer) {
/// use tidelog_client::{ReadRecord, handler_fn};
///
/// let archive = handler_fn(async move |order: ReadRecord| {
///     producer.send(order.forward_to("orders.archive")).await?;
///     Ok(())
/// });
/// let runner = client.run("archiver", ["orders"], archive);
/// # }
/// ```
pub fn handler_fn<I, O, R>(
    closure: impl FnOnce(I) -> R + Clone + Send + Sync + 'static,
) -> impl Fn(I) -> R + Clone + Send + Sync + 'static
where
    I: 'static,
    O: 'static,
    R: Future<Output = Result<O, HandlerError>> + Send + 'static,
{
    move |input| closure.clone()(input)
}
