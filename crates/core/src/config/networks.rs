//! The `network` section: further gRPC and Kafka listeners, whose clients get other addresses.

use tidelog_text::{Endpoint, ListenerId};
use tidelog_types::Tree;

use super::{Config, HostPort, ListenerConfig, ListenerTls, Proxies};
use crate::limits::NETWORKS_MAX;

const NAME_BYTES_MAX: usize = 32;

/// The keys in one section `network.NAME.client` or `network.NAME.kafka`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NetworkListener {
    /// The network and the protocol.
    pub id: ListenerId,
    /// The address to listen on, which is required.
    pub bind: Option<HostPort>,
    /// The address that the network's clients are told to connect to. Defaults to `bind`.
    pub advertised: Option<HostPort>,
    /// The load balancers that use the PROXY protocol.
    pub proxy_from: Proxies,
    /// The keys in its `tls` section.
    pub tls: ListenerTls,
}

impl NetworkListener {
    /// A listener without any key.
    #[must_use]
    pub fn new(id: ListenerId) -> Self {
        let (proxy_from, tls) = Default::default();
        Self { id, bind: None, advertised: None, proxy_from, tls }
    }

    /// The listener's addresses, unless `bind` is missing.
    #[must_use]
    pub fn addresses(&self) -> Option<ListenerConfig> {
        Some(ListenerConfig { bind: self.bind.clone()?, advertised: self.advertised.clone() })
    }

    fn problem(&self) -> Option<String> {
        let (section, name) = (self.id.section(), self.id.network.as_deref().unwrap_or_default());
        let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.chars().all(is_allowed) {
            return Some(format!(
                "network name {name:?} is not allowed: expected 1 to {NAME_BYTES_MAX} lowercase \
                 letters and digits"
            ));
        }
        if ![Endpoint::Client, Endpoint::Kafka].contains(&self.id.endpoint) {
            return Some(format!("{section} is not allowed: a network has only client and kafka"));
        }
        match &self.bind {
            None => Some(format!("{section}.bind is missing")),
            Some(bind) if bind.port == 0 => Some(format!("{section}.bind must not have port 0")),
            Some(_) => None,
        }
    }
}

/// Splits a name such as `external.kafka.tls.mode` into its listener and the rest. `separator` is `.`
/// in a key, and `_` in a variable.
pub(super) fn split(name: &str, separator: char) -> Option<(ListenerId, &str)> {
    let (network, rest) = name.split_once(separator)?;
    let (protocol, key) = rest.split_once(separator).unwrap_or((rest, ""));
    let endpoint =
        [Endpoint::Client, Endpoint::Kafka].into_iter().find(|it| it.as_str() == protocol)?;
    Some((ListenerId::new(endpoint, Some(network.into())), key))
}

impl Config {
    /// Returns a network's listener, after adding it if it is new. The list stays sorted by section.
    pub(super) fn network_listener_mut(&mut self, id: &ListenerId) -> &mut NetworkListener {
        let found = self.networks.binary_search_by_key(&id.section(), |it| it.id.section());
        let at = found.unwrap_or_else(|at| {
            self.networks.insert(at, NetworkListener::new(id.clone()));
            at
        });
        &mut self.networks[at]
    }

    /// Describes the first invalid network. `check` compares its addresses with the other listeners'.
    pub(super) fn networks_problem(&self) -> Option<String> {
        let names = self.networks.iter().map(|listener| &listener.id.network);
        let count = std::collections::BTreeSet::from_items(names).len();
        let too_many =
            || format!("there are {count} networks, but at most {NETWORKS_MAX} are allowed");
        (count > NETWORKS_MAX)
            .then(too_many)
            .or_else(|| self.networks.iter().find_map(NetworkListener::problem))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{ConfigError, TlsMode};

    fn load(text: &str, variables: &[(&str, &str)]) -> Result<Config, ConfigError> {
        let file = tempfile::NamedTempFile::new().unwrap();
        let base = "broker_id = 1\ndata_dir = 'd'\ninitial_brokers = ['1@h:7171']\n";
        let has_base = text.contains("broker_id");
        std::fs::write(&file, format!("{}{text}", if has_base { "" } else { base })).unwrap();
        let variables = variables.iter().map(|(name, value)| (name.to_string(), value.to_string()));
        Config::load(Some(file.path()), variables)
    }

    #[test]
    fn a_network_comes_from_the_file_and_the_environment_and_is_printed() {
        let text = "[tls]\nmode = 'require'\ncert = 'c'\nkey = 'k'\n\
                    [network.external.kafka]\nbind = '127.0.0.1:9094'\nproxy_from = ['10.0.0.0/8']\n";
        let variables = [
            ("TIDELOG_NETWORK_EXTERNAL_KAFKA_ADVERTISED", "kafka.example:443"),
            ("TIDELOG_NETWORK_EXTERNAL_CLIENT_BIND", "127.0.0.1:7074"),
            ("TIDELOG_NETWORK_EXTERNAL_CLIENT_TLS_MODE", "off"),
        ];
        let settings = load(text, &variables).unwrap();
        let [client, kafka] = &settings.networks[..] else { panic!("{settings:?}") };
        assert_eq!((&*client.id.name(), client.tls.mode), ("client@external", TlsMode::Off));
        assert_eq!((&*kafka.id.name(), kafka.tls.mode), ("kafka@external", TlsMode::Require));
        assert_eq!(kafka.advertised.as_ref().unwrap().port, 443);
        assert_eq!(load(&settings.print(), &[]), Ok(settings));
        assert_eq!(crate::config::unknown_variables(variables.map(|it| it.0.to_owned())), []);
    }

    #[test]
    fn an_invalid_network_is_named_with_its_key() {
        let five = (1..=5).map(|n| format!("network.n{n}.kafka.bind = '127.0.0.1:{n}'\n"));
        let five = String::from_iter(five);
        for (text, expected) in [
            ("network.out.kafka.advertised = 'h:1'", "network.out.kafka.bind is missing"),
            ("network.out.kafka.bind = 'h'", "network.out.kafka.bind = \"h\" is not allowed"),
            ("network.out.kafka.bind = '0.0.0.0:1'", "network.out.kafka.advertised is missing"),
            (
                "network.out.kafka.bind = 'h:1'",
                "network.out.kafka.bind = h:1 is open to the network",
            ),
            ("network.out.kafka.bind = '127.0.0.1:0'", "must not have port 0"),
            ("network.out.client.bind = '127.0.0.1:7071'", "and network.out.client.bind are both"),
            ("network.out.kafka.tls.cert = 'c'", "network.out.kafka.tls.mode is missing"),
            (
                "network.out.kafka.bnid = 'h:1'",
                "expected network.NAME.client or network.NAME.kafka",
            ),
            ("network.out.amqp.bind = 'h:1'", "expected network.NAME.client or network.NAME.kafka"),
            ("network.my-net.kafka.bind = 'h:1'", "lowercase letters and digits"),
            (&five, "5 networks, but at most 4"),
        ] {
            let problem = load(text, &[]).unwrap_err().problem;
            assert!(problem.contains(expected), "{problem}");
        }
        let typo = load("", &[("TIDELOG_NETWORK_OUT_KAFKA_BNID", "h:1")]).unwrap_err();
        assert!(typo.problem.starts_with("unknown config key"), "{typo}");
    }
}
