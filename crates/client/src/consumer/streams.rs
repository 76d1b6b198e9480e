//! Delivers a consumer's records as one stream per partition.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_util::Stream;
use tidelog_types::TopicPartition;
use tokio::sync::mpsc;

use super::core::Core;
use super::cursor::Cursor;
use super::event::{Event, Taken};
use super::{ConsumeError, ConsumerRecord};
use crate::callback::TimeSlice;

/// Yields a [`PartitionStream`] for each assigned partition, and errors that affect the whole
/// consumer. Ends when the consumer closes or fails fatally.
///
/// Polling is cancel safe.
#[derive(derive_more::Debug)]
#[debug("PartitionStreams {{ .. }}")]
pub struct PartitionStreams {
    pub(super) core: Arc<Core>,
    pub(super) events: mpsc::UnboundedReceiver<Event>,
}

impl Stream for PartitionStreams {
    type Item = Result<PartitionStream, ConsumeError>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        this.core.record_poll();
        Poll::Ready(match ready!(this.events.poll_recv(cx)) {
            Some(Event::Ready(cursor)) => {
                Some(Ok(PartitionStream { cursor, slice: TimeSlice::default() }))
            }
            Some(Event::Failed(error)) => Some(Err(error)),
            Some(Event::Ended) | None => None,
        })
    }
}

/// Yields the records of one partition in offset order. Ends when the partition is revoked or lost.
/// A seek also ends it, and [`PartitionStreams`] then yields a new stream for the partition.
///
/// Polling is cancel safe: no record is lost.
#[derive(Debug)]
pub struct PartitionStream {
    cursor: Arc<Cursor>,
    slice: TimeSlice,
}

impl PartitionStream {
    /// Returns the stream's partition.
    #[must_use]
    pub fn partition(&self) -> &TopicPartition {
        &self.cursor.partition
    }
}

impl Stream for PartitionStream {
    type Item = Result<ConsumerRecord, ConsumeError>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        let now = ready!(this.slice.poll(cx));
        match this.cursor.poll_take(cx, now) {
            Taken::Record(record) => Poll::Ready(Some(Ok(record))),
            Taken::Failure(error) => Poll::Ready(Some(Err(error))),
            Taken::Nothing => this.slice.pass(Poll::Pending),
            Taken::Ended => Poll::Ready(None),
        }
    }
}
