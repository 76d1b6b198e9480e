//! The admin commands of the `tidelog` binary, one module each. They reach a cluster only through the
//! public API of `tidelog-client`, so any program can do what they do.
//!
//! # How a command runs
//!
//! An admin command connects, validates its request (with a dry run on the broker where there is
//! one), asks for confirmation if it is destructive, and then applies it. It builds a serializable
//! result and passes it to [`Output`](tidelog_terminal::Output), which prints JSON or a human-readable page.
//!
//! # Invariants
//!
//! - Results go to stdout. Progress, prompts, warnings and errors go to stderr.
//! - Scripts depend on the JSON fields, the tab-separated columns and the exit codes, so these
//!   stay compatible across releases.
//! - A command returns an exit code or a [`Failure`](tidelog_terminal::Failure), which `main` prints. A command on several
//!   items continues after an item fails, and exits with 3 if only some succeeded.
//! - Text from users and clients has its control characters escaped, so that it cannot forge a row
//!   or an error line. `consume` and `tail` don't escape record contents.
//! - No option takes a secret, and no message quotes one.
//! - Without a terminal, a command that needs confirmation fails unless `-y` is set.

pub(crate) mod acl;
pub(crate) mod apply;
pub mod backup;
pub(crate) mod cluster;
pub(crate) mod connections;
pub(crate) mod consume;
pub(crate) mod context;
pub(crate) mod exchange;
pub(crate) mod group;
pub(crate) mod key;
pub(crate) mod mirror;
mod move_report;
pub(crate) mod partition;
pub(crate) mod produce;
pub(crate) mod queue;
pub(crate) mod quota;
pub(crate) mod remote;
pub(crate) mod route;
pub(crate) mod schema;
pub(crate) mod security;
pub(crate) mod tail;
pub(crate) mod token;
pub(crate) mod topic;
pub(crate) mod transaction;
pub(crate) mod user;
pub(crate) mod why;
