//! Tests of the simulator binary, and of the faults in `docs/testing.md`, which need the build flags
//! of this folder.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod dead_letter_access;
mod determinism;
#[cfg(tidelog_faults)]
mod injection;
#[cfg(tidelog_faults)]
mod slow_disk;
