//! The text that people write: in a configuration, on the command line and in the console's forms.
//!
//! The broker and the command line both parse with this crate, so a value means the same everywhere,
//! and the admin commands need not depend on the broker.
//!
//! A file becomes a string through [`read_text`], which alone decides its encoding. The parsers then
//! take single values: sizes and durations, a [`HostPort`], a listener's name, or one of the
//! [`positions`] in a log. On the way back, [`escape_controls`] makes text safe to print.
//!
//! # Invariants
//!
//! - Ambiguous text is an error, never a guess. `500` is not a duration, because it has no unit.
//! - A value that is formatted here parses back to the same value.

mod encoding;
mod endpoint;
mod escape;
mod host_port;
pub mod positions;
mod topic_units;
mod units;

pub use encoding::{TextReader, expand_home, read_text, read_text_from};
pub use endpoint::{Endpoint, ListenerId};
pub use escape::escape_controls;
pub use host_port::HostPort;
pub use topic_units::convert_units;
pub use units::{DURATION_UNITS, SIZE_UNITS, UnitError, format_millis, parse_duration, parse_size};
