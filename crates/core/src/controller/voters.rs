//! Manages the membership of the metadata Raft group. One, three or five brokers are voters,
//! depending on the cluster's size, and all others are learners. Only the controller acts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tidelog_metadata::{BalancerMode, Machine};
use tidelog_raft::{MemberError, MemberStep, Role, Target};
use tidelog_types::{CollectTree, NodeId};
use tokio::time::{sleep, timeout};
use tracing::{debug, info, warn};

use super::balancer::Policy;
use crate::Core;
use crate::cluster::Cluster;
use crate::replicas::reassignment::format_ids;

/// How often the membership is checked. Polling is needed because liveness changes do not change
/// the metadata.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The delay between the steps of a membership change, such as adding a learner and promoting it.
const STEP_PAUSE: Duration = Duration::from_millis(50);

/// The timeout of one step of a membership change, which would block forever without a quorum.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);

/// The allowed numbers of voters. An even number tolerates no more failures than the odd number
/// below it.
const SIZES: [usize; 3] = [5, 3, 1];

/// A broker that could be a voter of the metadata Raft group.
#[derive(Clone, Debug)]
struct Candidate {
    node: NodeId,
    rack: Option<String>,
    /// Whether the broker has registered its addresses.
    is_registered: bool,
    is_live: bool,
    /// Whether the broker is being drained, or is lost.
    is_draining: bool,
}

/// Maintains the metadata Raft group's membership until the broker stops.
pub(crate) async fn follow(core: Arc<Core>, cluster: Arc<Cluster>) {
    let mut changes = cluster.machine_changes();
    let mut is_changing = false;
    loop {
        changes.borrow_and_update();
        is_changing = step(&core, &cluster, is_changing).await;
        if is_changing {
            sleep(STEP_PAUSE).await;
            continue;
        }
        tokio::select! {
            biased;
            // An error means that the metadata replica has stopped.
            changed = changes.changed() => if changed.is_err() { return },
            () = cluster.node.ticker().tick(POLL_INTERVAL) => {}
        }
    }
}

/// Takes one step towards the desired voters and learners of the metadata Raft group, if this
/// broker is the controller. Returns whether more steps may follow.
async fn step(core: &Core, cluster: &Cluster, is_changing: bool) -> bool {
    let now = *cluster.metadata.leadership().borrow();
    let machine = cluster.machine();
    if now.role != Role::Leader || !now.ready || machine.cluster().is_none() {
        return false;
    }
    // This leader's metadata is current, because it has applied an entry from its own term.
    let status = cluster.metadata.raft_status();
    let voters: BTreeSet<NodeId> = status.voters.iter().copied().collect_tree();
    let learners: BTreeSet<NodeId> = status.learners.iter().copied().collect_tree();
    let target = target_with_replacements(candidates(core, cluster, &machine), &voters);
    if target == (Target { voters, learners }) {
        if is_changing {
            let (voters, learners) = (format_ids(&target.voters), format_ids(&target.learners));
            info!(%voters, %learners, "metadata membership change finished");
        }
        return false;
    }
    match timeout(STEP_TIMEOUT, cluster.metadata.step_towards(now.term, &target)).await {
        Ok(Ok(MemberStep::Changed)) => {
            let (voters, learners) = (format_ids(&target.voters), format_ids(&target.learners));
            debug!(%voters, %learners, "metadata membership change made progress");
        }
        Ok(Ok(step)) => debug!(
            ?step,
            "membership change of the metadata Raft group cannot take its next step yet"
        ),
        Ok(Err(MemberError::NotLeader)) => return false,
        Ok(Err(err)) => warn!(%err, "metadata membership change failed, retrying"),
        Err(_) => warn!("metadata membership change timed out waiting for a quorum, retrying"),
    }
    true
}

fn candidates(core: &Core, cluster: &Cluster, machine: &Machine) -> Vec<Candidate> {
    let policy = Policy::new(machine, &core.config);
    let lost = cluster.down_brokers.borrow().as_ref().map(|down| policy.lost(machine, down));
    let lost = lost.filter(|_| policy.mode == BalancerMode::On).unwrap_or_default();
    let live = cluster.node.live();
    let candidate = |broker: &tidelog_metadata::Broker| Candidate {
        node: broker.node(),
        rack: broker.rack.clone(),
        is_registered: !broker.addresses.is_empty(),
        is_live: live.contains(&broker.node()),
        is_draining: broker.is_draining || lost.contains(&broker.id),
    };
    machine.brokers().map(candidate).collect()
}

/// Like [`target`], but a broker that was replaced takes over the vote of its earlier incarnation
/// once it is live. Until then the earlier one counts as a voter that is down, and the new one is a
/// learner. Otherwise three voters would shrink to one, or every change would wait for that broker.
fn target_with_replacements(mut brokers: Vec<Candidate>, voters: &BTreeSet<NodeId>) -> Target {
    let (mut seats, mut successors) = (voters.clone(), BTreeMap::new());
    for broker in brokers.iter_mut().filter(|broker| !voters.contains(&broker.node)) {
        let Some(old) = voters.iter().find(|old| old.broker == broker.node.broker) else {
            continue;
        };
        if broker.is_live {
            seats.insert(broker.node);
        } else {
            successors.insert(*old, std::mem::replace(&mut broker.node, *old));
        }
    }
    let mut target = target(&brokers, &seats);
    target.learners.retain(|node| !successors.contains_key(node));
    target.learners.extend(successors.into_values());
    target
}

/// Computes the target membership from the current `voters`.
///
/// A voter stays a voter, even if it is down, unless it has left the cluster or there are too many
/// voters. Only live brokers are promoted, and only so many that the number of voters is odd. A
/// draining broker remains a voter only if fewer than three other brokers can vote, or in place of
/// a voter that is down. Otherwise a voter gives up its vote only to spread the voters over more racks.
fn target(brokers: &[Candidate], voters: &BTreeSet<NodeId>) -> Target {
    let votes = |one: &&Candidate| voters.contains(&one.node);
    let (mut kept, others): (Vec<&Candidate>, Vec<&Candidate>) = brokers.iter().partition(votes);
    let could = |one: &&Candidate| one.is_registered && one.is_live && !one.is_draining;
    let mut fresh: Vec<&Candidate> = others.into_iter().filter(could).collect();
    // If there are too many voters, demote dead brokers first, then those with the highest ids.
    kept.sort_by_key(|one| (!one.is_live, one.node));
    let all = kept.len() + fresh.len();
    let (draining, mut chosen): (Vec<&Candidate>, Vec<&Candidate>) =
        kept.into_iter().partition(|one| one.is_draining);
    let size_of = |most: usize| SIZES.into_iter().find(|size| *size <= most).unwrap_or(0);
    let size = size_of(chosen.len() + fresh.len()).max(size_of(all.min(3)));
    chosen.truncate(size);
    while chosen.len() < size && !fresh.is_empty() {
        chosen.push(fresh.remove(next_by_rack(&chosen, &fresh)));
    }
    let mut draining = draining.into_iter();
    while chosen.len() < size
        && let Some(one) = draining.next()
    {
        chosen.push(one);
    }
    for gone in chosen.iter_mut().filter(|one| !one.is_live) {
        if let Some(one) = draining.next().filter(|one| one.is_live) {
            *gone = one;
        }
    }
    let is_steady = |one: &&Candidate| one.is_live && voters.contains(&one.node);
    if chosen.len() == voters.len() && chosen.iter().all(is_steady) {
        swap_by_rack(&mut chosen, &fresh);
    }
    let voters: BTreeSet<NodeId> = chosen.iter().map(|one| one.node).collect_tree();
    let follows = |one: &&Candidate| one.is_registered && !voters.contains(&one.node);
    let learners = brokers.iter().filter(follows).map(|one| one.node).collect_tree();
    Target { voters, learners }
}

/// Replaces one voter in the rack with the most voters, if that spreads them more evenly.
fn swap_by_rack<'a>(chosen: &mut [&'a Candidate], fresh: &[&'a Candidate]) {
    let voters_beside = |one: &Candidate| {
        chosen.iter().filter(|other| one.rack.is_some() && other.rack == one.rack).count()
    };
    let crowded = (0..chosen.len()).max_by_key(|at| (voters_beside(chosen[*at]), chosen[*at].node));
    let Some(at) = crowded.filter(|_| !fresh.is_empty()) else { return };
    let new = fresh[next_by_rack(chosen, fresh)];
    if voters_beside(new) + 1 < voters_beside(chosen[at]) {
        chosen[at] = new;
    }
}

/// Picks the next broker to promote to voter, and returns its index in `fresh`. It picks from the
/// rack that has the fewest voters in `chosen`. A broker without a rack counts as its own rack.
fn next_by_rack(chosen: &[&Candidate], fresh: &[&Candidate]) -> usize {
    let mut used: BTreeMap<&str, usize> = BTreeMap::new();
    for rack in chosen.iter().filter_map(|one| one.rack.as_deref()) {
        *used.entry(rack).or_default() += 1;
    }
    let voters_there =
        |one: &Candidate| one.rack.as_deref().and_then(|rack| used.get(rack)).copied().unwrap_or(0);
    let at = (0..fresh.len()).min_by_key(|at| (voters_there(fresh[*at]), fresh[*at].node));
    at.expect("there is at least one candidate")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn broker(id: u32) -> Candidate {
        let node = NodeId::new(id, 1);
        Candidate { node, rack: None, is_registered: true, is_live: true, is_draining: false }
    }

    fn dead(id: u32) -> Candidate {
        Candidate { is_live: false, ..broker(id) }
    }

    fn drained(id: u32) -> Candidate {
        Candidate { is_draining: true, ..broker(id) }
    }

    fn within(id: u32, rack: &str) -> Candidate {
        Candidate { rack: Some(rack.to_owned()), ..broker(id) }
    }

    /// Returns the ids of the target voters and learners, given the current voters.
    fn of(brokers: &[Candidate], voters: &[u32]) -> (Vec<u32>, Vec<u32>) {
        let voters = voters.iter().map(|id| NodeId::new(*id, 1)).collect();
        let target = target(brokers, &voters);
        let ids = |nodes: BTreeSet<NodeId>| nodes.into_iter().map(|node| node.broker.0).collect();
        (ids(target.voters), ids(target.learners))
    }

    #[test]
    fn one_three_or_five_vote_and_the_others_follow() {
        let all: Vec<_> = (1..=7).map(broker).collect();
        assert_eq!(of(&all[..1], &[1]), (vec![1], vec![]));
        assert_eq!(of(&all[..2], &[1]), (vec![1], vec![2]));
        assert_eq!(of(&all[..3], &[1]), (vec![1, 2, 3], vec![]));
        assert_eq!(of(&all[..4], &[1, 2, 3]), (vec![1, 2, 3], vec![4]));
        assert_eq!(of(&all[..5], &[1, 2, 3]), (vec![1, 2, 3, 4, 5], vec![]));
        assert_eq!(of(&all, &[3, 4, 5, 6, 7]), (vec![3, 4, 5, 6, 7], vec![1, 2]));
        // Brokers have left the cluster.
        assert_eq!(of(&all[..4], &[1, 2, 3, 4, 5]), (vec![1, 2, 3], vec![4]));
        assert_eq!(of(&all[..2], &[1, 2, 3]), (vec![1], vec![2]));
        let rest = [broker(1), broker(4), broker(5)];
        assert_eq!(of(&rest, &[1, 2, 3]), (vec![1, 4, 5], vec![]));
    }

    #[test]
    fn dead_brokers_stay_voters_but_are_not_promoted() {
        let three = [broker(1), dead(2), dead(3)];
        assert_eq!(of(&three, &[1, 2, 3]), (vec![1, 2, 3], vec![]));
        let five = [broker(1), broker(2), broker(3), broker(4), dead(5)];
        assert_eq!(of(&five, &[1, 2, 3]), (vec![1, 2, 3], vec![4, 5]));
        assert_eq!(of(&five, &[1, 2, 3, 4, 5]), (vec![1, 2, 3, 4, 5], vec![]));
        let four = [broker(1), dead(2), broker(3), broker(4)];
        assert_eq!(of(&four, &[1, 2, 3, 4]), (vec![1, 3, 4], vec![2]));
        // Broker 3 has an id but has not registered.
        let silent = Candidate { is_registered: false, ..broker(3) };
        assert_eq!(of(&[broker(1), broker(2), silent], &[1]), (vec![1], vec![2]));
    }

    #[test]
    fn draining_brokers_vote_only_if_needed() {
        let five = [drained(1), drained(2), broker(3), broker(4), broker(5)];
        assert_eq!(of(&five, &[1, 2, 3, 4, 5]), (vec![3, 4, 5], vec![1, 2]));
        assert_eq!(of(&[drained(1), broker(2), broker(3)], &[1, 2, 3]), (vec![1, 2, 3], vec![]));
        let four = [broker(1), Candidate { is_draining: true, ..dead(2) }, broker(3), broker(4)];
        assert_eq!(of(&four, &[1, 2, 3]), (vec![1, 3, 4], vec![2]));
        assert_eq!(of(&[drained(1), broker(2)], &[1]), (vec![2], vec![1]));
        assert_eq!(of(&[drained(1)], &[1]), (vec![1], vec![]));
        // Live draining brokers replace dead voters.
        let gone = [drained(1), drained(2), broker(3), dead(4), dead(5)];
        assert_eq!(of(&gone, &[1, 2, 3, 4, 5]), (vec![1, 2, 3], vec![4, 5]));
        let one_gone = [drained(1), drained(2), broker(3), broker(4), dead(5)];
        assert_eq!(of(&one_gone, &[1, 2, 3, 4, 5]), (vec![1, 3, 4], vec![2, 5]));
    }

    #[test]
    fn a_replaced_broker_takes_over_its_vote_once_it_is_live() {
        let voters: BTreeSet<_> = [1, 2, 3].map(|id| NodeId::new(id, 1)).into();
        let new = NodeId::new(2, 2);
        let with = |second: Candidate| {
            let brokers = vec![broker(1), Candidate { node: new, ..second }, broker(3), broker(4)];
            target_with_replacements(brokers, &voters)
        };
        let learners = [new, NodeId::new(4, 1)].into();
        assert_eq!(with(dead(2)), Target { voters: voters.clone(), learners });
        assert_eq!(with(broker(2)).voters, [NodeId::new(1, 1), new, NodeId::new(3, 1)].into());
        let without_it = [1, 3, 4].map(|id| NodeId::new(id, 1)).into();
        let drained = with(Candidate { is_draining: true, ..dead(2) });
        assert_eq!(drained, Target { voters: without_it, learners: [new].into() });
    }

    #[test]
    fn votes_are_spread_over_racks() {
        let brokers = [within(1, "a"), within(2, "a"), within(3, "a"), within(4, "b")];
        assert_eq!(of(&brokers, &[1]).0, [1, 2, 4]);
    }

    #[test]
    fn live_voters_are_swapped_one_at_a_time_until_no_rack_has_too_many() {
        let racks = (1..).zip(["a", "a", "a", "a", "b", "b", "c"]);
        let mut brokers: Vec<_> = racks.map(|(id, rack)| within(id, rack)).collect();
        assert_eq!(of(&brokers, &[1, 2, 3, 4, 5]).0, [1, 2, 3, 5, 7]);
        assert_eq!(of(&brokers, &[1, 2, 3, 5, 7]).0, [1, 2, 5, 6, 7]);
        assert_eq!(of(&brokers, &[1, 2, 5, 6, 7]).0, [1, 2, 5, 6, 7]);
        brokers[0].is_live = false;
        assert_eq!(of(&brokers, &[1, 2, 3, 4, 5]).0, [1, 2, 3, 4, 5]);
    }
}
