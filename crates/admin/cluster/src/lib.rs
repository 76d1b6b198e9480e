//! The commands that inspect a cluster and manage its brokers: `cluster` and `connection`.
//!
//! The controller does the long work, such as a drain. A command submits it, and then polls the cluster
//! to show the progress.
//!
//! # Invariants
//!
//! - Interrupting a command that waits does not cancel the work that it submitted.
//! - Every command follows the rules in `tidelog-terminal`.

pub mod cluster;
pub mod connections;
