//! What all commands share: global options, output, prompts, errors, signals and input formats.

pub(crate) mod address;
mod codec;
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
pub use globals::BasicOptions;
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
pub(crate) use stderr::{ignored_variables, note_differences, report, warn};
pub(crate) use target::Target;
pub(crate) use text::{ids, or_dash};
pub(crate) use tidelog_types::{plural, shell_word, thousands};
pub(crate) use tls::TlsOptions;
pub(crate) use waiting::Waiting;
