//! Integration tests that run complete brokers in one process, over loopback.

#![allow(clippy::unwrap_used, reason = "helpers of tests fail as tests do")]

mod admission;
mod authorization;
mod cluster;
mod connections;
mod groups;
mod grpc;
mod kafka;
mod life;
mod limits;
mod metrics;
mod produce_and_fetch;
mod rates;
mod raw;
mod records;
mod structured;
mod subscribe;
mod tls;
mod topics;
mod unanswered;
mod upgrades;
mod windows;
