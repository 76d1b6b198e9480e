//! Positions and times. Each has its own type, so that an offset cannot be mistaken for a Raft
//! index.

use std::time::{Duration, UNIX_EPOCH};

macro_rules! position {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
        #[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize), serde(transparent))]
        pub struct $name(pub u64);

        impl $name {
            /// The first position.
            pub const ZERO: Self = Self(0);

            /// This position advanced by `count`.
            #[must_use]
            pub const fn plus(self, count: u64) -> Self {
                Self(self.0 + count)
            }

            /// The position right after this one.
            #[must_use]
            pub const fn next(self) -> Self {
                Self(self.0 + 1)
            }

            /// The position right before this one; `None` at zero.
            #[must_use]
            pub const fn previous(self) -> Option<Self> {
                match self.0.checked_sub(1) {
                    Some(position) => Some(Self(position)),
                    None => None,
                }
            }
        }
    };
}

position! {
    /// The position of a record in its partition. Offsets are assigned consecutively from zero.
    ///
    /// On the wire and in a batch it is an `i64`, so an offset never exceeds `i64::MAX`.
    Offset
}

position! {
    /// The index of an entry in a Raft log.
    LogIndex
}

position! {
    /// A Raft term. As a leader epoch on the wire it is an `i32`.
    Term
}

impl Offset {
    /// The offset as an `i64`, the type that it has on the wire and in a batch header.
    #[must_use]
    pub const fn to_wire(self) -> i64 {
        self.0 as i64
    }

    /// An offset from the wire; `None` when it is negative.
    #[must_use]
    pub const fn from_wire(wire: i64) -> Option<Self> {
        if wire < 0 { None } else { Some(Self(wire as u64)) }
    }
}

impl Term {
    /// The term as a Kafka leader epoch, which is an `i32`. A larger term becomes `i32::MAX`.
    #[must_use]
    pub const fn to_leader_epoch(self) -> i32 {
        if self.0 > i32::MAX as u64 { i32::MAX } else { self.0 as i32 }
    }
}

/// The term and index of an entry in a Raft log.
///
/// Positions are ordered by term and then by index, as Raft compares logs (Raft paper, section
/// 5.4.1).
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display,
)]
#[display("{term}/{index}")]
pub struct LogPosition {
    /// The term of the leader that created the entry.
    pub term: Term,
    /// The index of the entry.
    pub index: LogIndex,
}

/// Milliseconds since the Unix epoch.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display,
)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize), serde(transparent))]
pub struct Timestamp(pub i64);

impl Timestamp {
    /// The time `duration` earlier, or the earliest possible time.
    #[must_use]
    pub fn saturating_sub(self, duration: Duration) -> Self {
        let millis = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        Self(self.0.saturating_sub_unsigned(millis))
    }

    /// The same time as a `SystemTime`, or `None` if the platform cannot represent it.
    #[must_use]
    #[expect(clippy::disallowed_types, reason = "converts a time, and reads no clock")]
    pub fn to_system_time(self) -> Option<std::time::SystemTime> {
        let span = Duration::from_millis(self.0.unsigned_abs());
        if self.0 < 0 { UNIX_EPOCH.checked_sub(span) } else { UNIX_EPOCH.checked_add(span) }
    }
}

#[expect(clippy::disallowed_types, reason = "converts a time, and reads no clock")]
impl From<std::time::SystemTime> for Timestamp {
    fn from(time: std::time::SystemTime) -> Self {
        let millis = |span: Duration| i64::try_from(span.as_millis()).unwrap_or(i64::MAX);
        Self(time.duration_since(UNIX_EPOCH).map_or_else(|early| -millis(early.duration()), millis))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn system_times_convert_on_both_sides_of_the_epoch() {
        for millis in [-1_500, 0, 1_767_225_600_123] {
            let time = Timestamp(millis).to_system_time().unwrap();
            assert_eq!(Timestamp::from(time), Timestamp(millis));
        }
        assert_eq!(Timestamp::from(UNIX_EPOCH + Duration::from_micros(1_999)), Timestamp(1));
    }
}
