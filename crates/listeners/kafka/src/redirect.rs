//! Names a partition's new leader in an error response, so that the client can retry there without
//! a metadata request (KIP-951).

use std::collections::BTreeSet;

use tidelog_kafka_wire::messages::produce::{LeaderIdAndEpoch, NodeEndpoint};
use tidelog_listener::{BrokerAddress, Error, Session};

/// Collects the ids of the partition leaders that one response redirects the client to.
#[derive(Debug, Default)]
pub(crate) struct Redirects(BTreeSet<u32>);

impl Redirects {
    /// Returns the broker id and leader epoch of the leader that `error` redirects to, and
    /// remembers that broker for `endpoints`. Returns -1 for both if `error` lacks the leader or
    /// its address.
    pub(crate) fn leader(&mut self, error: &Error) -> LeaderIdAndEpoch {
        let Some(hint) = error.leader.as_ref().filter(|hint| !hint.address.is_empty()) else {
            return LeaderIdAndEpoch::default();
        };
        self.0.insert(hint.broker_id);
        LeaderIdAndEpoch { leader_id: hint.broker_id as i32, leader_epoch: hint.leader_epoch }
    }

    /// Returns the addresses of the leaders collected so far, to be listed in the response.
    pub(crate) fn endpoints(self, session: &Session) -> Vec<NodeEndpoint> {
        let brokers = (!self.0.is_empty()).then(|| session.brokers().ok()).flatten();
        let endpoint = |BrokerAddress { id, address, rack, .. }| NodeEndpoint {
            node_id: id.0 as i32,
            host: address.host,
            port: address.port.into(),
            rack,
        };
        let brokers = brokers.into_iter().flat_map(|brokers| brokers.all);
        brokers.filter(|broker| self.0.contains(&broker.id.0)).map(endpoint).collect()
    }
}
