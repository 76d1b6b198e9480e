//! The Kafka listener, tested with single requests. `tests/compat` tests it with real clients.

mod admin;
pub(crate) mod client;
mod fetch;
pub(crate) mod fetch_sessions;
mod groups;
mod metadata;
mod page;
mod produce;
mod share;
mod wire;
