//! Tests of the simulator binary, and of the faults in `docs/testing.md`, which need the build flags
//! of this folder.

mod dead_letter_access;
mod determinism;
#[cfg(tidelog_faults)]
mod injection;
#[cfg(tidelog_faults)]
mod slow_disk;
