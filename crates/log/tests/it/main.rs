//! Tests of the log through its public API.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
#![allow(clippy::print_stdout, reason = "tests print how much they tried")]

mod ahead;
mod append;
mod blank;
mod compaction;
mod concurrent;
mod crash_states;
mod cut;
mod every_byte;
mod faults;
mod full;
mod golden;
mod read;
mod recover;
mod recycle;
mod repair;
mod starts;
mod support;
mod uncache;
mod unset_timestamps;
mod votes;
mod votes_crash;
