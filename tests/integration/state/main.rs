//! Tests of the state machines through their public API: golden scripts, golden bytes and
//! randomized model checks.
#![expect(clippy::print_stdout, reason = "these are tests")]

mod archives;
mod assign;
mod balancer;
mod bytes;
mod dice;
mod events;
mod golden;
mod group_kafka;
mod group_model;
mod group_rules;
mod group_scripts;
mod kafka_topics;
mod key_placement;
mod metadata_diffs;
mod metadata_scripts;
mod mirrors;
mod model;
mod partition_scripts;
mod plan;
mod queues;
mod removal_times;
mod restores;
mod security;
mod transactions;
mod write_modes;
