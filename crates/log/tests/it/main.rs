//! Tests of the log through its public API.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
#![allow(clippy::print_stdout, reason = "tests print how much they tried")]

mod append;
mod checkpoints;
mod compaction;
mod concurrent;
mod crash_states;
mod deferred_sync;
mod every_byte;
mod faults;
mod full;
mod golden;
mod journal;
mod journal_reuse;
mod late;
mod many_keys;
mod merging;
mod page_cache;
mod preallocation;
mod read;
mod recover;
mod recycle;
mod repair;
mod roll;
mod support;
mod truncate;
mod unset_timestamps;
mod votes;
mod votes_crash;
