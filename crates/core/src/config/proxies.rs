//! The load balancers that may name a client's address with the PROXY protocol.

use std::net::IpAddr;

use ipnet::IpNet;
use tidelog_text::{Endpoint, ListenerId};

use super::Config;
use super::values::{Value, toml_list};

/// A list of IP addresses and ranges.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Proxies(Vec<IpNet>);

/// The key `proxy_from` of each listener on the default network.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProxyConfig {
    /// `listener.client.proxy_from`.
    pub client: Proxies,
    /// `listener.kafka.proxy_from`.
    pub kafka: Proxies,
    /// `listener.amqp.proxy_from`.
    pub amqp: Proxies,
    /// `listener.sqs.proxy_from`.
    pub sqs: Proxies,
    /// `listener.console.proxy_from`.
    pub console: Proxies,
    /// `listener.registry.proxy_from`.
    pub registry: Proxies,
}

impl Proxies {
    /// Whether the list is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether `host` is listed.
    #[must_use]
    pub fn contains(&self, host: IpAddr) -> bool {
        self.0.iter().any(|range| range.contains(&host.to_canonical()))
    }
}

impl Config {
    /// The load balancers whose connections to a listener begin with a PROXY protocol header.
    #[must_use]
    pub fn proxies_of(&self, id: &ListenerId) -> Proxies {
        let listed = match id.endpoint {
            _ if id.network.is_some() => {
                self.networks.iter().find(|it| it.id == *id).map(|it| &it.proxy_from)
            }
            Endpoint::Client => Some(&self.proxies.client),
            Endpoint::Kafka => Some(&self.proxies.kafka),
            Endpoint::Amqp => Some(&self.proxies.amqp),
            Endpoint::Sqs => Some(&self.proxies.sqs),
            Endpoint::Console => Some(&self.proxies.console),
            Endpoint::Registry => Some(&self.proxies.registry),
            Endpoint::Internal | Endpoint::Http => None,
        };
        listed.cloned().unwrap_or_default()
    }
}

impl Value for Proxies {
    const TYPE: &'static str = "list of IP addresses or ranges";
    const HINT: Option<&'static str> = Some("forms such as 10.0.0.7 or 10.0.0.0/24");

    fn read(text: &str) -> Option<Self> {
        let parse =
            |item: &str| item.parse().ok().or_else(|| Some(item.parse::<IpAddr>().ok()?.into()));
        let items = text.split(',').map(str::trim).filter(|item| !item.is_empty());
        items.map(parse).collect::<Option<Vec<IpNet>>>().map(Self)
    }

    fn show(&self) -> String {
        Vec::from_iter(self.0.iter().map(IpNet::to_string)).join(",")
    }

    fn to_toml(&self) -> toml::Value {
        toml_list(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_has_addresses_and_ranges() {
        let proxies = Proxies::read("10.0.0.0/24, 192.0.2.7,2001:db8::/32").unwrap();
        let has = |host: &str| proxies.contains(host.parse().unwrap());
        assert!(
            has("10.0.0.9") && has("192.0.2.7") && has("2001:db8::1") && has("::ffff:10.0.0.9")
        );
        assert!(!has("10.0.1.9") && !has("192.0.2.8"));
        assert_eq!((Proxies::read("balancer"), Proxies::read("10.0.0.0/33")), (None, None));
    }
}
