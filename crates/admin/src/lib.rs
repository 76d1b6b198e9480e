//! The admin commands of the `tidelog` binary, one module each. They reach a cluster only through the
//! public API of `tidelog-client`, so any program can do what they do.
//!
//! # How a command runs
//!
//! An admin command connects, validates its request (with a dry run on the broker where there is
//! one), asks for confirmation if it is destructive, and then applies it. It builds a serializable
//! result and passes it to [`Output`](tidelog_terminal::Output), which prints JSON or a table.
//!
//! # Invariants
//!
//! - Results go to stdout. Progress, prompts, warnings and errors go to stderr.
//! - Scripts depend on the JSON fields, the tab-separated columns and the exit codes, so these
//!   stay compatible across releases.
//! - A command returns an exit code or a [`Failure`](tidelog_terminal::Failure), which `main` prints. A
//!   command on several items continues after an item fails, and exits with 3 if only some succeeded.
//! - Text from users and clients has its control characters escaped, so that it cannot forge a row
//!   or an error line. `consume` and `tail` don't escape record contents.
//! - No option takes a secret, and no message quotes one.
//! - Without a terminal, a command that needs confirmation fails unless `-y` is set.

pub mod acl;
pub mod apply;
pub mod backup;
pub mod cluster;
pub mod connections;
pub mod consume;
pub mod context;
pub mod exchange;
pub mod group;
pub mod key;
pub mod mirror;
mod move_report;
pub mod partition;
pub mod produce;
pub mod queue;
pub mod quota;
pub mod remote;
pub mod route;
pub mod schema;
pub mod security;
pub mod tail;
pub mod token;
pub mod topic;
pub mod transaction;
pub mod user;
pub mod why;
