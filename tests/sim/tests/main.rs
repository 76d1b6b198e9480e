//! Tests of the simulator binary, and of the faults in `docs/testing.md`, which need the same build
//! flags.

#![cfg(tokio_unstable)]
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod dead_letter_access;
mod determinism;
mod injection;
mod slow_disk;
