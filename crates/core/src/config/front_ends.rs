//! The listeners that are off unless they are configured.

use super::{HostPort, ListenerConfig, ListenerTls, Settings};
use crate::endpoint::Endpoint;

/// A listener that is off by default. Its clients are never told an address, so it advertises none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct OptionalListener {
    /// The address to listen on. Without one, the listener is off.
    pub bind: Option<HostPort>,
    /// The keys in its `tls` section.
    pub tls: ListenerTls,
}

impl Settings {
    /// The listeners that are off by default, with the addresses of those that are on.
    #[must_use]
    pub fn optional_listeners(&self) -> [(Endpoint, Option<ListenerConfig>); 5] {
        let of = |it: &OptionalListener| {
            it.bind.clone().map(|bind| ListenerConfig { bind, advertised: None })
        };
        [
            (Endpoint::Kafka, self.kafka.listener()),
            (Endpoint::Amqp, of(&self.amqp)),
            (Endpoint::Sqs, of(&self.sqs)),
            (Endpoint::Console, of(&self.console)),
            (Endpoint::Registry, of(&self.registry)),
        ]
    }

    /// The TLS settings of every listener, whether or not it is on.
    pub(crate) fn all_tls(&self) -> impl Iterator<Item = (Endpoint, &ListenerTls)> {
        self.tls.listeners().into_iter().chain([
            (Endpoint::Amqp, &self.amqp.tls),
            (Endpoint::Sqs, &self.sqs.tls),
            (Endpoint::Console, &self.console.tls),
            (Endpoint::Registry, &self.registry.tls),
        ])
    }
}
