//! How a group comes to life: its first membership, and its first election.
//!
//! Every voter writes the first membership by itself, before it takes part in anything: the same
//! entry at the same position on each, so it is as if a leader had sent it to all. Any majority of
//! the voters can then elect a leader, whichever of them die on the way.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::iter;
use std::sync::Arc;
use std::time::Duration;

use openraft::{EntryPayload, Membership};
use tidelog_log::{Log, NewEntry};
use tidelog_types::{LogPosition, NodeId};
use tokio::sync::oneshot;
use tokio::time::timeout;
use tracing::debug;

use crate::config::Entry;
use crate::replica::{Member, Replica};
use crate::store::entry;

/// What a node does for a group as it opens its replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Founding {
    /// Nothing: the group has had a leader, which tells its members whatever they lack.
    Over,
    /// The group is being created: writes the first membership into a log that is empty.
    Follows,
    /// The same, and stands for the first election at once, while the others would wait for theirs.
    Leads,
}

/// Pause after the first try of the first election: the other voters open their replicas meanwhile. Each
/// pause is twice the one before.
const FIRST_ELECTION_PAUSE: Duration = Duration::from_millis(20);

/// Tries of the first election that follow each other so soon.
const FIRST_ELECTION_TRIES: u32 = 6;

/// How long an opened replica waits to hear of a leader at first, how much longer with each voter before it, and
/// how long at most: each pause is twice the one before, for a new try ends an election that is only slow.
const LEADERLESS_FIRST: Duration = Duration::from_secs(1);
const LEADERLESS_STEP: Duration = Duration::from_millis(200);
const LEADERLESS_MAX: Duration = Duration::from_secs(8);

/// The entry with which the log of each of the first `voters` begins.
pub(super) fn first_membership(voters: BTreeSet<NodeId>) -> io::Result<NewEntry> {
    let nodes: BTreeMap<NodeId, ()> = voters.iter().map(|node| (*node, ())).collect();
    let members = Membership::new(vec![voters], nodes).map_err(io::Error::other)?;
    entry::into_new(Entry::at(LogPosition::default(), EntryPayload::Membership(members)))
}

/// Writes the `first` entry into a log that was created without it, unless that holds or held something, and waits for
/// the disk.
pub(super) async fn write_if_missing(log: &Arc<Log>, first: NewEntry) -> io::Result<()> {
    if log.frontier().last.is_some() || log.purged().is_some() {
        return Ok(());
    }
    let (done, written) = oneshot::channel();
    let done = Box::new(move |result| drop(done.send(result)));
    // Whoever opens the group holds up all others, and tries again.
    log.be_patient(false);
    log.append(vec![first], done).map_err(io::Error::other)?;
    let written = written.await.map_err(|_| io::Error::other("flusher stopped"))?;
    written.map_err(|err| io::Error::new(err.kind(), err))?;
    log.be_patient(true);
    Ok(())
}

/// Stands for the first election until somebody leads, by asking first: no vote is spent on voters that are
/// not there yet.
pub(super) async fn stand_first(replica: Replica) {
    stand(&replica, iter::once(Duration::ZERO), || true).await;
    let pauses = (1..FIRST_ELECTION_TRIES).map(|tried| FIRST_ELECTION_PAUSE * (1 << (tried - 1)));
    // Where many groups are founded answers take longer than this, and a new try ends an election that is only slow.
    stand(&replica, pauses, || replica.is_turned_down()).await;
    // Busy nodes open their replicas late.
    stand_without_a_leader(replica).await;
}

/// Stands for election until somebody leads: where all voters come back at once nobody has died that others
/// could stand in for, and election timeouts are long.
pub(super) async fn stand_without_a_leader(replica: Replica) {
    let before = replica.voters().iter().take_while(|voter| **voter != replica.me).count();
    let first = LEADERLESS_FIRST + LEADERLESS_STEP * before as u32;
    let pauses = iter::successors(Some(first), |pause| Some((*pause * 2).min(LEADERLESS_MAX)));
    stand(&replica, pauses, || true).await;
}

/// Stands for election, by asking first, after each of the pauses in which nobody was heard to lead, if it `wants` to then.
async fn stand(
    replica: &Replica,
    pauses: impl Iterator<Item = Duration>,
    wants: impl Fn() -> bool,
) {
    let mut leadership = replica.leadership.clone();
    for pause in pauses {
        let led = leadership.wait_for(|now| now.leader.is_some());
        if timeout(pause, led).await.is_ok() {
            return;
        }
        // Who was voted for a moment ago may lead already, and would be deposed by another election.
        if !wants() || replica.may_stand().is_err() || replica.is_electing() {
            continue;
        }
        replica.refusals.clear();
        if let Err(err) = replica.raft.trigger().elect(true).await {
            debug!(group = %replica.group, %err, "an election is off");
            return;
        }
    }
}
