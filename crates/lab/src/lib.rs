//! Tools for trying out and testing Tidelog: a local cluster, a failover demo, benchmarks, and an
//! audit that compares the records read back with those acknowledged.

pub mod bench;
pub mod demo;
pub mod local;

pub use tidelog_workload::audit;
