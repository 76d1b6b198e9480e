//! Chooses a broker's ports and writes its configuration.

use std::net::IpAddr;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use tidelog_auth::token::TokenHash;
use tidelog_text::{Endpoint, HostPort};
use toml::{Table, Value};

use super::{Directory, security_section};
use crate::Failure;

/// A broker as the user names it: `ID[@HOST[:INTERNAL_PORT]]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerSpec {
    /// The broker's id.
    pub id: u32,
    /// The host that it runs on, if that is given.
    pub host: Option<String>,
    /// Its client port, if that is given.
    pub port: Option<u16>,
}

impl FromStr for BrokerSpec {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let (id, address) = text.split_once('@').map_or((text, None), |(id, at)| (id, Some(at)));
        let id = id.parse::<i32>().ok().filter(|id| *id > 0).map(i32::unsigned_abs);
        let id = id.ok_or("expected ID@HOST, with an id from 1 to 2147483647")?;
        let Some(address) = address else { return Ok(Self { id, host: None, port: None }) };
        let (parsed, has_port) = match address.parse::<HostPort>() {
            Ok(parsed) => (Ok(parsed), true),
            Err(()) => (format!("{address}:1").parse(), false),
        };
        let parsed = parsed.map_err(|()| "expected HOST or HOST:PORT, with IPv6 in brackets")?;
        if parsed.is_unspecified() || parsed.port == 0 {
            return Err(format!("other brokers cannot connect to {address}"));
        }
        Ok(Self { id, host: Some(parsed.host), port: has_port.then_some(parsed.port) })
    }
}

/// A broker in the manifest.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Broker {
    pub(super) id: u32,
    /// Whether the broker forms the cluster, rather than joining it.
    pub(super) initial: bool,
    /// The advertised host.
    pub(super) host: String,
    /// The hosts that the certificate of its listeners is valid for.
    pub(super) names: Vec<String>,
    pub(super) ports: Ports,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Ports {
    pub(super) client: u16,
    pub(super) internal: u16,
    http: u16,
    kafka: u16,
    // The manifests of earlier releases lack these.
    amqp: Option<u16>,
    sqs: Option<u16>,
    console: Option<u16>,
    registry: Option<u16>,
}

impl Ports {
    /// The listeners whose addresses the broker tells others.
    const fn advertised(self) -> [(Endpoint, u16); 4] {
        [
            (Endpoint::Client, self.client),
            (Endpoint::Internal, self.internal),
            (Endpoint::Http, self.http),
            (Endpoint::Kafka, self.kafka),
        ]
    }

    /// The listeners that never redirect a client.
    fn unadvertised(self) -> impl Iterator<Item = (Endpoint, u16)> {
        let all = [
            (Endpoint::Amqp, self.amqp),
            (Endpoint::Sqs, self.sqs),
            (Endpoint::Console, self.console),
            (Endpoint::Registry, self.registry),
        ];
        all.into_iter().filter_map(|(name, port)| Some((name, port?)))
    }
}

impl Broker {
    /// Gives a joining broker the lowest ports, starting at the defaults, that neither the `placed`
    /// brokers nor the `planned` ones use on its machine.
    pub(super) fn place(
        spec: &BrokerSpec,
        placed: &[Self],
        planned: &[BrokerSpec],
    ) -> Result<Self, Failure> {
        let id = spec.id;
        let host = spec.host.clone().ok_or_else(|| {
            Failure::usage(format!("broker {id} is new, so it needs a host: write {id}@HOST"))
        })?;
        let is_here = |other: &str| {
            other.eq_ignore_ascii_case(&host) || (is_loopback(other) && is_loopback(&host))
        };
        let neighbors = placed.iter().filter(|it| is_here(&it.host)).map(|it| it.ports);
        let listeners =
            neighbors.flat_map(|it| it.advertised().into_iter().chain(it.unadvertised()));
        let mut taken: Vec<u16> = listeners.map(|(_, port)| port).collect();
        if let Some(port) = spec.port.filter(|port| taken.contains(port)) {
            return Err(Failure::usage(format!("another broker on {host} uses port {port}")));
        }
        let planned = planned.iter().filter(|it| it.host.as_deref().is_some_and(is_here));
        taken.extend(planned.filter_map(|it| it.port).chain(spec.port));
        let mut take = |default: u16| {
            let port = (default..u16::MAX).find(|port| !taken.contains(port)).unwrap_or(u16::MAX);
            taken.push(port);
            port
        };
        let internal = spec.port.unwrap_or_else(|| take(7171));
        let ports = Ports {
            client: take(7071),
            internal,
            http: take(8071),
            kafka: take(9092),
            amqp: Some(take(5672)),
            sqs: Some(take(9324)),
            console: Some(take(8080)),
            registry: Some(take(8081)),
        };
        let mut broker = Self { id, initial: false, names: vec![host.clone()], host, ports };
        if is_loopback(&broker.host) {
            broker.add_names(["localhost", "127.0.0.1"]);
        }
        Ok(broker)
    }

    pub(super) fn add_names<'a>(&mut self, names: impl IntoIterator<Item = &'a str>) {
        for name in names.into_iter().map(|name| name.trim_matches(['[', ']'])) {
            if !self.names.iter().any(|known| known.eq_ignore_ascii_case(name)) {
                self.names.push(name.to_owned());
            }
        }
    }

    pub(super) fn address(&self, port: u16) -> String {
        HostPort { host: self.host.clone(), port }.to_string()
    }

    fn bind_address(&self, port: u16) -> String {
        match &self.host {
            host if is_loopback(host) => self.address(port),
            host if host.contains(':') => format!("[::]:{port}"),
            _ => format!("0.0.0.0:{port}"),
        }
    }
}

impl Directory {
    /// Returns the `tls` section of one of a broker's listeners.
    pub fn tls_section(&self, id: u32, listener: Endpoint) -> Table {
        let file = |name: &str| self.broker_dir(id).join(name).display().to_string();
        let stem = if listener == Endpoint::Internal { "broker" } else { "server" };
        let mut keys = vec![
            ("mode", "require".to_owned()),
            ("cert", file(&format!("{stem}.pem"))),
            ("key", file(&format!("{stem}.key"))),
        ];
        match listener {
            Endpoint::Internal => keys.push(("client_ca", file("brokers-ca.pem"))),
            // A client may authenticate with a password or a token instead, and a health probe
            // needs no credentials.
            _ => keys.extend([
                ("client_ca", file("clients-ca.pem")),
                ("client_auth", "optional".into()),
            ]),
        }
        keys.into_iter().map(|(key, value)| (key.to_owned(), value.into())).collect()
    }

    /// Returns the text of a broker's `tidelog.toml`.
    pub(super) fn configuration(&self, broker: &Broker, admin_token: Option<TokenHash>) -> String {
        let (id, all) = (broker.id, self.manifest.brokers.iter());
        let internal = |it: &Broker| it.address(it.ports.internal);
        let (key, peers): (_, Vec<String>) = if broker.initial {
            let initial = all.filter(|it| it.initial);
            ("initial_brokers", initial.map(|it| format!("{}@{}", it.id, internal(it))).collect())
        } else {
            ("seeds", all.filter(|it| it.id != id).map(internal).collect())
        };
        // The folder of a broker on another host is copied there and then deleted, so it must hold no data.
        let is_local = broker.host == "localhost"
            || broker.host.parse().is_ok_and(|ip: std::net::IpAddr| ip.is_loopback());
        let is_shared =
            self.manifest.brokers.iter().any(|other| other.id != id && other.host == broker.host);
        let data_dir = Value::from(if is_local {
            self.broker_dir(id).join("data").display().to_string()
        } else if is_shared {
            format!("/var/lib/tidelog-{id}")
        } else {
            "/var/lib/tidelog".to_owned()
        });
        let mut text = format!(
            "# Broker {id} of cluster {}. Update the paths if you move this directory.\n\
             broker_id = {id}\ndata_dir = {data_dir}\n{key} = {}\n",
            self.name(),
            Value::from(peers),
        );
        text += &format!("\n[security]\n{}", security_section(admin_token));
        text += &format!("\n[tls]\n{}", self.tls_section(id, Endpoint::Client));
        for (name, port) in broker.ports.advertised() {
            let (bind, advertised) = (broker.bind_address(port), broker.address(port));
            text +=
                &format!("\n[listener.{name}]\nbind = \"{bind}\"\nadvertised = \"{advertised}\"\n");
            if name == Endpoint::Internal {
                text += &format!("\n[listener.{name}.tls]\n{}", self.tls_section(id, name));
            }
        }
        for (name, port) in broker.ports.unadvertised() {
            text += &format!("\n[listener.{name}]\nbind = \"{}\"\n", broker.bind_address(port));
        }
        text
    }
}

/// Whether only this machine can reach `host`.
pub fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}
