//! Tests the client against fake brokers with fault injection.
#![expect(clippy::unwrap_used, reason = "clippy exempts tests, but not the functions they share")]

mod admin;
mod connect;
mod consumer;
mod deprecated;
mod fake;
mod groups;
mod measure;
mod producer;
mod random;
mod reader;
mod runner;
mod security;
mod send;
