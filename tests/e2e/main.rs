//! End-to-end tests that run the built binary as real processes.
//!
//! `stage` starts a local cluster with a topic and a load, whose producers record every ack. A test
//! then kills or freezes brokers, partitions the network, corrupts disks or sends invalid input.
//! Finally an *audit* reads the topic back and checks it against the acks, using only what a client
//! can see. Tests of the command line run `tidelog` through `command` and check its output and exit
//! code.
//!
//! - `TIDELOG_E2E_ROUNDS=200 cargo test -p tidelog --release --test e2e kills` runs 200 rounds of
//!   each kind of kill instead of 10.
//! - `.ci/full failpoints` crashes brokers at every failpoint; see `docs/testing.md`.
//! - `cargo test --workspace --test e2e -- --ignored cuts::` runs tests that are ignored by default
//!   because they need root or another toolchain. Each test states what it needs.
//! - `TIDELOG_E2E_BROKER=PATH` uses another broker binary, to confirm that a test fails on old
//!   code.
//! - `TIDELOG_E2E_SEED=N` repeats the random choices of a failed run, which prints its seed.
//!
//! A test also fails if a broker has panicked.
//! A failed test keeps its data, logs and acks, and prints their location.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]
#![expect(clippy::print_stdout, reason = "tests say what they did and how to do it again")]

mod access_control;
mod administration;
mod applies;
mod audit;
mod backups;
mod bad_input;
mod balancing;
mod benches;
mod bundles;
mod command;
mod compaction;
mod consumers;
mod context;
mod cuts;
mod data_dirs;
mod delivery_timeout;
mod demo;
mod dev;
mod disks;
mod doctor;
mod drains;
#[cfg(tidelog_faults)]
mod failpoints;
mod formation;
mod formats;
mod freeze;
mod full_disk;
mod groups;
mod handlers;
mod hostile;
mod joins;
mod kafka_client;
mod keys;
mod kills;
mod languages;
mod latencies;
mod log_level;
mod lost_files;
mod more_partitions;
mod moves;
mod network;
mod open_files;
mod overload;
mod panics;
mod pauses;
mod pipes;
mod queues;
mod rates;
mod rebalances;
mod recovers;
mod replacements;
mod resizes;
mod rolling;
mod rot;
mod secrets;
mod secured;
mod security;
mod share;
mod slow_links;
mod small_disk;
mod stage;
mod standalone;
mod stops;
mod tls_migration;
mod topic_patterns;
mod torn_tails;
mod transactions;
mod trims;
mod upgrade;
mod witness;
