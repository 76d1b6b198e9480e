//! Sends coalesced heartbeats. An idle Raft group stops its own heartbeats (it quiesces), and one
//! message to each peer covers all quiesced Raft groups that this node leads.
//!
//! A heartbeat lists those Raft groups and gives the list an id. As long as no Raft group quiesces
//! or wakes, later heartbeats repeat only the id, so their cost doesn't depend on the number of
//! Raft groups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tidelog_proto::v1;
use tidelog_proto::v1::raft_request::Body as RequestBody;
use tidelog_proto::v1::raft_response::Body as ResponseBody;
use tidelog_types::{NodeId, RaftGroupId, Term};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::Shared;
use crate::replica::Replica;
use crate::replica::quiescence::idle::QuiesceAfter;
use crate::replica::quiescence::leader::IdleLeader;

/// The interval between coalesced heartbeats, each of which covers all idle Raft groups that this
/// node leads and one peer follows.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);

/// How long to wait for a response before sending the same peer another heartbeat.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The number of heartbeats between periodic scans of all Raft groups. A scan stops the heartbeats
/// and timers of each Raft group that has become idle. It restarts them in each idle Raft group
/// that has lost contact with its leader or quorum.
const SCAN_EVERY_HEARTBEATS: u32 = 4;

/// How many heartbeats in a row may omit an unchanged list of idle Raft groups and carry only its
/// id. The heartbeat after those carries the whole list again.
const REPEATS_MAX: u32 = 19;

/// The number of Raft groups from which a node counts as having many. On such a node, a new and
/// unused Raft group stops its heartbeats early, after `UNUSED_AFTER`. Otherwise, when many Raft
/// groups are created at once, the heartbeats of the first would slow down the creation of the
/// rest. On other nodes this doesn't pay: heartbeats are cheap, and a first write is likely soon.
const MANY_GROUPS: usize = 100;

/// How long a new Raft group must be idle before it stops its heartbeats, on a node with at least
/// `MANY_GROUPS` Raft groups. If a write was waiting for the Raft group to be created, this gives
/// the write enough time to reach the log first.
const UNUSED_AFTER: Duration = Duration::from_millis(100);

/// A heartbeat that was sent, and its response.
struct Sent {
    node: NodeId,
    at: Instant,
    list: u64,
    /// The quiesced Raft groups that the heartbeat listed, in order. Empty if the heartbeat carried
    /// only the id of an earlier list.
    groups: Vec<(Arc<Replica>, Term)>,
    /// `None` if the peer did not respond in time.
    reply: Option<v1::BeatReply>,
}

/// For each live peer, whether it supports coalesced heartbeats, which cover all idle Raft groups
/// in one message. Older versions don't.
type Support = BTreeMap<NodeId, bool>;

/// What this node remembers about the lists of idle (quiesced) Raft groups that it last sent to its
/// peers in heartbeats.
#[derive(Default)]
struct Lists {
    /// The id of the lists of idle Raft groups that were last sent. While those lists are
    /// unchanged, heartbeats carry only this id.
    list: u64,
    /// How many times local replicas had quiesced or woken when the lists were built. If the count
    /// has changed since, the lists are out of date.
    changes: u64,
    support: Support,
    /// For each peer that got a list, whether its last response said that all listed Raft groups
    /// are quiesced.
    quiesced: BTreeMap<NodeId, bool>,
    repeats: u32,
}

impl Lists {
    /// Whether the lists of quiesced Raft groups that were last sent are still valid, so that the
    /// next heartbeats need to carry only their id.
    fn holds(&self, changes: u64, support: &Support) -> bool {
        self.repeats < REPEATS_MAX
            && self.changes == changes
            && self.support == *support
            && self.quiesced.values().all(|quiesced| *quiesced)
    }

    /// Returns the quiesced Raft groups to list in the next heartbeat to each peer. An empty list
    /// means that nothing has changed, so the heartbeat carries only the id of the previous list.
    fn next(&mut self, shared: &Shared) -> BTreeMap<NodeId, Due> {
        let (changes, support) =
            (shared.heartbeats.change_count(), shared.peers.coalescing_support());
        if !self.holds(changes, &support)
            || (self.repeats + 1).is_multiple_of(SCAN_EVERY_HEARTBEATS)
        {
            let idle_groups = scan(shared, &support);
            // The scan may have quiesced or woken some Raft groups.
            if !self.holds(shared.heartbeats.change_count(), &support) {
                let beats = build_lists(idle_groups, &support);
                *self =
                    Self { list: self.list.wrapping_add(1), changes, support, ..Self::default() };
                return beats;
            }
        }
        self.repeats += 1;
        self.quiesced.keys().map(|node| (*node, Due::new())).collect()
    }
}

/// Sends coalesced heartbeats until the node stops.
pub(super) async fn send_heartbeats(shared: Arc<Shared>) {
    let mut due = Instant::now();
    let mut sent: JoinSet<Sent> = JoinSet::new();
    let mut waiting = BTreeSet::new();
    // Each list of idle Raft groups that we send has an id. Start the ids at a random value, so
    // that a peer cannot mistake a new list for one that this node sent before a restart.
    let mut lists = Lists { list: shared.run, repeats: REPEATS_MAX, ..Lists::default() };
    loop {
        tokio::select! {
            biased;
            Some(done) = sent.join_next() => {
                let done = done.expect("sending a heartbeat does not panic");
                waiting.remove(&done.node);
                let (node, list) = (done.node, done.list);
                let quiesced = handle_response(&shared, done);
                if list == lists.list {
                    lists.quiesced.insert(node, quiesced);
                }
            }
            () = sleep_until(due) => {
                due = shared.ticker.after(Instant::now(), HEARTBEAT_INTERVAL);
                for (node, groups) in lists.next(&shared) {
                    lists.quiesced.insert(node, false);
                    if waiting.insert(node) {
                        sent.spawn(send(Arc::clone(&shared), node, lists.list, groups));
                    }
                }
            }
        }
    }
}

type Due = Vec<(Arc<Replica>, v1::SleepingGroup)>;

/// The idle Raft groups that this node leads. Each has either stopped its own heartbeats or is
/// waiting for its followers to agree to that.
type Idle = Vec<(RaftGroupId, Arc<Replica>, IdleLeader)>;

/// Quiesces the Raft groups that have been idle long enough, and wakes those that have lost contact
/// with their leader or quorum. Returns the Raft groups to list in the next heartbeats.
fn scan(shared: &Shared, support: &Support) -> Idle {
    let able: BTreeSet<_> =
        support.iter().filter(|(_, says)| **says).map(|(node, _)| *node).collect();
    let mut idle_groups = Idle::new();
    let groups = shared.groups();
    let after = shared.config.sleep_after.map(|used| {
        let unused = if groups.len() >= MANY_GROUPS { used.min(UNUSED_AFTER) } else { used };
        QuiesceAfter { used, unused }
    });
    for (group, hosted) in groups.iter() {
        let Some(state) = hosted.replica.poll_quiescence(after, &able) else { continue };
        if state.others.iter().any(|node| support.get(node) == Some(&false)) {
            // A follower restarted with a version that lacks coalesced heartbeats. It needs regular
            // ones.
            hosted.replica.wake();
        } else {
            idle_groups.push((*group, Arc::clone(&hosted.replica), state));
        }
    }
    idle_groups
}

/// For each peer, lists the idle Raft groups that this node leads and that have a replica on that
/// peer.
fn build_lists(idle_groups: Idle, support: &Support) -> BTreeMap<NodeId, Due> {
    let mut beats: BTreeMap<NodeId, Due> = BTreeMap::new();
    for (group, replica, state) in idle_groups {
        let group = bytes::Bytes::from(group.to_bytes().to_vec());
        for node in state.others.iter().filter(|node| support.get(node) == Some(&true)) {
            let (group, term, last) = (group.clone(), state.term.0, state.last.0);
            let listed = (Arc::clone(&replica), v1::SleepingGroup { group, term, last });
            beats.entry(*node).or_default().push(listed);
        }
    }
    beats
}

async fn send(shared: Arc<Shared>, node: NodeId, list: u64, due: Due) -> Sent {
    let at = Instant::now();
    let (groups, listed): (Vec<_>, Vec<_>) =
        due.into_iter().map(|(replica, group)| ((replica, Term(group.term)), group)).unzip();
    let (peer, beat) = (shared.peers.get(node), v1::Beat { groups: listed, list });
    let reply = match peer.call(Vec::new(), RequestBody::Beat(beat), RESPONSE_TIMEOUT).await {
        Some(ResponseBody::Beat(reply)) => Some(reply),
        _ => None,
    };
    Sent { node, at, list, groups, reply }
}

/// Processes a heartbeat response. Returns whether all listed Raft groups are quiesced on the peer.
fn handle_response(shared: &Shared, sent: Sent) -> bool {
    let named = !sent.groups.is_empty();
    let Some(reply) = sent.reply.filter(|reply| named || reply.holds) else { return false };
    // If the peer's replica of a Raft group is no longer idle, wake our leader of that Raft group.
    // Do so before recording the response, because an idle leader takes any recorded response as
    // proof that the peer still follows it.
    for index in &reply.awake {
        if let Some((replica, _)) = sent.groups.get(*index as usize) {
            replica.wake();
        }
    }
    shared.heartbeats.record_response(sent.node, sent.at);
    let awake: BTreeSet<u32> = reply.awake.into_iter().collect();
    let agreed = (0..).zip(sent.groups).filter(|(index, _)| !awake.contains(index));
    agreed.for_each(|(_, (replica, term))| {
        replica.quiescence.record_agreement(term, sent.node, sent.at)
    });
    awake.is_empty()
}
