//! The workload of `tidelog demo` and of the end-to-end tests. Programs use it through the crate
//! `tidelog`.
//!
//! Each [`Source`] sends [`order`] events, counts them in [`LoadStats`], and writes every ack to a
//! file. The [`audit`] compares those files with the records that are read back.
//!
//! This code runs for every record. It has its own crate so that the `dev` profile can optimize it
//! without optimizing all commands.

pub mod audit;
pub mod order;
mod source;
mod stats;

pub use source::{LoadSetup, Source, SourceError};
pub use stats::LoadStats;
