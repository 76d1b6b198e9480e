//! Reports the brokers that did not confirm a change to users, tokens, ACLs or quotas.

use tidelog_client::BrokerId;

use crate::{Globals, ids, warn};

/// Warns unless `brokers` is empty, and returns their ids for the JSON output.
pub fn warn_unconfirmed(globals: &Globals, brokers: &[BrokerId]) -> Vec<u32> {
    let brokers: Vec<u32> = brokers.iter().map(|broker| broker.0).collect();
    if !brokers.is_empty() {
        let message = format!(
            "the change is committed, but these brokers did not confirm it: {}; they keep the old \
             rules until they reach the controller",
            ids(&brokers)
        );
        warn(globals.color(), &message);
    }
    brokers
}
