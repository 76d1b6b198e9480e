//! Drops the errors that openraft logs for a replica that is stopped on purpose.

use std::fmt;

use tidelog_core::REPLICA_CLOSED;
use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

/// openraft logs this if its handle is dropped, as when a stop cancels the opening of a replica.
const HANDLE_DROPPED: &str = "failed to report metrics";

/// A layer that disables those events.
pub(super) struct ClosedReplicas;

impl<S: Subscriber> Layer<S> for ClosedReplicas {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let metadata = event.metadata();
        if *metadata.level() != Level::ERROR || !metadata.target().starts_with("openraft") {
            return true;
        }
        let mut is_closed = false;
        event.record(&mut |_: &Field, value: &dyn fmt::Debug| {
            let text = format!("{value:?}");
            is_closed |= text.contains(REPLICA_CLOSED) || text.contains(HANDLE_DROPPED);
        });
        !is_closed
    }
}
