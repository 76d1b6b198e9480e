//! Tools that drive a cluster instead of administering it: `tidelog dev`, `demo` and `bench`.
//!
//! [`local`] starts brokers as child processes. [`demo`] produces to them while it kills them, and the
//! [`audit`] then compares the acks with the records that are read back. [`bench`](mod@bench) measures a
//! cluster, a disk or a failover. The end-to-end tests and the examples reuse the first three.
//!
//! # Invariants
//!
//! - A local cluster's brokers exit with the process that started them.
//! - The audit trusts only the acks that producers have received, and no figure from a broker.

pub mod bench;
pub mod demo;
pub mod local;

pub use tidelog_workload::audit;
