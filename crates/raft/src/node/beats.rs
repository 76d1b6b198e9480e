//! The beats of a node: one message to each other node for all groups that sleep under this one.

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

/// Pause between two beats.
const BEAT_EVERY: Duration = Duration::from_millis(500);

/// How long an answer is waited for before the next beat goes out to the same node.
const ANSWER_PATIENCE: Duration = Duration::from_secs(2);

/// Before every so many beats all groups are looked at, though none has stirred: the idle fall asleep, and those that
/// were left alone wake.
const LOOK_EVERY_BEATS: u32 = 4;

/// Beats in a row that may say that nothing has changed. Then the groups are named all the same.
const REPEATS_MAX: u32 = 19;

/// Among so many groups one that was just founded sleeps early: where many are founded, the heartbeats of the first would
/// hold up the last. Among fewer they cost little, and a first write is near.
const CROWD: usize = 100;

/// How long nothing must have happened in it: a first proposal is in the log by then.
const UNUSED_AFTER: Duration = Duration::from_millis(100);

/// One beat on its way.
struct Sent {
    node: NodeId,
    at: Instant,
    list: u64,
    /// What it names, in its order; nothing if it says that the last list still holds.
    groups: Vec<(Arc<dyn Member>, Term)>,
    /// `None` when nothing was answered in time.
    reply: Option<v1::BeatReply>,
}

/// Which nodes have said whether they understand beats.
type Said = BTreeMap<NodeId, bool>;

/// The lists of groups that were sent last, and what has become of them.
#[derive(Default)]
struct Lists {
    /// Their number.
    list: u64,
    /// How many groups had stirred before they were made.
    stirs: u64,
    said: Said,
    /// The nodes that were told of groups, and whether all of these sleep there, by the last answer.
    asleep: BTreeMap<NodeId, bool>,
    repeats: u32,
}

impl Lists {
    /// Whether new ones would say the same.
    fn holds(&self, stirs: u64, said: &Said) -> bool {
        self.repeats < REPEATS_MAX
            && self.stirs == stirs
            && self.said == *said
            && self.asleep.values().all(|asleep| *asleep)
    }

    /// What each other node is to be told now: new lists, or nothing but that these hold.
    fn next(&mut self, shared: &Shared) -> BTreeMap<NodeId, Due> {
        let (stirs, said) = (shared.pulse.stirs(), shared.peers.taking_beats());
        if !self.holds(stirs, &said) || (self.repeats + 1).is_multiple_of(LOOK_EVERY_BEATS) {
            let resting = look(shared, &said);
            // The look may have stirred some.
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

/// Sends beats for as long as the node runs.
pub(super) async fn beat(shared: Arc<Shared>) {
    let mut due = Instant::now();
    let mut sent: JoinSet<Sent> = JoinSet::new();
    let mut waiting = BTreeSet::new();
    // Another run of this node must not seem to repeat what this one has said.
    let mut lists = Lists { list: shared.run, repeats: REPEATS_MAX, ..Lists::default() };
    loop {
        tokio::select! {
            biased;
            Some(answered) = sent.join_next() => {
                let answered = answered.expect("nothing in it panics");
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

/// The groups that sleep under this node, or are to.
type Resting = Vec<(GroupId, Arc<dyn Member>, Led)>;

/// Has each group fall asleep or wake, if it is time for that.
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
            // It came back as a version that does not know beats, and is to hear of its leader.
            hosted.member.wake();
        } else {
            resting.push((*group, Arc::clone(&hosted.member), led));
        }
    }
    resting
}

/// The list of each other node.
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

/// Takes an answer, and says whether all groups that the node was told of sleep there.
fn take(shared: &Shared, sent: Sent) -> bool {
    let named = !sent.groups.is_empty();
    let Some(reply) = sent.reply.filter(|reply| named || reply.holds) else { return false };
    // Before the answer counts: of these groups it confirms nothing.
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
