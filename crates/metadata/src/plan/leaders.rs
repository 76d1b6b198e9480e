//! Evens out the preferred leaders of each topic, and then all of them. This only reorders replica lists,
//! so no data is copied.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use tidelog_types::CollectTree;

use super::layout::Layout;
use crate::MoveReason;

/// The leaders that are evened out: those of one topic, or all.
type Scope = Option<usize>;

/// The partitions that each broker is the preferred leader of.
#[derive(Debug)]
struct Leaders {
    led: Vec<BTreeSet<usize>>,
    /// The counts by topic and broker.
    by_topic: Vec<BTreeMap<usize, usize>>,
}

impl Leaders {
    fn count(&self, scope: Scope, host: usize) -> usize {
        let of_topic = |topic: usize| self.by_topic[topic].get(&host).copied().unwrap_or(0);
        scope.map_or(self.led[host].len(), of_topic)
    }
}

impl Layout<'_> {
    pub(super) fn even_leaders(&mut self) {
        let led = vec![BTreeSet::new(); self.hosts.len()];
        let mut leaders = Leaders { led, by_topic: vec![BTreeMap::new(); self.topics.len()] };
        for (at, placement) in self.placements.iter().enumerate() {
            leaders.led[self.leader(at)].insert(at);
            *leaders.by_topic[placement.topic].entry(self.leader(at)).or_default() += 1;
        }
        let scopes = (0..self.topics.len()).map(Some).chain([None]);
        while scopes.clone().filter(|scope| self.sweep_leaders(&mut leaders, *scope)).count() > 0 {}
    }

    /// Lets the broker with the most leaderships pass one on, until none can. Returns whether any has.
    fn sweep_leaders(&mut self, leaders: &mut Leaders, scope: Scope) -> bool {
        let mut givers = match scope {
            Some(topic) => Vec::from_iter(leaders.by_topic[topic].keys().copied()),
            None => Vec::from_iter(0..self.hosts.len()),
        };
        givers.retain(|host| self.hosts[*host].is_active && leaders.count(scope, *host) > 1);
        let active =
            (0..self.hosts.len()).filter(|host| !givers.is_empty() && self.hosts[*host].is_active);
        let fewest = active.map(|host| leaders.count(scope, host)).min().unwrap_or(0);
        let mut has_changed = false;
        while let Some(from) = givers.iter().copied().max_by_key(|host| leaders.count(scope, *host))
            && leaders.count(scope, from) >= fewest + 2
        {
            let chain = match self.chain(leaders, scope, from) {
                Ok(chain) if self.can_move(chain.len()) => chain,
                Ok(_) => break,
                // These brokers have no more leaderships than `from`, and reach no other brokers.
                Err(reached) => {
                    givers.retain(|host| *host != from && !reached.contains(host));
                    continue;
                }
            };
            chain.into_iter().for_each(|(at, to)| self.hand_over(leaders, at, to));
            has_changed = true;
        }
        has_changed
    }

    /// Searches breadth-first for a chain of brokers that each pass a leadership to the next, and whose last
    /// has at least two fewer than `from`. Without one, returns the brokers that it has reached.
    fn chain(
        &self,
        leaders: &Leaders,
        scope: Scope,
        from: usize,
    ) -> Result<Vec<(usize, usize)>, BTreeSet<usize>> {
        let range =
            scope.map_or(0..self.placements.len(), |topic| self.topics[topic].placements.clone());
        let mut steps = BTreeMap::new();
        let mut queue = VecDeque::from([from]);
        while let Some(here) = queue.pop_front() {
            // A new preferred leader would overwrite the record that keeps an undone move from repeating.
            let may_change = |at: &usize| self.may_even(*at) && !self.was_undone(*at);
            for at in leaders.led[here].range(range.clone()).copied().filter(may_change) {
                let topic = Some(self.placements[at].topic);
                for next in self.leader_candidates(at).skip(1) {
                    let is_new = next != from && !steps.contains_key(&next);
                    let keeps_topic = || {
                        scope.is_some() || leaders.count(topic, here) > leaders.count(topic, next)
                    };
                    if !is_new || !self.hosts[next].takes || !keeps_topic() {
                        continue;
                    }
                    steps.insert(next, (at, here));
                    if leaders.count(scope, next) + 2 <= leaders.count(scope, from) {
                        let hosts =
                            std::iter::successors(Some(next), |host| Some(steps.get(host)?.1));
                        return Ok(hosts
                            .filter_map(|host| Some((steps.get(&host)?.0, host)))
                            .collect());
                    }
                    queue.push_back(next);
                }
            }
        }
        Err(steps.into_keys().collect_tree())
    }

    fn hand_over(&mut self, leaders: &mut Leaders, at: usize, to: usize) {
        let (from, mut replicas) = (self.leader(at), self.placements[at].replicas.clone());
        let position = replicas.iter().position(|host| *host == to).expect("it has a replica");
        replicas.swap(0, position);
        self.assign(at, replicas, MoveReason::Evenness);
        leaders.led[from].remove(&at);
        leaders.led[to].insert(at);
        let counts = &mut leaders.by_topic[self.placements[at].topic];
        *counts.entry(from).or_default() -= 1;
        *counts.entry(to).or_default() += 1;
    }
}
