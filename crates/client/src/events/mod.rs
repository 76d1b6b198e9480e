//! Event sourcing, views and sagas, on top of [`keys`](crate::keys), consumer groups and queues.
//!
//! - An [`Event`] is a CloudEvent. One that is created in a handler names the handler's record as its
//!   cause, so [`Client::trace`](crate::Client::trace) can show a flow across topics.
//! - An [`Aggregate`] is state that is computed from the events of one key. A command is decided on the
//!   latest state, even if several processes execute commands at once.
//! - A [`Projection`] keeps a view up to date from a topic, and applies each record once.
//! - A [`Saga`] is an aggregate whose events make something happen, now or after a delay.
//!
//! `docs/event-sourcing.md` has an example of each.

mod aggregate;
mod event;
mod projection;
mod saga;
mod snapshots;
mod topic_view;
mod trace;

pub use tidelog_types::event::RecordPosition;

pub use self::aggregate::{
    Aggregate, Aggregates, DomainEvent, ExecuteError, Executed, LoadError, Loaded,
};
pub use self::event::Event;
pub use self::projection::{Batch, Projection};
pub use self::saga::{Effect, Saga, Sagas, Schedule};
pub use self::topic_view::TopicView;
pub use self::trace::{Trace, TraceQuery, TracedEvent};

/// An error from the application's code.
pub type BoxError = crate::BoxError;

tokio::task_local! {
    /// The record that the current handler is working on.
    pub(crate) static CAUSE_RECORD: crate::ReadRecord;
}
