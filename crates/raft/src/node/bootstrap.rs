//! Bootstraps a Raft group: its initial membership and its first election.
//!
//! Each voter writes the initial membership to its own log before it starts. The entry and its
//! position are the same on all voters, as if a leader had replicated it. Any majority can
//! therefore elect a leader, even if other voters crash during the bootstrap.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use std::{io, iter};

use openraft::{EntryPayload, Membership};
use tidelog_log::{Log, NewEntry};
use tidelog_types::{CollectTree, LogPosition, NodeId};
use tokio::time::timeout;
use tracing::debug;

use crate::config::Entry;
use crate::replica::Replica;
use crate::store::{completion, entry};

/// A node's part in bootstrapping a Raft group when it opens its replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bootstrap {
    /// The bootstrap is over. The Raft group has had a leader, and the replica gets its entries by
    /// replication.
    Over,
    /// The Raft group is being created. The node writes the initial membership if its log is empty.
    Follows,
    /// Like `Follows`, but the node also starts the first election without waiting for a timeout.
    Leads,
}

/// The delay after the first election attempt, while the other voters open their replicas. It
/// doubles with each attempt.
const FIRST_ELECTION_PAUSE: Duration = Duration::from_millis(20);

/// How many times a new Raft group's designated leader tries the first election in quick
/// succession, before it retries at a slower pace.
const FIRST_ELECTION_TRIES: u32 = 6;

/// How long a newly opened replica waits for a leader before it campaigns. The first wait is
/// `LEADERLESS_FIRST`, plus `LEADERLESS_STEP` for each voter with a lower node id. The wait doubles
/// after each attempt, up to `LEADERLESS_MAX`, because retrying too soon would abort an election
/// that is merely slow.
const LEADERLESS_FIRST: Duration = Duration::from_secs(1);
const LEADERLESS_STEP: Duration = Duration::from_millis(200);
const LEADERLESS_MAX: Duration = Duration::from_secs(8);

/// For how many times [`FIRST_ELECTION_PAUSE`] an undecided election keeps its recovery slot.
const SLOT_PAUSES_MAX: u32 = 25;

/// Builds the first entry of every initial voter's log.
pub(super) fn first_membership(voters: BTreeSet<NodeId>) -> io::Result<NewEntry> {
    let nodes: BTreeMap<NodeId, ()> = voters.iter().map(|node| (*node, ())).collect_tree();
    let members = Membership::new(vec![voters], nodes).map_err(io::Error::other)?;
    entry::into_new(Entry::at(LogPosition::default(), EntryPayload::Membership(members)))
}

/// Appends the `first` entry to a log that has never had an entry, and waits for the fsync.
pub(super) async fn write_if_missing(log: &Arc<Log>, first: NewEntry) -> io::Result<()> {
    if log.log_tail().last.is_some() || log.purged().is_some() {
        return Ok(());
    }
    let (done, written) = completion::channel();
    // Fail on a full disk instead of waiting for space, which would block other work that waits for
    // this replica to open. Opening the replica is retried later.
    log.set_wait_on_full_disk(false);
    log.append(vec![first], done).map_err(io::Error::other)?;
    written.await?;
    log.set_wait_on_full_disk(true);
    Ok(())
}

/// Campaigns in a new Raft group's first election until there is a leader. Each attempt starts with
/// a pre-vote, so the term doesn't grow while the other voters are still opening their replicas.
pub(super) async fn run_first_election(replica: Replica) {
    campaign(&replica, iter::once(Duration::ZERO), || true).await;
    let pauses = (1..FIRST_ELECTION_TRIES).map(|tried| FIRST_ELECTION_PAUSE * (1 << (tried - 1)));
    // Retry quickly only if the pre-vote failed. When many Raft groups bootstrap at once, responses
    // are slow, and a new attempt would abort an election that is about to succeed.
    campaign(&replica, pauses, || replica.pre_vote_failed()).await;
    // Keep campaigning at a slower pace, because a busy voter may open its replica much later.
    campaign_while_leaderless(replica).await;
}

/// Campaigns until there is a leader. This speeds up the election after all voters restart
/// together. Fast failover doesn't start in that case, because no replica has seen a leader fail,
/// so the replicas would otherwise wait for the long election timeout.
pub(super) async fn campaign_while_leaderless(replica: Replica) {
    let before = replica.voters().iter().take_while(|voter| **voter != replica.me).count();
    let first = LEADERLESS_FIRST + LEADERLESS_STEP * before as u32;
    let pauses = iter::successors(Some(first), |pause| Some((*pause * 2).min(LEADERLESS_MAX)));
    let mut leadership = replica.leadership.clone();
    for pause in pauses {
        if timeout(pause, leadership.wait_for(|now| now.leader.is_some())).await.is_ok() {
            return;
        }
        // A replica that is covered has a leader, and waits for its turn to catch up.
        if !replica.is_covered() {
            replica.in_slot(campaign_once(&replica)).await;
        }
    }
}

async fn campaign_once(replica: &Replica) {
    campaign(replica, iter::once(Duration::ZERO), || !replica.is_covered()).await;
    for _ in 0..SLOT_PAUSES_MAX {
        if replica.pre_vote_failed() || replica.wait_for_winner(FIRST_ELECTION_PAUSE).await {
            return;
        }
    }
}

/// Starts a pre-vote after each pause, if `wants` returns true, until there is a leader.
async fn campaign(
    replica: &Replica,
    pauses: impl Iterator<Item = Duration>,
    wants: impl Fn() -> bool,
) {
    let mut leadership = replica.leadership.clone();
    for pause in pauses {
        let elected = leadership.wait_for(|now| now.leader.is_some());
        if timeout(pause, elected).await.is_ok() {
            return;
        }
        // Don't campaign right after voting for another candidate. That candidate may already have
        // won, and another election would depose it.
        if !wants() || replica.may_campaign().is_err() || replica.is_electing() {
            continue;
        }
        replica.rejections.clear();
        if let Err(err) = replica.raft.trigger().elect(true).await {
            debug!(group = %replica.group, %err, "cannot start an election");
            return;
        }
    }
}
