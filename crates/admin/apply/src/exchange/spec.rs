//! An exchange as files declare it and JSON output shows it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tidelog_client::queue::{Binding, Destination, ExchangeDescription, ExchangeSettings};

use crate::route::spec::RouteUserSpec;

pub(crate) const KINDS: [&str; 4] = ["direct", "fanout", "topic", "headers"];

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ExchangeSpec {
    pub(crate) name: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) namespace: String,
    #[serde(rename = "type")]
    pub(crate) kind: String,
    durable: Option<bool>,
    #[serde(default)]
    auto_delete: bool,
    #[serde(default)]
    internal: bool,
    pub(super) alternate: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) alternate_user: Option<RouteUserSpec>,
    #[serde(default)]
    pub(crate) bindings: Vec<BindingSpec>,
}

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct BindingSpec {
    pub(super) queue: Option<String>,
    pub(super) exchange: Option<String>,
    pub(super) key: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) user: Option<RouteUserSpec>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) match_any: bool,
    /// The headers that may have any value.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) headers_present: Vec<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) headers: BTreeMap<String, HeaderValue>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(untagged, expecting = "a header's value must be a string or an array of bytes")]
pub(super) enum HeaderValue {
    Text(String),
    Bytes(Vec<u8>),
}

impl ExchangeSpec {
    pub(crate) fn settings(&self) -> ExchangeSettings {
        let mut settings = ExchangeSettings::new(&self.kind);
        settings.durable = self.durable.unwrap_or(true);
        settings.auto_delete = self.auto_delete;
        settings.internal = self.internal;
        settings.alternate.clone_from(&self.alternate);
        settings
    }
}

/// The settings by their names in a file.
pub(crate) fn properties(settings: &ExchangeSettings) -> [(&'static str, Option<String>); 5] {
    [
        ("type", Some(settings.kind.clone())),
        ("durable", Some(settings.durable.to_string())),
        ("auto_delete", Some(settings.auto_delete.to_string())),
        ("internal", Some(settings.internal.to_string())),
        ("alternate", settings.alternate.clone()),
    ]
}

impl From<ExchangeDescription> for ExchangeSpec {
    fn from(
        ExchangeDescription { name, namespace, settings, bindings, .. }: ExchangeDescription,
    ) -> Self {
        let ExchangeSettings { kind, durable, auto_delete, internal, alternate, .. } = settings;
        Self {
            name,
            namespace,
            kind,
            durable: Some(durable),
            auto_delete,
            internal,
            alternate,
            alternate_user: None,
            bindings: bindings.into_iter().map(Into::into).collect(),
        }
    }
}

impl BindingSpec {
    pub(crate) fn binding(&self) -> Result<Binding, &'static str> {
        let destination = match (&self.queue, &self.exchange) {
            (Some(queue), None) => Destination::Queue(queue.clone()),
            (None, Some(exchange)) => Destination::Exchange(exchange.clone()),
            _ => return Err("a binding needs either a queue or an exchange"),
        };
        let mut binding = Binding::new(destination, &self.key);
        binding.match_any = self.match_any;
        binding.headers.extend(self.headers_present.iter().map(|name| (name.clone(), None)));
        for (name, value) in self.headers.clone() {
            let bytes = match value {
                HeaderValue::Text(text) => text.into_bytes(),
                HeaderValue::Bytes(bytes) => bytes,
            };
            binding.headers.insert(name, Some(bytes));
        }
        Ok(binding)
    }
}

impl From<Binding> for BindingSpec {
    fn from(binding: Binding) -> Self {
        let mut spec =
            Self { key: binding.routing_key, match_any: binding.match_any, ..Self::default() };
        match binding.destination {
            Destination::Queue(name) => spec.queue = Some(name),
            Destination::Exchange(name) => spec.exchange = Some(name),
            _ => {}
        }
        for (name, value) in binding.headers {
            match value.map(String::from_utf8) {
                Some(Ok(text)) => _ = spec.headers.insert(name, HeaderValue::Text(text)),
                Some(Err(binary)) => {
                    _ = spec.headers.insert(name, HeaderValue::Bytes(binary.into_bytes()))
                }
                None => spec.headers_present.push(name),
            }
        }
        spec
    }
}
