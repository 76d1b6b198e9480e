//! The commands for what a cluster stores: `topic`, `partition`, `group`, `transaction`, `schema` and
//! `why`.
//!
//! A command resolves the names and patterns that it was given, previews a risky change on the broker,
//! asks for confirmation, and then applies the change.
//!
//! # Invariants
//!
//! - The views of topics and groups are also the JSON output and part of debug bundles, so their fields
//!   stay compatible.
//! - Every command follows the rules in `tidelog-terminal`.

pub mod group;
pub mod partition;
pub mod schema;
pub mod topic;
pub mod transaction;
pub mod why;
