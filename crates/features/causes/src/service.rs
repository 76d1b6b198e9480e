//! The calls that this crate adds to a session.

use tidelog_proto::v1;

tidelog_core::calls! {
    /// The calls for traces of events.
    pub trait CauseCalls;
    /// Returns the causal tree that contains an event.
    trace_event(TraceEventRequest) -> TraceEventResponse = crate::trace, Trace;
}
