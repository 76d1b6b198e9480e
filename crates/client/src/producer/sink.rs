//! Adapts a producer to the `Sink` trait of the `futures` crate.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, Sink};

use super::{ProduceError, Producer, Record, TryEnqueueError};

type Pending = Option<BoxFuture<'static, Result<(), ProduceError>>>;

/// A [`Sink`] of records, from [`Producer::sink`]. A flush waits for the acknowledgements, and fails
/// if any record of the producer has failed. Closing the sink flushes, and leaves the producer open.
#[derive(derive_more::Debug)]
#[must_use]
#[debug("ProducerSink {{ producer: {producer:?}, .. }}")]
pub struct ProducerSink {
    producer: Producer,
    /// The last record, if it has to wait for buffer space or metadata.
    enqueuing: Pending,
    flushing: Pending,
}

impl Producer {
    /// Returns a [`Sink`] that enqueues its records.
    ///
    /// ```no_run
    /// # async fn example(producer: tidelog_client::Producer) -> Result<(), tidelog_client::ProduceError> {
    /// use futures_util::{StreamExt, stream};
    /// use tidelog_client::Record;
    ///
    /// let records = stream::iter(0..1_000).map(|n| Ok(Record::to("numbers").value(n.to_string())));
    /// records.forward(producer.sink()).await?;
    /// # Ok(()) }
    /// ```
    pub fn sink(&self) -> ProducerSink {
        ProducerSink { producer: self.clone(), enqueuing: None, flushing: None }
    }
}

impl Sink<Record> for ProducerSink {
    type Error = ProduceError;

    fn poll_ready(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), ProduceError>> {
        finish(&mut self.enqueuing, cx)
    }

    fn start_send(mut self: Pin<&mut Self>, record: Record) -> Result<(), ProduceError> {
        // A flush that is under way does not cover this record.
        self.flushing = None;
        match self.producer.try_enqueue(record) {
            Ok(_) => {}
            Err(TryEnqueueError::Refused(error)) => return Err(error),
            Err(TryEnqueueError::Full(record) | TryEnqueueError::NotReady(record)) => {
                let producer = self.producer.clone();
                self.enqueuing =
                    Some(async move { producer.enqueue(*record).await.map(drop) }.boxed());
            }
        }
        Ok(())
    }

    fn poll_flush(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), ProduceError>> {
        ready!(finish(&mut self.enqueuing, cx))?;
        if self.flushing.is_none() {
            let producer = self.producer.clone();
            self.flushing = Some(async move { producer.flush().await }.boxed());
        }
        finish(&mut self.flushing, cx)
    }

    fn poll_close(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), ProduceError>> {
        self.poll_flush(cx)
    }
}

fn finish(pending: &mut Pending, cx: &mut Context<'_>) -> Poll<Result<(), ProduceError>> {
    let Some(future) = pending else { return Poll::Ready(Ok(())) };
    let result = ready!(future.poll_unpin(cx));
    *pending = None;
    Poll::Ready(result)
}
