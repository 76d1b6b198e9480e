//! Tests of certificate files and handshakes, over in-memory streams.

#![allow(clippy::unwrap_used, reason = "helpers of tests fail as tests do")]

mod brokers;
mod ca;
mod chains;
mod clients;
mod files;
