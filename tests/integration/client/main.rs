//! Tests the client against fake brokers with fault injection.

mod admin;
mod connect;
mod consumer;
mod fake;
mod groups;
mod measure;
mod producer;
mod random;
mod reader;
mod runner;
mod security;
mod send;
