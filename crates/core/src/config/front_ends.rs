//! The listeners that are off unless they are configured.

use tidelog_text::{Endpoint, ListenerId};

use super::{Config, HostPort, ListenerConfig, ListenerTls, Span};

/// A listener that is off by default. Its clients are never told an address, so it advertises none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct OptionalListener {
    /// The address to listen on. Without one, the listener is off.
    pub bind: Option<HostPort>,
    /// The keys in its `tls` section.
    pub tls: ListenerTls,
}

/// The AMQP listener.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct AmqpListener {
    /// The address to listen on. Without one, the listener is off.
    pub bind: Option<HostPort>,
    /// How long a consumer may hold a message without acknowledging it, if that is set.
    pub consumer_timeout: Option<Span>,
    /// The keys in its `tls` section.
    pub tls: ListenerTls,
}

/// The console's listener.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConsoleListener {
    /// The address to listen on. Without one, the listener is off.
    pub bind: Option<HostPort>,
    /// The name under which browsers reach it.
    pub host: Option<String>,
    /// The keys in its `tls` section.
    pub tls: ListenerTls,
}

impl Config {
    /// The listeners that are off by default, with the addresses of those that are on.
    #[must_use]
    pub fn optional_listeners(&self) -> [(Endpoint, Option<ListenerConfig>); 5] {
        let of = |bind: &Option<HostPort>| {
            bind.clone().map(|bind| ListenerConfig { bind, advertised: None })
        };
        [
            (Endpoint::Kafka, self.kafka.listener()),
            (Endpoint::Amqp, of(&self.amqp.bind)),
            (Endpoint::Sqs, of(&self.sqs.bind)),
            (Endpoint::Console, of(&self.console.bind)),
            (Endpoint::Registry, of(&self.registry.bind)),
        ]
    }

    /// The addresses of a listener, unless it is off.
    #[must_use]
    pub fn addresses_of(&self, id: &ListenerId) -> Option<ListenerConfig> {
        match id.endpoint {
            _ if id.network.is_some() => self.networks.iter().find(|it| it.id == *id)?.addresses(),
            Endpoint::Client => Some(self.listener.client.clone()),
            Endpoint::Internal => Some(self.listener.internal.clone()),
            Endpoint::Http => Some(self.listener.http.clone()),
            optional => self.optional_listeners().into_iter().find(|it| it.0 == optional)?.1,
        }
    }

    /// Returns the TLS settings of every listener except the internal one. A disabled listener is
    /// included only if it has TLS settings.
    pub(super) fn client_tls_mut(
        &mut self,
    ) -> impl Iterator<Item = (ListenerId, &mut ListenerTls)> {
        let all = [
            (Endpoint::Client, true, &mut self.tls.client),
            (Endpoint::Http, true, &mut self.tls.http),
            (Endpoint::Kafka, self.kafka.bind.is_some(), &mut self.tls.kafka),
            (Endpoint::Amqp, self.amqp.bind.is_some(), &mut self.amqp.tls),
            (Endpoint::Sqs, self.sqs.bind.is_some(), &mut self.sqs.tls),
            (Endpoint::Console, self.console.bind.is_some(), &mut self.console.tls),
            (Endpoint::Registry, self.registry.bind.is_some(), &mut self.registry.tls),
        ];
        let on = all.into_iter().filter_map(|(name, is_on, tls)| {
            (is_on || *tls != ListenerTls::default()).then_some((name.into(), tls))
        });
        on.chain(self.networks.iter_mut().map(|it| (it.id.clone(), &mut it.tls)))
    }

    /// The TLS settings of every listener, whether or not it is on.
    pub(crate) fn all_tls(&self) -> impl Iterator<Item = (ListenerId, &ListenerTls)> {
        let fixed = self.tls.listeners().into_iter().chain([
            (Endpoint::Amqp, &self.amqp.tls),
            (Endpoint::Sqs, &self.sqs.tls),
            (Endpoint::Console, &self.console.tls),
            (Endpoint::Registry, &self.registry.tls),
        ]);
        let fixed = fixed.map(|(name, tls)| (name.into(), tls));
        fixed.chain(self.networks.iter().map(|it| (it.id.clone(), &it.tls)))
    }
}
