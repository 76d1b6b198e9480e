//! The names of a broker's listeners.

use std::borrow::Cow;
use std::sync::Arc;

/// Any listener of a broker, including those that are off by default.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, derive_more::Display)]
#[display("{}", self.as_str())]
pub enum Endpoint {
    /// gRPC for clients.
    Client,
    /// gRPC between brokers.
    Internal,
    /// HTTP for monitoring.
    Http,
    /// Kafka's protocol.
    Kafka,
    /// AMQP 0-9-1.
    Amqp,
    /// The JSON protocol of Amazon SQS.
    Sqs,
    /// HTTP for the web console and its JSON API.
    Console,
    /// The REST API of the schema registry.
    Registry,
}

impl Endpoint {
    const ALL: [Self; 8] = [
        Self::Client,
        Self::Internal,
        Self::Http,
        Self::Kafka,
        Self::Amqp,
        Self::Sqs,
        Self::Console,
        Self::Registry,
    ];

    /// The name, as in the configuration and in the broker registry.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Client => "client",
            Self::Internal => "internal",
            Self::Http => "http",
            Self::Kafka => "kafka",
            Self::Amqp => "amqp",
            Self::Sqs => "sqs",
            Self::Console => "console",
            Self::Registry => "registry",
        }
    }
}

/// One listener of a broker: a protocol on the default network, or on a named one.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[display("{}", self.name())]
pub struct ListenerId {
    /// The protocol.
    pub endpoint: Endpoint,
    /// The name of its section in `network`, or `None` for the default network.
    pub network: Option<Arc<str>>,
}

impl ListenerId {
    /// The listener of `endpoint` on `network`.
    #[must_use]
    pub const fn new(endpoint: Endpoint, network: Option<Arc<str>>) -> Self {
        Self { endpoint, network }
    }

    /// The inverse of [`ListenerId::name`]. Returns `None` if this version does not know the protocol.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let (protocol, network) = match name.split_once('@') {
            Some((protocol, network)) => (protocol, Some(network.into())),
            None => (name, None),
        };
        let endpoint = Endpoint::ALL.into_iter().find(|endpoint| endpoint.as_str() == protocol)?;
        Some(Self::new(endpoint, network))
    }

    /// The name in the broker registry, in metrics and in logs: `kafka` or `kafka@external`.
    #[must_use]
    pub fn name(&self) -> Cow<'static, str> {
        match &self.network {
            None => self.endpoint.as_str().into(),
            Some(network) => format!("{}@{network}", self.endpoint).into(),
        }
    }

    /// The section of the configuration: `listener.kafka` or `network.external.kafka`.
    #[must_use]
    pub fn section(&self) -> String {
        match &self.network {
            None => format!("listener.{}", self.endpoint),
            Some(network) => format!("network.{network}.{}", self.endpoint),
        }
    }
}

impl From<Endpoint> for ListenerId {
    fn from(endpoint: Endpoint) -> Self {
        Self::new(endpoint, None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listener_name_parses_back() {
        for endpoint in Endpoint::ALL {
            for network in [None, Some("external".into())] {
                let id = ListenerId::new(endpoint, network);
                assert_eq!(ListenerId::parse(&id.name()), Some(id));
            }
        }
        assert_eq!(ListenerId::parse("mqtt@external"), None);
    }
}
