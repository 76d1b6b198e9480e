//! The Kafka, AMQP, SQS, schema registry and console ports of `tidelog dev`.

use std::net::Ipv4Addr;

use tidelog_core::config::ports::listen_once;
use tidelog_text::Endpoint;

use super::{Error, LocalCluster, find_ports};

/// The brokers' ports for one protocol, and a note for the user about each one that is not the default.
pub(super) struct Ports {
    pub(super) ports: Vec<u16>,
    notes: Vec<String>,
}

/// The ports of all front ends.
pub(super) struct FrontEnds {
    pub(super) kafka: Ports,
    amqp: Ports,
    sqs: Ports,
    registry: Ports,
    /// Only broker 1 has a console.
    console: Ports,
}

impl FrontEnds {
    /// Chooses the ports. By default, broker 1 gets each protocol's usual port, and each further
    /// broker the next one.
    pub(super) fn choose(nodes: usize, any_free: bool) -> Result<Self, Error> {
        let ports = |protocol, first: u16, nodes| match any_free {
            true => Ok(Ports { ports: find_ports(nodes)?, notes: Vec::new() }),
            false => Ports::preferring(protocol, (first..).take(nodes)),
        };
        Ok(Self {
            kafka: ports("Kafka", 9092, nodes)?,
            amqp: ports("AMQP", 5672, nodes)?,
            sqs: ports("SQS", 9324, nodes)?,
            registry: ports("the schema registry", 8081, nodes)?,
            console: ports("the console", 8080, 1)?,
        })
    }

    /// Adds the optional listeners to the configuration files that the cluster has just written.
    pub(super) fn configure(&self, cluster: &LocalCluster) -> Result<(), Error> {
        for (index, broker) in cluster.brokers().iter().enumerate() {
            let path = broker.config();
            let mut text = std::fs::read_to_string(path).map_err(Error::at("read", path))?;
            let listeners = [
                (Endpoint::Amqp, &self.amqp),
                (Endpoint::Sqs, &self.sqs),
                (Endpoint::Registry, &self.registry),
                (Endpoint::Console, &self.console),
            ];
            for (name, ports) in listeners.into_iter().filter(|(_, it)| index < it.ports.len()) {
                text += &format!("\n[listener.{name}]\nbind = \"{}\"\n", ports.address(index));
            }
            // Set-up scripts for SQS turn encryption on, and these records need no protection.
            let mut table: toml::Table = text.parse().expect("the cluster has written TOML");
            let storage = table.entry("storage").or_insert_with(|| toml::Table::new().into());
            if let Some(storage) = storage.as_table_mut() {
                storage.entry("encrypted_disks").or_insert(true.into());
            }
            std::fs::write(path, table.to_string()).map_err(Error::at("write", path))?;
        }
        Ok(())
    }

    /// Returns the lines that list the ports which are not the default.
    pub(super) fn notes(&self) -> String {
        let notes = [&self.kafka, &self.amqp, &self.sqs, &self.registry, &self.console]
            .into_iter()
            .flat_map(|it| &it.notes);
        notes.map(|note| format!("{note}\n")).collect()
    }

    /// The console stays in plaintext in a secure cluster, because a browser would not trust its CA.
    pub(super) fn console_url(&self) -> String {
        format!("http://{}", self.console.address(0))
    }

    /// Returns the lines that tell AMQP, SQS and schema registry clients where to connect.
    pub(super) fn client_urls(&self, tls: bool) -> String {
        let [amqp, sqs, registry] = [0, 1, 2].map(|protocol| {
            let url = |index| self.urls_of(index, tls)[protocol].clone();
            Vec::from_iter((0..self.amqp.ports.len()).map(url)).join(" ")
        });
        format!("AMQP 0-9-1 is at {amqp}\nSQS is at {sqs}\nthe schema registry is at {registry}\n")
    }

    /// Returns the AMQP, SQS and schema registry URLs of the broker at `index`.
    pub(super) fn urls_of(&self, index: usize, tls: bool) -> [String; 3] {
        let secure = if tls { "s" } else { "" };
        [("amqp", &self.amqp), ("http", &self.sqs), ("http", &self.registry)]
            .map(|(scheme, ports)| format!("{scheme}{secure}://{}", ports.address(index)))
    }
}

impl Ports {
    /// Replaces each port that is in use with a free one. Developers often run Kafka or RabbitMQ
    /// itself on these ports, and that must not keep the cluster from starting.
    fn preferring(protocol: &str, preferred: impl IntoIterator<Item = u16>) -> Result<Self, Error> {
        let (mut ports, mut notes) = (Vec::new(), Vec::new());
        for (id, port) in (1_u32..).zip(preferred) {
            if listen_once((Ipv4Addr::LOCALHOST, port)).is_ok() {
                ports.push(port);
                continue;
            }
            let free = find_ports(1)?[0];
            ports.push(free);
            notes.push(format!(
                "port {port} is in use, so broker {id} serves {protocol} on port {free}"
            ));
        }
        Ok(Self { ports, notes })
    }

    fn address(&self, index: usize) -> String {
        format!("{}:{}", Ipv4Addr::LOCALHOST, self.ports[index])
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn a_port_in_use_is_replaced_with_a_note() {
        let other = TcpListener::bind("127.0.0.1:0").unwrap();
        let (free, taken) = (find_ports(1).unwrap()[0], other.local_addr().unwrap().port());
        let Ports { ports, notes } = Ports::preferring("Kafka", [free, taken]).unwrap();
        assert_eq!(ports[0], free);
        assert!(![free, taken].contains(&ports[1]), "{ports:?}");
        let note = format!("port {taken} is in use, so broker 2 serves Kafka on port {}", ports[1]);
        assert_eq!(notes, [note]);
    }
}
