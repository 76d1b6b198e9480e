//! Tools that drive a cluster instead of administering it: a local cluster, a failover demo,
//! benchmarks, and the audit that compares the records read back with those acknowledged.

pub mod audit;
pub(crate) mod bench;
pub mod demo;
pub mod local;
