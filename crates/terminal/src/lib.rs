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

pub(crate) mod address;
pub mod certificates;
mod codec;
pub mod connection;
mod confirm;
pub(crate) mod contexts;
pub(crate) mod credentials;
mod failure;
mod globals;
mod interrupt;
mod login;
pub(crate) mod moment;
mod outcomes;
pub(crate) mod output;
pub(crate) mod principal;
pub(crate) mod progress;
pub(crate) mod record;
pub(crate) mod runtime;
pub(crate) mod secret;
mod signals;
mod stderr;
mod target;
mod text;
pub(crate) mod tls;
mod waiting;

pub use failure::{Exit, Failure, chain};
pub use moment::{Zone, parse_duration};
pub use output::{Color, Column, Format, Output, Page};

pub(crate) use codec::Codec;
pub(crate) use confirm::{confirm, confirm_local, is_interactive};
pub(crate) use credentials::CredentialOptions;
pub(crate) use failure::DENIED;
pub(crate) use globals::Globals;
pub(crate) use interrupt::Interrupt;
pub(crate) use login::Login;
pub(crate) use outcomes::Outcomes;
pub(crate) use runtime::block_on;
pub(crate) use signals::Signals;
pub(crate) use stderr::{note_differences, report, warn};
pub(crate) use target::Target;
pub(crate) use text::{ids, or_dash};
pub(crate) use tidelog_types::{plural, shell_word, thousands};
pub(crate) use tls::TlsOptions;
pub(crate) use waiting::Waiting;
