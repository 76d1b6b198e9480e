//! Aggregates, projections, sagas, traces and schemas, with the Rust client.

mod aggregates;
mod examples;
mod projections;
mod schemas;
mod traces;
