//! Visits all replicas: builds the lists of the coalesced heartbeats, and starts the timers of the
//! replicas that those no longer cover.

use crate::store::disk_space::DiskSpace;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tidelog_types::{LogIndex, NodeId, Term};

use super::Support;
use crate::link::contact::Standing;
use crate::link::heartbeat_tracker::Lagging;
use crate::link::peer::Coalescing;
use crate::node::{Shared, failover};
use crate::replica::Replica;
use crate::replica::liveness::leader::Listing;

/// How long a dead voter is still reported as lagging. Behind a congested link it keeps failing this
/// node's probes, while other nodes see it as alive.
const REPORT_DEAD_FOR: Duration = Duration::from_secs(5);

/// A Raft group in the list for one peer.
pub(super) struct Listed {
    pub(super) replica: Arc<Replica>,
    pub(super) term: Term,
    pub(super) last: Option<LogIndex>,
}

#[derive(Default)]
pub(super) struct Scan {
    pub(super) lists: BTreeMap<NodeId, Vec<Listed>>,
    pub(super) lagging: Lagging,
}

impl Scan {
    /// Does not yield, because on a busy node each yield would delay the heartbeats.
    pub(super) fn run(shared: &Shared, support: &Support) -> Self {
        let mut scan = Self::default();
        let mut unlisted = Vec::new();
        let replicas = shared.replicas();
        let damaged = shared.damaged_replicas(&replicas).into_iter();
        scan.lagging.extend(damaged.map(|(group, _)| (group, shared.config.node)));
        // An idle partition has no entry that would show the lag of a replica on a hung disk.
        if *shared.space.borrow() == DiskSpace::Hangs {
            scan.lagging.extend(replicas.iter().map(|replica| (replica.group, shared.config.node)));
        }
        for replica in replicas {
            if let Some(listing) = replica.listing() {
                scan.add(shared, support, &replica, listing);
            }
            if replica.check_timers() {
                unlisted.push(replica);
            }
        }
        failover::take_over(unlisted);
        shared.heartbeats.set_own_lagging(scan.lagging.clone());
        scan
    }

    fn add(
        &mut self,
        shared: &Shared,
        support: &Support,
        replica: &Arc<Replica>,
        listing: Listing,
    ) {
        let Listing { term, is_working, last, others, lagging } = listing;
        let reported = lagging.into_iter().filter(|voter| {
            support.contains_key(voter)
                || shared
                    .peers
                    .get(*voter)
                    .lost()
                    .is_some_and(|lost| lost.elapsed() < REPORT_DEAD_FOR)
        });
        self.lagging.extend(reported.map(|voter| (replica.group, voter)));
        let may_list = is_working && shared.config.sleep_after.is_some();
        for node in others {
            match (support.get(&node), last) {
                (Some(Coalescing::All), _) | (Some(Coalescing::Idle), Some(_)) if may_list => {
                    self.lists.entry(node).or_default().push(Listed {
                        replica: Arc::clone(replica),
                        term,
                        last,
                    });
                }
                (Some(_), _) => replica.set_standing(term, node, Standing::Uncovered),
                // The peer has just connected, and is about to report its version.
                (None, _) if shared.peers.is_live(node) => {}
                (None, _) => replica.set_standing(term, node, Standing::Absent),
            }
        }
    }
}
