//! What all commands of the `tidelog` binary share.
//!
//! A command gets the [`Globals`], and from them its [`Target`]: the cluster that a flag, the environment
//! or a context names, in that order. [`connection`] connects to it, and adds a suggested next step to the
//! client's errors. The command asks with [`confirm`], prints through [`Output`], and fails with a
//! [`Failure`]. [`record`] parses and prints records, and [`certificates`] manages the directory of CAs
//! for `security` and `dev`.
//!
//! # Invariants
//!
//! - Only [`Output`] and the printers of records write to stdout.
//! - A message on stderr has its control characters escaped and its tokens hidden.
//! - A [`Failure`] carries its exit code, so commands agree on those codes.

pub mod address;
pub mod certificates;
mod codec;
mod confirm;
pub mod connection;
pub mod contexts;
pub mod credentials;
mod failure;
mod globals;
mod interrupt;
mod login;
pub mod moment;
mod outcomes;
pub mod output;
pub mod principal;
pub mod progress;
pub mod record;
pub mod redaction;
pub mod runtime;
mod saved_path;
pub mod secret;
mod signals;
mod stderr;
mod target;
mod text;
pub mod tls;
mod waiting;

pub use tidelog_types::{plural, shell_word, thousands};

pub use codec::Codec;
pub use confirm::{confirm, confirm_local, is_interactive};
pub use credentials::CredentialOptions;
pub use failure::{DENIED, Exit, Failure, chain};
pub use globals::Globals;
pub use interrupt::Interrupt;
pub use login::Login;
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
