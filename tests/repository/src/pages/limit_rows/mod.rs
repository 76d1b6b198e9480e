//! The table of limits, by subject. Configurable limits are shown with their defaults.

mod administration;
mod clients;
mod connections;
mod events;
mod mirrors;
mod queues;
mod records;

use std::time::Duration;

use tidelog_core::config::{ByteSize, Span};
use tidelog_core::limits::Limit;

pub(super) struct Row {
    pub(super) name: &'static str,
    pub(super) value: String,
    pub(super) key: &'static str,
    pub(super) beyond: &'static str,
    pub(super) limit: Option<Limit>,
}

impl Row {
    /// Marks the limit as one that the broker reports.
    fn reported(self, limit: Limit) -> Self {
        Self { limit: Some(limit), ..self }
    }
}

pub(super) fn rows() -> impl Iterator<Item = Row> {
    [
        connections::rows(),
        records::rows(),
        administration::rows(),
        queues::rows(),
        events::rows(),
        mirrors::rows(),
        clients::rows(),
    ]
    .into_iter()
    .flatten()
}

/// A fixed limit, and what happens `beyond` it.
const fn row(name: &'static str, value: String, beyond: &'static str) -> Row {
    keyed(name, value, "", beyond)
}

/// A limit with a config key.
const fn keyed(name: &'static str, value: String, key: &'static str, beyond: &'static str) -> Row {
    Row { name, value, key, beyond, limit: None }
}

fn size(bytes: usize) -> String {
    ByteSize(bytes as u64).to_string()
}

fn time(span: Duration) -> String {
    Span(span).to_string()
}
