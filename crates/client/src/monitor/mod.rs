//! The health, lag, counters and events of a client and of each of its components.
//!
//! Every failure either is returned by a call, or becomes an [`Event`]. An event is also logged as a
//! rate-limited warning with `tracing`.
//!
//! ```no_run
//! # async fn example(producer: tidelog_client::Producer) {
//! let monitor = producer.monitor();
//! println!("{}, {} records failed", monitor.health(), monitor.counters().failed);
//! let mut events = monitor.events();
//! while let Some(event) = events.recv().await {
//!     eprintln!("{event}");
//! }
//! # }
//! ```

mod event;
mod reporter;
mod stall;

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt};
use tokio::sync::broadcast::error::RecvError;

pub use event::{Event, EventKind};
pub(crate) use reporter::Reporter;
pub(crate) use stall::Stall;

/// Observes a client or one of its components. Clones are cheap, and don't keep the component
/// running.
#[derive(Clone, derive_more::Debug)]
#[debug("Monitor {{ health: {:?}, .. }}", self.health())]
pub struct Monitor(pub(crate) Arc<Reporter>);

/// Whether a component can do its work.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[non_exhaustive]
pub enum Health {
    /// No problem is known.
    #[display("healthy")]
    Healthy,
    /// The component is running, but this problem holds up some or all of its work. It becomes healthy
    /// again at most 15 s after the problem has ended.
    #[display("degraded: {_0}")]
    Degraded(Event),
    /// The component was closed or dropped.
    #[display("stopped")]
    Stopped,
    /// The component has stopped because of this error.
    #[display("failed: {}", _0.detail)]
    Failed(Event),
}

/// The totals since a component was built.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counters {
    /// The records that were acknowledged (producer), delivered (consumer, runner and reader), or
    /// acked (worker).
    pub records: u64,
    /// The records that were not written (producer), or were dead-lettered (runner and worker).
    pub failed: u64,
    /// The events, including those that were not logged.
    pub events: u64,
}

impl Monitor {
    /// Returns the component's health, which includes that of its client's connections.
    ///
    /// ```no_run
    /// # fn example(runner: tidelog_client::Runner) {
    /// let status = if runner.monitor().health().is_healthy() { 200 } else { 503 };
    /// # }
    /// ```
    #[must_use]
    pub fn health(&self) -> Health {
        self.0.health()
    }

    /// Returns how many records wait: for an acknowledgement (producer), to be processed (consumer,
    /// runner and worker), or to be delivered (reader). A consumer counts its own partitions, and a
    /// worker its leased records. It is `None` for a client, while the end of one of a consumer's
    /// partitions is unknown, and once the component is gone.
    #[must_use]
    pub fn lag(&self) -> Option<u64> {
        self.0.lag()
    }

    /// Returns the component's counters.
    #[must_use]
    pub fn counters(&self) -> Counters {
        self.0.counters()
    }

    /// Subscribes to the events from now on. A component reports its own events and those of its
    /// client's connections. A client reports the events of all its components.
    #[must_use]
    pub fn events(&self) -> Events {
        let (reporter, receiver) = (Arc::clone(&self.0), self.0.subscribe());
        let next = |(reporter, mut receiver): (Arc<Reporter>, reporter::Subscription)| async move {
            loop {
                let received = tokio::select! {
                    biased;
                    received = receiver.recv() => received,
                    () = reporter.ended() => return None,
                };
                match received {
                    Ok((source, event)) if reporter.shows(source) => {
                        return Some((event, (reporter, receiver)));
                    }
                    Ok(_) | Err(RecvError::Lagged(_)) => {}
                    Err(RecvError::Closed) => return None,
                }
            }
        };
        Events(stream::unfold((reporter, receiver), next).fuse().boxed())
    }
}

impl Health {
    /// Returns whether the component is running without a known problem. Use it for readiness.
    #[must_use]
    pub const fn is_healthy(&self) -> bool {
        matches!(self, Self::Healthy)
    }

    /// Returns whether the component is running, perhaps with a problem. Use it for liveness.
    #[must_use]
    pub const fn is_running(&self) -> bool {
        matches!(self, Self::Healthy | Self::Degraded(_))
    }
}

/// The events of a component, from [`Monitor::events`]. A subscriber that falls 256 events behind
/// misses the oldest ones.
#[derive(derive_more::Debug)]
#[debug("Events {{ .. }}")]
pub struct Events(BoxStream<'static, Event>);

impl Events {
    /// Returns the next event, or `None` once the component has stopped.
    ///
    /// This method is cancel safe.
    pub async fn recv(&mut self) -> Option<Event> {
        self.0.next().await
    }
}

impl Stream for Events {
    type Item = Event;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Event>> {
        self.0.poll_next_unpin(cx)
    }
}
