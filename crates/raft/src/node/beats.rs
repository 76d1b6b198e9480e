//! Sends coalesced heartbeats: one message to each peer covers all quiesced Raft groups that this
//! node leads.
//!
//! A heartbeat lists those Raft groups under a list id. As long as no Raft group quiesces or wakes,
//! later heartbeats repeat only the id, so their cost doesn't depend on the number of Raft groups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tidelog_proto::v1;
use tidelog_proto::v1::raft_request::Body as Ask;
use tidelog_proto::v1::raft_response::Body as Answer;
use tidelog_types::{GroupId, NodeId, Term};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

use super::Shared;
use crate::quiescence::Led;
use crate::replica::{Member, SleepAfter};

/// The interval between coalesced heartbeats.
const BEAT_EVERY: Duration = Duration::from_millis(500);

/// How long to wait for a response before sending the same peer another heartbeat.
const ANSWER_PATIENCE: Duration = Duration::from_secs(2);

/// Scan all Raft groups every this many heartbeats, even if none has changed. The scan quiesces
/// idle ones and wakes those that have lost contact with their leader or quorum.
const LOOK_EVERY_BEATS: u32 = 4;

/// The maximum number of consecutive heartbeats that repeat only the list id. The next one sends
/// the full list.
const REPEATS_MAX: u32 = 19;

/// On a node with this many Raft groups, a newly bootstrapped one quiesces early. Otherwise, when
/// many are created, the heartbeats of the first would delay the last. With fewer Raft groups,
/// heartbeats are cheap and a first write is likely to follow soon.
const CROWD: usize = 100;

/// How long such a new Raft group must be idle. A write that was already waiting reaches the log
/// within this time.
const UNUSED_AFTER: Duration = Duration::from_millis(100);

/// A heartbeat that was sent, and its response.
struct Sent {
    node: NodeId,
    at: Instant,
    list: u64,
    /// The listed Raft groups, in order. Empty if the heartbeat only repeated the list id.
    groups: Vec<(Arc<dyn Member>, Term)>,
    /// `None` if the peer did not respond in time.
    reply: Option<v1::BeatReply>,
}

/// Whether each live peer supports coalesced heartbeats.
type Said = BTreeMap<NodeId, bool>;

/// The state of the lists that were last sent to the peers.
#[derive(Default)]
struct Lists {
    /// The list id.
    list: u64,
    /// The tracker's change count before the lists were built.
    stirs: u64,
    said: Said,
    /// For each peer that got a list, whether its last response said that all listed Raft groups
    /// are quiesced.
    asleep: BTreeMap<NodeId, bool>,
    repeats: u32,
}

impl Lists {
    /// Whether rebuilding the lists would produce the same ones.
    fn holds(&self, stirs: u64, said: &Said) -> bool {
        self.repeats < REPEATS_MAX
            && self.stirs == stirs
            && self.said == *said
            && self.asleep.values().all(|asleep| *asleep)
    }

    /// Returns what to send to each peer: a new list, or an empty one to repeat the previous list.
    fn next(&mut self, shared: &Shared) -> BTreeMap<NodeId, Due> {
        let (stirs, said) = (shared.pulse.stirs(), shared.peers.taking_beats());
        if !self.holds(stirs, &said) || (self.repeats + 1).is_multiple_of(LOOK_EVERY_BEATS) {
            let resting = look(shared, &said);
            // The scan may have quiesced or woken some Raft groups.
            if !self.holds(shared.pulse.stirs(), &said) {
                let beats = due(resting, &said);
                *self = Self { list: self.list.wrapping_add(1), stirs, said, ..Self::default() };
                return beats;
            }
        }
        self.repeats += 1;
        self.asleep.keys().map(|node| (*node, Due::new())).collect()
    }
}

/// Sends coalesced heartbeats until the node stops.
pub(super) async fn beat(shared: Arc<Shared>) {
    let mut due = Instant::now();
    let mut sent: JoinSet<Sent> = JoinSet::new();
    let mut waiting = BTreeSet::new();
    // Start from the random run id, so that peers don't mistake a list for one from before a
    // restart.
    let mut lists = Lists { list: shared.run, repeats: REPEATS_MAX, ..Lists::default() };
    loop {
        tokio::select! {
            biased;
            Some(answered) = sent.join_next() => {
                let answered = answered.expect("sending a heartbeat does not panic");
                waiting.remove(&answered.node);
                let (node, list) = (answered.node, answered.list);
                let asleep = take(&shared, answered);
                if list == lists.list {
                    lists.asleep.insert(node, asleep);
                }
            }
            () = sleep_until(due) => {
                due = shared.cadence.after(Instant::now(), BEAT_EVERY);
                for (node, groups) in lists.next(&shared) {
                    lists.asleep.insert(node, false);
                    if waiting.insert(node) {
                        sent.spawn(send(Arc::clone(&shared), node, lists.list, groups));
                    }
                }
            }
        }
    }
}

type Due = Vec<(Arc<dyn Member>, v1::SleepingGroup)>;

/// The Raft groups that this node leads and that are quiesced or about to be.
type Resting = Vec<(GroupId, Arc<dyn Member>, Led)>;

/// Quiesces or wakes each Raft group that is due for it, and returns those to list in heartbeats.
fn look(shared: &Shared, said: &Said) -> Resting {
    let able: BTreeSet<_> = said.iter().filter(|(_, says)| **says).map(|(node, _)| *node).collect();
    let mut resting = Resting::new();
    let groups = shared.groups();
    let after = shared.config.sleep_after.map(|used| {
        let unused = if groups.len() >= CROWD { used.min(UNUSED_AFTER) } else { used };
        SleepAfter { used, unused }
    });
    for (group, hosted) in groups.iter() {
        let Some(led) = hosted.member.rest(after, &able) else { continue };
        if led.others.iter().any(|node| said.get(node) == Some(&false)) {
            // A follower restarted with a version that lacks coalesced heartbeats. It needs regular
            // ones.
            hosted.member.wake();
        } else {
            resting.push((*group, Arc::clone(&hosted.member), led));
        }
    }
    resting
}

/// Builds the list for each peer.
fn due(resting: Resting, said: &Said) -> BTreeMap<NodeId, Due> {
    let mut beats: BTreeMap<NodeId, Due> = BTreeMap::new();
    for (group, member, led) in resting {
        let group = bytes::Bytes::from(group.to_bytes().to_vec());
        for node in led.others.iter().filter(|node| said.get(node) == Some(&true)) {
            let (group, term, last) = (group.clone(), led.term.0, led.last.0);
            let told = (Arc::clone(&member), v1::SleepingGroup { group, term, last });
            beats.entry(*node).or_default().push(told);
        }
    }
    beats
}

async fn send(shared: Arc<Shared>, node: NodeId, list: u64, due: Due) -> Sent {
    let at = Instant::now();
    let (mut groups, mut told) = (Vec::new(), Vec::new());
    for (member, group) in due {
        groups.push((member, Term(group.term)));
        told.push(group);
    }
    let answer = async {
        let control = shared.peers.get(node).connection()?.control;
        let beat = control.call(Vec::new(), Ask::Beat(v1::Beat { groups: told, list }));
        let answer = timeout(ANSWER_PATIENCE, beat).await.ok()?.ok()?;
        let Some(Answer::Beat(reply)) = answer.body else { return None };
        Some(reply)
    };
    Sent { node, at, list, groups, reply: answer.await }
}

/// Processes a heartbeat response. Returns whether all listed Raft groups are quiesced on the peer.
fn take(shared: &Shared, sent: Sent) -> bool {
    let named = !sent.groups.is_empty();
    let Some(reply) = sent.reply.filter(|reply| named || reply.holds) else { return false };
    // Wake these before recording the response, which must not confirm their leadership.
    for place in &reply.awake {
        if let Some((member, _)) = sent.groups.get(*place as usize) {
            member.wake();
        }
    }
    shared.pulse.answered(sent.node, sent.at);
    let awake: BTreeSet<u32> = reply.awake.into_iter().collect();
    let agreed = (0..).zip(sent.groups).filter(|(place, _)| !awake.contains(place));
    agreed.for_each(|(_, (member, term))| member.agreed(term, sent.node, sent.at));
    awake.is_empty()
}
