//! Receives values of one type.

use std::marker::PhantomData;

use thiserror::Error as ThisError;

use super::{Decode, DecodeError, Typed};
use crate::{CommitError, ConsumeError, Consumer, ConsumerRecord};

/// A consumer whose records are decoded to the type `T`, from [`Consumer::typed`].
///
/// ```no_run
/// # #[cfg(feature = "json")]
/// # async fn example(consumer: tidelog_client::Consumer) -> Result<(), tidelog_client::BoxError> {
/// use tidelog_client::typed::{Json, RecvError};
///
/// let mut prices = consumer.typed::<u64, _>(Json);
/// loop {
///     match prices.recv().await {
///         Ok(Some(price)) => price.mark(),
///         Ok(None) => return Ok(()),
///         Err(RecvError::Undecodable { record, .. }) => record.mark(), // skips it
///         Err(error) if error.is_retriable() => eprintln!("{error}"),
///         Err(error) => return Err(error.into()),
///     }
/// }
/// # }
/// ```
#[derive(derive_more::Debug)]
#[debug("TypedConsumer {{ consumer: {consumer:?}, .. }}")]
pub struct TypedConsumer<T, C> {
    consumer: Consumer,
    codec: C,
    /// The record that is being decoded. It survives a cancellation and a failure of the registry.
    pending: Option<ConsumerRecord>,
    value: PhantomData<fn() -> T>,
}

/// An error from [`TypedConsumer::recv`].
#[derive(Debug, ThisError)]
#[non_exhaustive]
pub enum RecvError {
    /// The consumer has failed.
    #[error(transparent)]
    Consume(#[from] ConsumeError),
    /// A record can never be decoded. Mark it to skip it, perhaps after you have saved it elsewhere.
    #[error("received an invalid record")]
    #[non_exhaustive]
    Undecodable {
        /// The record.
        record: Box<ConsumerRecord>,
        /// The position and the cause.
        #[source]
        source: DecodeError,
    },
    /// The schema registry has failed. The next call tries the same record again.
    #[error(transparent)]
    Registry(DecodeError),
}

impl RecvError {
    /// Returns whether another call of [`TypedConsumer::recv`] may succeed without any other action.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Consume(error) => error.is_retriable(),
            Self::Undecodable { .. } => false,
            Self::Registry(error) => {
                matches!(&error.source, super::CodecError::Registry(it) if it.is_retriable())
            }
        }
    }
}

impl Consumer {
    /// Returns a consumer that decodes its records with `codec`.
    pub fn typed<T, C: Decode<T>>(self, codec: C) -> TypedConsumer<T, C> {
        TypedConsumer { consumer: self, codec, pending: None, value: PhantomData }
    }
}

impl<T, C: Decode<T>> TypedConsumer<T, C> {
    /// Returns the next value, or `None` after a fatal error.
    ///
    /// This method is cancel safe: no record is lost.
    ///
    /// # Errors
    /// See [`RecvError`].
    pub async fn recv(&mut self) -> Result<Option<Typed<T, ConsumerRecord>>, RecvError> {
        self.pending.take_if(|record| record.cursor().is_stopped());
        if self.pending.is_none() {
            self.pending = self.consumer.recv().await?;
        }
        let Some(record) = &self.pending else { return Ok(None) };
        let decoded = match record.decode(&self.codec).await {
            Err(error) if !error.source.is_permanent() => return Err(RecvError::Registry(error)),
            decoded => decoded,
        };
        let finish = |record| match decoded {
            Ok(value) => Ok(Typed { value, record }),
            Err(source) => Err(RecvError::Undecodable { record: Box::new(record), source }),
        };
        self.pending.take().map(finish).transpose()
    }

    /// Returns the underlying consumer, for example to commit.
    #[must_use]
    pub const fn consumer(&self) -> &Consumer {
        &self.consumer
    }

    /// See [`Consumer::close`].
    ///
    /// # Errors
    /// If the final commit fails, or the consumer cannot leave the group.
    pub async fn close(self) -> Result<(), CommitError> {
        drop(self.pending);
        self.consumer.close().await
    }
}

impl<T> Typed<T, ConsumerRecord> {
    /// Marks the record as processed, see [`Consumer::mark`].
    pub fn mark(&self) {
        self.record.mark();
    }
}
