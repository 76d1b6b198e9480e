//! What all commands share: global options, output, prompts, errors, signals and input formats.

pub(crate) mod address;
pub(crate) mod confirm;
pub(crate) mod contexts;
pub(crate) mod epoch;
pub(crate) mod failure;
pub(crate) mod interrupt;
pub(crate) mod moment;
pub(crate) mod outcomes;
pub(crate) mod output;
pub(crate) mod position;
pub(crate) mod progress;
pub(crate) mod record;
pub(crate) mod runtime;
pub(crate) mod target;
