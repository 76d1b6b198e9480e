//! Integration tests of the generated code and the framing.
#![expect(clippy::unwrap_used, reason = "a test may panic")]

mod framing;
mod generated;
mod lists;
