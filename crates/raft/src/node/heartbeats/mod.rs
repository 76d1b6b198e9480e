//! Sends coalesced heartbeats: one message to each peer covers all Raft groups that this node leads.
//! See [`liveness`](crate::replica::liveness).
//!
//! A heartbeat lists those Raft groups and gives the list an id. While the list is unchanged, later
//! heartbeats repeat only the id, so their cost doesn't depend on the number of Raft groups.

mod scan;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tidelog_proto::v1;
use tidelog_proto::v1::raft_request::Body as RequestBody;
use tidelog_proto::v1::raft_response::Body as ResponseBody;
use tidelog_types::{NodeId, RaftGroupId, Term, Tree};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use self::scan::{Listed, Scan};
use super::Shared;
use crate::link::contact::Verdict;
use crate::link::heartbeat_tracker::{Lagging, ListTime};
use crate::link::peer::Coalescing;
use crate::replica::liveness::LATE_AFTER;

/// The longest interval between coalesced heartbeats.
const INTERVAL_MAX: Duration = Duration::from_millis(500);

/// How long to wait for a response before sending the same peer another heartbeat.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The number of heartbeats between two scans while nothing is known to have changed. Only a scan
/// finds a stuck leader, or a follower whose leader has stopped listing it.
const SCAN_EVERY_HEARTBEATS: u64 = 4;

/// How long heartbeats may omit an unchanged list. A new one has the idle Raft groups' last indexes.
const REPEAT_FOR: Duration = Duration::from_secs(10);

/// Which coalesced heartbeats each live peer supports.
type Support = BTreeMap<NodeId, Coalescing>;

/// A list that a peer has responded to, and that heartbeats may refer to by its id.
struct List {
    id: u64,
    groups: Vec<(RaftGroupId, Term)>,
    lagging: Lagging,
    built: Instant,
    confirmed: ListTime,
}

/// The result of one heartbeat.
enum Outcome {
    Holds(List),
    /// The peer no longer accepts the list's id.
    Outdated,
    /// The peer did not respond, or has replicas that are behind.
    Unsettled,
}

struct Sender {
    shared: Arc<Shared>,
    /// Starts at random, so that a peer cannot mistake a list for one from before a restart.
    round: u64,
    /// The count of local changes and the live peers at the last round.
    seen: (u64, Support),
    scan_until: Option<Instant>,
    lists: BTreeMap<NodeId, List>,
    /// The peers with a heartbeat in flight, and the round that sent it.
    waiting: BTreeMap<NodeId, u64>,
    sent: JoinSet<(NodeId, Outcome)>,
}

/// Sends coalesced heartbeats until the node stops.
pub(super) async fn send_heartbeats(shared: Arc<Shared>) {
    let interval = shared.config.heartbeat.min(INTERVAL_MAX);
    let (seen, lists, waiting, sent) = Default::default();
    let mut sender =
        Sender { round: shared.run, shared, seen, scan_until: None, lists, waiting, sent };
    let mut due = Instant::now();
    loop {
        tokio::select! {
            biased;
            Some(done) = sender.sent.join_next() => {
                let (node, outcome) = match done {
                    Ok(done) => done,
                    // A runtime that shuts down cancels its tasks in any order.
                    Err(err) if err.is_cancelled() => return,
                    Err(err) => std::panic::resume_unwind(err.into_panic()),
                };
                // If another round began before the response came, the list may be out of date.
                let is_current = sender.waiting.remove(&node) == Some(sender.round);
                match outcome {
                    Outcome::Holds(list) if is_current => _ = sender.lists.insert(node, list),
                    Outcome::Outdated => due = due.min(Instant::now() + interval / 5),
                    Outcome::Holds(_) | Outcome::Unsettled => {}
                }
            }
            () = sleep_until(due) => {
                due = sender.shared.ticker.after(Instant::now(), interval);
                sender.send_round();
            }
        }
    }
}

impl Sender {
    fn send_round(&mut self) {
        self.round = self.round.wrapping_add(1);
        self.shared.heartbeats.record_round();
        let now = (self.shared.heartbeats.change_count(), self.shared.peers.coalescing_support());
        let has_changed = now != self.seen;
        // A peer that has gone, or a list that is replaced, can end a leader's confirmations. They
        // become late only after some rounds.
        if has_changed || self.lists.len() < now.1.len() {
            self.scan_until = Some(Instant::now() + LATE_AFTER + INTERVAL_MAX);
        }
        self.seen = now;
        self.lists.retain(|_, list| {
            !has_changed
                && list.built.elapsed() < REPEAT_FOR
                && list.confirmed.get().elapsed() < LATE_AFTER
        });
        let support = &self.seen.1;
        let must_scan = self.scan_until > Some(Instant::now())
            || self.lists.len() < support.len()
            || self.round.is_multiple_of(SCAN_EVERY_HEARTBEATS);
        let mut scan = must_scan.then(|| Scan::run(&self.shared, support));
        for (&node, &coalescing) in support {
            if self.waiting.contains_key(&node) {
                continue;
            }
            let (list, listed) = match (self.lists.remove(&node), &mut scan) {
                (known, Some(scan)) => next_list(known, scan, node, self.round),
                (known, None) => (known.expect("a missing list causes a scan"), None),
            };
            if list.groups.is_empty() && coalescing != Coalescing::All {
                list.confirmed.set(Instant::now());
                self.lists.insert(node, list);
                continue;
            }
            self.waiting.insert(node, self.round);
            let shared = Arc::clone(&self.shared);
            self.sent.spawn(async move {
                match listed {
                    Some(listed) => (node, send_list(&shared, node, list, listed).await),
                    None => (node, repeat(&shared, node, list).await),
                }
            });
        }
    }
}

/// Returns the list for `node`, with its contents unless it is the `known` one.
fn next_list(
    known: Option<List>,
    scan: &mut Scan,
    node: NodeId,
    id: u64,
) -> (List, Option<Vec<Listed>>) {
    let listed = scan.lists.remove(&node).unwrap_or_default();
    let groups = Vec::from_iter(listed.iter().map(|listed| (listed.replica.group, listed.term)));
    if let Some(known) =
        known.filter(|known| known.groups == groups && known.lagging == scan.lagging)
    {
        return (known, None);
    }
    let built = Instant::now();
    (
        List { id, groups, lagging: scan.lagging.clone(), built, confirmed: ListTime::new(built) },
        Some(listed),
    )
}

async fn repeat(shared: &Shared, node: NodeId, list: List) -> Outcome {
    let sent = Instant::now();
    match call(shared, node, v1::Beat { list: list.id, ..Default::default() }).await {
        Some(reply) if reply.holds => {
            list.confirmed.set(sent);
            Outcome::Holds(list)
        }
        Some(_) => Outcome::Outdated,
        None => Outcome::Unsettled,
    }
}

async fn send_list(shared: &Shared, node: NodeId, list: List, listed: Vec<Listed>) -> Outcome {
    let encode = |group: RaftGroupId| group.to_bytes().to_vec().into();
    let group = |listed: &Listed| v1::SleepingGroup {
        group: encode(listed.replica.group),
        term: listed.term.0,
        last: listed.last.map_or(0, |last| last.0),
    };
    let voter = |(group, voter): &(RaftGroupId, NodeId)| v1::LaggingVoter {
        group: encode(*group),
        node: voter.to_u64(),
    };
    let beat = v1::Beat {
        groups: listed.iter().map(group).collect(),
        list: list.id,
        has_list: true,
        lagging: list.lagging.iter().map(voter).collect(),
        confirms_read: false,
    };
    let Some(reply) = call(shared, node, beat).await else { return Outcome::Unsettled };
    let behind = BTreeSet::from_items(reply.awake);
    let absent = BTreeSet::from_items(reply.absent);
    for (index, Listed { replica, term, .. }) in (0..).zip(listed) {
        let verdict = if absent.contains(&index) {
            Verdict::Absent
        } else if behind.contains(&index) {
            Verdict::Behind
        } else {
            Verdict::Confirmed
        };
        replica.record_verdict(term, node, verdict, &list.confirmed);
    }
    if behind.is_empty() { Outcome::Holds(list) } else { Outcome::Unsettled }
}

async fn call(shared: &Shared, node: NodeId, beat: v1::Beat) -> Option<v1::BeatReply> {
    match shared.peers.get(node).call(Vec::new(), RequestBody::Beat(beat), RESPONSE_TIMEOUT).await?
    {
        ResponseBody::Beat(reply) => Some(reply),
        _ => None,
    }
}
