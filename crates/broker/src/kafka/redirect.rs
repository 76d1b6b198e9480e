//! Names a partition's new leader in an error response, so that the client can retry there without
//! a metadata request (KIP-951).

use std::collections::BTreeSet;

use tidelog_core::{BrokerAddress, Error, Session};

/// Collects the ids of the partition leaders that one response redirects the client to.
#[derive(Debug, Default)]
pub(super) struct Redirects(BTreeSet<u32>);

impl Redirects {
    /// Returns the broker id and leader epoch from the leader hint in `error`, and remembers the
    /// broker. Returns -1 for both if there is no hint or it has no address.
    pub(super) fn leader(&mut self, error: &Error) -> (i32, i32) {
        let Some(hint) = error.leader.as_ref().filter(|hint| !hint.address.is_empty()) else {
            return (-1, -1);
        };
        self.0.insert(hint.broker_id);
        (hint.broker_id as i32, hint.leader_epoch)
    }

    /// Returns the addresses of the leaders collected so far, to be listed in the response.
    pub(super) fn brokers(self, session: &Session) -> impl Iterator<Item = BrokerAddress> + use<> {
        let brokers = (!self.0.is_empty()).then(|| session.brokers().ok()).flatten();
        brokers
            .into_iter()
            .flat_map(|brokers| brokers.all)
            .filter(move |it| self.0.contains(&it.id.0))
    }
}
