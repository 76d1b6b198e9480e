//! What all commands of the `tidelog` binary share.
//!
//! A command gets the [`Globals`], and from them its [`Target`]: the cluster that a flag, the environment
//! or a context names, in that order. [`connection`] connects to it, and adds a suggested next step to the
//! client's errors. The command asks with [`confirm`], prints through [`Output`], and fails with a
//! [`Failure`]. [`record`] parses and prints records, and [`certificates`] manages the directory of CAs
//! for `security` and `dev`.
//!
//! An admin command reaches a cluster only through the public API of `tidelog-client`, so any program can
//! do what it does. It connects, validates its request (with a dry run on the broker where there is one),
//! asks for confirmation if it is destructive, applies it, and passes a serializable result to [`Output`].
//! Whatever two of the `tidelog-admin-*` crates need is here, so that an edit rebuilds only one of them.
//!
//! # Invariants
//!
//! - Only [`Output`] and the printers of records write to stdout. Progress, prompts, warnings and errors
//!   go to stderr, with their control characters escaped and their tokens hidden.
//! - Scripts depend on the JSON fields, the tab-separated columns and the exit codes, so these stay
//!   compatible across releases.
//! - A command returns an exit code or a [`Failure`], which carries one. A command on several items
//!   continues after an item fails, and exits with 3 if only some succeeded.
//! - Text from users and clients is escaped, so that it cannot forge a row or an error line.
//! - No option takes a secret, and no message quotes one.
//! - Without a terminal, a command that needs confirmation fails unless `-y` is set.

pub mod address;
pub mod certificates;
mod codec;
pub mod config_value;
mod confirm;
pub mod connection;
pub mod contexts;
pub mod credentials;
mod failure;
mod globals;
mod interrupt;
pub mod key_hash;
mod login;
pub mod moment;
pub mod names;
mod outcomes;
pub mod output;
pub mod position;
pub mod principal;
pub mod progress;
pub mod record;
pub mod redaction;
pub mod runtime;
mod saved_path;
pub mod schemas;
pub mod secret;
mod signals;
mod stderr;
mod target;
mod text;
pub mod tls;
mod waiting;

pub use tidelog_types::{plural, shell_word, thousands, with_sources};

pub use crate::credentials::Login;
pub use codec::Codec;
pub use confirm::{confirm, confirm_local, is_interactive};
pub use credentials::CredentialOptions;
pub use failure::{DENIED, Exit, Failure};
pub use globals::Globals;
pub use interrupt::Interrupt;
pub use moment::{Zone, parse_duration};
pub use outcomes::Outcomes;
pub use output::{Color, Column, Format, Output, Page};
pub use runtime::block_on;
pub use signals::Signals;
pub use stderr::{note_differences, report, warn};
pub use target::Target;
pub use text::{ids, or_dash};
pub use tls::TlsOptions;
pub use waiting::Waiting;
