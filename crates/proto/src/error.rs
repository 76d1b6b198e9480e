//! Constructors and accessors for the protocol's `Error` and `LeaderHint` messages.

use std::fmt;
use std::time::Duration;

use tidelog_types::{BrokerId, ErrorCode, Kind};

use crate::v1::{Error, LeaderHint};

/// An error code that this version doesn't know, probably from a newer broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
#[display("unknown error code {number}")]
pub struct UnknownCode {
    /// The numeric code.
    pub number: i32,
}

impl std::error::Error for UnknownCode {}

impl Error {
    /// Creates an error. The code determines whether it is retriable.
    #[must_use]
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self {
            code: code.number(),
            name: code.name().to_owned(),
            message: message.into(),
            retriable: matches!(code.kind(), Kind::Retry | Kind::Redirect),
            leader: None,
            retry_after_ms: 0,
            // A request that timed out may have taken effect. For any other code, the caller sets
            // this flag with `with_maybe_written` if it applies.
            maybe_written: code == ErrorCode::RequestTimedOut,
        }
    }

    /// Sets the leader hint.
    #[must_use]
    pub fn with_leader(mut self, leader: Option<LeaderHint>) -> Self {
        self.leader = leader;
        self
    }

    /// Sets how long the client should wait before retrying. The minimum is 1 ms, because 0 means
    /// unset.
    #[must_use]
    pub fn with_retry_after(mut self, pause: Duration) -> Self {
        self.retry_after_ms = u32::try_from(pause.as_millis()).unwrap_or(u32::MAX).max(1);
        self
    }

    /// Sets whether the request may have taken effect.
    #[must_use]
    pub fn with_maybe_written(mut self, maybe_written: bool) -> Self {
        self.maybe_written = maybe_written;
        self
    }

    /// The error code as an enum.
    ///
    /// # Errors
    /// If this version doesn't know the code. The `retriable` and `name` fields are still usable.
    pub fn error_code(&self) -> Result<ErrorCode, UnknownCode> {
        ErrorCode::from_number(self.code).ok_or(UnknownCode { number: self.code })
    }

    /// How long to wait before retrying, if the broker specified it.
    #[must_use]
    pub fn retry_after(&self) -> Option<Duration> {
        (self.retry_after_ms > 0).then(|| Duration::from_millis(self.retry_after_ms.into()))
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.message.is_empty() {
            return f.write_str(&self.name);
        }
        write!(f, "{}: {}", self.name, self.message)
    }
}

impl std::error::Error for Error {}

impl LeaderHint {
    /// Creates a hint that points to `broker`. `address` is `None` if it is unknown.
    #[must_use]
    pub fn new(broker: BrokerId, address: Option<String>, leader_epoch: i32) -> Self {
        Self { broker_id: broker.0, address: address.unwrap_or_default(), leader_epoch }
    }

    /// The leader's broker id.
    #[must_use]
    pub const fn broker(&self) -> BrokerId {
        BrokerId(self.broker_id)
    }

    /// The leader's address, if the responding broker knew it.
    #[must_use]
    pub fn known_address(&self) -> Option<&str> {
        (!self.address.is_empty()).then_some(self.address.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_comes_back_from_the_wire() {
        for code in ErrorCode::ALL {
            let error = Error::new(*code, "");
            assert_eq!(error.error_code(), Ok(*code));
            assert_eq!(error.name, code.name());
        }
    }

    #[test]
    fn a_code_of_a_newer_version_is_kept() {
        let error = Error { code: 31_337, retriable: true, ..Error::default() };
        assert_eq!(error.error_code(), Err(UnknownCode { number: 31_337 }));
    }

    #[test]
    fn a_pause_below_a_millisecond_is_not_none() {
        let error = Error::new(ErrorCode::ResourceExhausted, "budget is used up");
        assert_eq!(error.retry_after(), None);
        let error = error.with_retry_after(Duration::from_micros(3));
        assert_eq!(error.retry_after(), Some(Duration::from_millis(1)));
    }
}
