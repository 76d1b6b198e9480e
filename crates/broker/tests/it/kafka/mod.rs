//! The Kafka listener, tested with single requests. `tests/compat` tests it with real clients.

mod admin;
mod authorization;
mod client;
mod fetch;
mod groups;
mod metadata;
mod page;
mod produce;
mod wire;
