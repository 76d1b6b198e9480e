//! The W3C `traceparent` header: version, trace id, parent span id and flags, in lowercase hex.
//!
//! ```text
//! 00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01
//! ^  ^ trace id, 16 bytes             ^ span id, 8 B   ^ flags, 1 byte (bit 0: sampled)
//! version
//! ```

use std::fmt;
use std::num::{NonZeroU64, NonZeroU128};
use std::str::FromStr;

/// Name of the header that carries a [`TraceContext`].
pub const TRACEPARENT: &str = "traceparent";

/// Name of the header that carries vendor-specific trace data next to [`TRACEPARENT`].
pub const TRACESTATE: &str = "tracestate";

/// The `sampled` bit of the `traceparent` flags. It is the only flag that version 00 of the header
/// defines.
const SAMPLED: u8 = 1;

/// A W3C trace context, which identifies a span in a distributed trace.
///
/// ```
/// use tidelog_client::{Record, TraceContext};
///
/// let context: TraceContext = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01".parse()?;
/// let record = Record::to("orders").value("…").trace(context.child());
/// # let _ = record;
/// # Ok::<(), tidelog_client::InvalidTraceContext>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TraceContext {
    trace_id: NonZeroU128,
    span_id: NonZeroU64,
    is_sampled: bool,
}

impl TraceContext {
    /// Creates a trace context. Returns `None` if an id is zero, which the standard forbids.
    #[must_use]
    pub const fn new(trace_id: u128, span_id: u64, is_sampled: bool) -> Option<Self> {
        match (NonZeroU128::new(trace_id), NonZeroU64::new(span_id)) {
            (Some(trace_id), Some(span_id)) => Some(Self { trace_id, span_id, is_sampled }),
            _ => None,
        }
    }

    /// Starts a new sampled trace with random ids.
    #[must_use]
    pub fn root() -> Self {
        Self { trace_id: rand::random(), span_id: rand::random(), is_sampled: true }
    }

    /// Returns a context in the same trace with a new random span id.
    #[must_use]
    pub fn child(self) -> Self {
        Self { span_id: rand::random(), ..self }
    }

    /// Returns the trace id.
    #[must_use]
    pub const fn trace_id(self) -> u128 {
        self.trace_id.get()
    }

    /// Returns the span id.
    #[must_use]
    pub const fn span_id(self) -> u64 {
        self.span_id.get()
    }

    /// Returns whether the sender sampled the trace.
    #[must_use]
    pub const fn is_sampled(self) -> bool {
        self.is_sampled
    }
}

impl fmt::Display for TraceContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let flags = u8::from(self.is_sampled) * SAMPLED;
        write!(f, "00-{:032x}-{:016x}-{flags:02x}", self.trace_id, self.span_id)
    }
}

/// The error for a malformed `traceparent`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid W3C traceparent: expected 00-<32 hex digits>-<16 hex digits>-<2 hex digits> with non-zero ids"
)]
pub struct InvalidTraceContext;

impl FromStr for TraceContext {
    type Err = InvalidTraceContext;

    /// Parses a `traceparent` header. If the header's version is above 00, it reads only the fields
    /// that version 00 defines, as the W3C standard requires.
    fn from_str(text: &str) -> Result<Self, InvalidTraceContext> {
        let mut parts = text.splitn(5, '-');
        let mut part = |digits| parts.next().and_then(|part| hex(part, digits));
        let read = (part(2), part(32), part(16), part(2));
        let (Some(version), Some(trace_id), Some(span_id), Some(flags)) = read else {
            return Err(InvalidTraceContext);
        };
        let has_more = parts.next().is_some();
        if version == 0xff || version == 0 && has_more {
            return Err(InvalidTraceContext);
        }
        let is_sampled = flags as u8 & SAMPLED != 0;
        Self::new(trace_id, span_id as u64, is_sampled).ok_or(InvalidTraceContext)
    }
}

/// Parses exactly `digits` lowercase hex digits.
fn hex(text: &str, digits: usize) -> Option<u128> {
    let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    let is_whole = text.len() == digits && text.bytes().all(is_digit);
    is_whole.then(|| u128::from_str_radix(text, 16).ok()).flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    #[test]
    fn traceparent_round_trips() {
        let context: TraceContext = TEXT.parse().unwrap();
        assert_eq!(context.trace_id(), 0x4bf9_2f35_77b3_4da6_a3ce_929d_0e0e_4736);
        assert_eq!(context.span_id(), 0x00f0_67aa_0ba9_02b7);
        assert!(context.is_sampled());
        assert_eq!(context.to_string(), TEXT);
        let unsampled = TEXT.replace("-01", "-00");
        assert_eq!(unsampled.parse::<TraceContext>().unwrap().to_string(), unsampled);
        for context in [TraceContext::root(), TraceContext::root().child()] {
            assert_eq!(context.to_string().parse(), Ok(context));
        }
        let child = context.child();
        assert_eq!(child.trace_id(), context.trace_id());
        assert_ne!(child.span_id(), context.span_id());
    }

    #[test]
    fn unknown_versions_and_flags_are_tolerated() {
        let context: TraceContext = TEXT.parse().unwrap();
        assert_eq!(TEXT.replace("00-4", "cc-4").parse(), Ok(context));
        assert_eq!(format!("{}-more-of-it", TEXT.replace("00-4", "cc-4")).parse(), Ok(context));
        assert_eq!(TEXT.replace("-01", "-ff").parse(), Ok(context));
    }

    #[test]
    fn malformed_traceparents_are_rejected() {
        let cases = [
            String::new(),
            "00".to_owned(),
            format!("{TEXT}-more"),
            format!("{TEXT}0"),
            format!(" {TEXT}"),
            TEXT.replace("00-4", "ff-4"),
            TEXT.replace("00-4", "0-4"),
            TEXT.to_uppercase(),
            TEXT.replace('b', "g"),
            TEXT.replace('4', "+"),
            "00-00000000000000000000000000000000-00f067aa0ba902b7-01".to_owned(),
            "00-4bf92f3577b34da6a3ce929d0e0e4736-0000000000000000-01".to_owned(),
            TEXT.replace('b', "ß"),
        ];
        for text in cases {
            assert_eq!(text.parse::<TraceContext>(), Err(InvalidTraceContext), "{text}");
        }
    }
}
