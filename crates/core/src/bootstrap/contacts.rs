//! The brokers that a starting broker sends its handshake to.

use std::collections::BTreeMap;

use futures_util::future::{join, join_all};
use tidelog_raft::PeerIdentity;
use tidelog_types::{BrokerId, CollectTree, NodeId};

use super::handshake::Handshake;
use crate::config::{Config, InitialBroker};
use crate::environment::Environment;

/// A broker's identity, or why it did not respond.
pub(super) type Response = Result<PeerIdentity, String>;

/// The result of one round of handshakes.
#[derive(Debug, Default)]
pub(super) struct Responses {
    /// The other initial brokers. Empty unless this broker is one of them.
    pub(super) initial: BTreeMap<BrokerId, Response>,
    /// All other contacts, by address. They may include this broker itself.
    pub(super) others: Vec<(String, Response)>,
}

impl Responses {
    /// Sends a handshake to every contact.
    pub(super) async fn collect(config: &Config, env: &Environment, handshake: &Handshake) -> Self {
        let me = &handshake.question();
        let ask = async |address: &str, expected| {
            let response =
                tidelog_raft::handshake(&*env.node.connector, address, expected, me).await;
            response.map_err(|err| err.to_string())
        };
        let initial = fellow_founders(config)
            .map(async |one| (one.id, ask(&one.address.to_string(), Some(one.id)).await));
        let others = async {
            let addresses = other_addresses(config, env, handshake).await.into_iter();
            let with_address = async |address: String| {
                let response = ask(&address, None).await;
                (address, response)
            };
            join_all(addresses.map(with_address)).await
        };
        let (initial, others) = join(join_all(initial), others).await;
        for (id, response) in &initial {
            response.iter().filter(|peer| peer.broker == *id).for_each(|peer| handshake.hear(peer));
        }
        Self { initial: initial.into_iter().collect_tree(), others }
    }

    /// The brokers that have responded.
    pub(super) fn identities(&self) -> impl Iterator<Item = &PeerIdentity> {
        self.initial.values().chain(self.others.iter().map(|(_, response)| response)).flatten()
    }

    /// The node ids and addresses of the brokers that have responded and have data.
    pub(super) fn nodes(&self, config: &Config) -> BTreeMap<NodeId, String> {
        let initial = fellow_founders(config)
            .filter_map(|one| Some((one.address.to_string(), self.initial.get(&one.id)?)));
        let others = self.others.iter().map(|(address, response)| (address.clone(), response));
        let node = |(address, response): (String, &Response)| {
            let peer = response.as_ref().ok()?;
            Some((NodeId { broker: peer.broker, incarnation: peer.incarnation? }, address))
        };
        // A later entry wins, and a configured name outlasts the address that a seed resolved to.
        others.chain(initial).filter_map(node).collect_tree()
    }
}

/// The addresses of all contacts.
pub(super) async fn addresses(
    config: &Config,
    env: &Environment,
    handshake: &Handshake,
) -> Vec<String> {
    let initial = fellow_founders(config).map(|one| one.address.to_string());
    initial.chain(other_addresses(config, env, handshake).await).collect()
}

/// The other initial brokers, if this broker is one of them.
fn fellow_founders(config: &Config) -> impl Iterator<Item = &InitialBroker> {
    let is_fellow = |one: &&InitialBroker| config.is_initial_broker() && one.id != config.broker();
    config.initial_brokers.iter().filter(is_fellow)
}

/// Every host behind the seeds' names, and the brokers that have called this one. For a broker
/// outside `initial_brokers`, the brokers in that list are seeds too.
async fn other_addresses(config: &Config, env: &Environment, handshake: &Handshake) -> Vec<String> {
    let initial = config.initial_brokers.iter().filter(|_| !config.is_initial_broker());
    let mut addresses: Vec<_> = initial.map(|one| one.address.to_string()).collect();
    let lookups = config.seeds.iter().map(|seed| env.node.connector.resolve(seed.to_string()));
    for address in join_all(lookups).await.into_iter().flatten().chain(handshake.survivors()) {
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    addresses
}
