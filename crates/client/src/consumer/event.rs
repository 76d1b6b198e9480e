//! The events that background tasks send to the application's side of a consumer.

use std::sync::Arc;

use tokio::sync::mpsc;

use super::cursor::Cursor;
use super::{ConsumeError, ConsumerRecord};

/// An event for `Consumer::recv` or `PartitionStreams`.
#[derive(Debug)]
pub(super) enum Event {
    /// A partition has records or an error to deliver.
    Ready(Arc<Cursor>),
    /// An error that affects the whole consumer.
    Failed(ConsumeError),
    /// The consumer has ended.
    Ended,
}

/// How a partition tells the application's side of the consumer that it has records to deliver.
#[derive(Clone, Debug)]
pub(super) enum Notifier {
    /// The partition sends an event to the consumer, which merges the records of all partitions.
    Consumer(mpsc::UnboundedSender<Event>),
    /// The partition wakes its own `PartitionStream`, from which the application reads directly.
    Stream,
}

/// The result of trying to take the next record from a partition's buffer.
pub(super) enum Taken {
    Record(ConsumerRecord),
    Failure(ConsumeError),
    /// No record is available yet.
    Nothing,
    /// The partition has stopped, and will deliver no more records.
    Ended,
}
