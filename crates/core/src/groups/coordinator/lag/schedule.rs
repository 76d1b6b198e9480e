//! Chooses the groups whose lag a round measures. Abandoned groups never displace running ones, and
//! take turns, so that a round costs little more with many of them.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use tidelog_state::group::Group;
use tidelog_types::{GroupName, Timestamp};

use super::{GroupLags, Measured};
use crate::limits::LAG_SERIES_MAX;

/// How many groups without members and without a change one round measures.
const IDLE_GROUPS_PER_ROUND: usize = 1_000;

/// After this many rounds, every group has had its turn.
pub(super) const CYCLE_ROUNDS: u64 = LAG_SERIES_MAX.div_ceil(IDLE_GROUPS_PER_ROUND) as u64;

/// The groups that this broker coordinates, and their last measurements.
#[derive(Default)]
pub(super) struct Schedule {
    /// By the address of the group's state, which is new after each change.
    entries: BTreeMap<usize, Entry>,
    pub(super) round: u64,
}

struct Entry {
    /// Makes a change move the state, and keeps its address from being used again.
    _state: Weak<Group>,
    is_running: bool,
    last_commit: Option<Timestamp>,
    topics: usize,
    offsets: usize,
    seen_in: u64,
    measured: Option<(u64, Arc<GroupLags>)>,
}

impl Schedule {
    /// Starts a round. Returns the groups to measure, and the results that stand for the others.
    pub(super) fn plan<'a>(
        &mut self,
        groups: &'a [(GroupName, Arc<Group>)],
    ) -> (Vec<&'a (GroupName, Arc<Group>)>, Measured) {
        self.round += 1;
        let mut ranked = Vec::with_capacity(groups.len());
        for named @ (_, group) in groups {
            let entry = self.entries.entry(address(group)).or_insert_with(|| Entry::of(group));
            entry.seen_in = self.round;
            ranked.push((Reverse((entry.is_running, entry.last_commit)), named));
        }
        self.entries.retain(|_, entry| entry.seen_in == self.round);
        ranked.sort_by_key(|(rank, _)| *rank);

        let mut measured = Measured::default();
        let mut due = Vec::new();
        let mut idle = Vec::new();
        let mut series = 0;
        for (_, named @ (_, group)) in ranked {
            let entry = self.entries.get_mut(&address(group)).expect("each group has an entry");
            if series >= LAG_SERIES_MAX {
                entry.measured = None;
                measured.left_out += entry.offsets;
                continue;
            }
            series += entry.topics.max(1);
            match &entry.measured {
                Some((round, lags)) if !entry.is_running => {
                    idle.push((*round, named, Arc::clone(lags)))
                }
                _ => due.push(named),
            }
        }
        idle.sort_by_key(|(round, ..)| *round);
        let mut idle = idle.into_iter();
        due.extend(idle.by_ref().take(IDLE_GROUPS_PER_ROUND).map(|(_, named, _)| named));
        measured.groups.extend(idle.map(|(.., lags)| lags));
        (due, measured)
    }

    /// Keeps the measurement of a group that was due in this round.
    pub(super) fn record(&mut self, group: &Arc<Group>, lags: Arc<GroupLags>) {
        let entry = self.entries.get_mut(&address(group)).expect("the group was planned");
        entry.topics = entry.topics.max(lags.topics.len());
        entry.measured = Some((self.round, lags));
    }
}

impl Entry {
    fn of(group: &Arc<Group>) -> Self {
        let mut topics = Vec::from_iter(group.offsets().map(|((topic, _), _)| *topic));
        topics.dedup();
        Self {
            _state: Arc::downgrade(group),
            is_running: group.member_count() > 0,
            last_commit: group.offsets().map(|(_, committed)| committed.time).max(),
            topics: topics.len(),
            offsets: group.offsets().len(),
            seen_in: 0,
            measured: None,
        }
    }
}

fn address(group: &Arc<Group>) -> usize {
    Arc::as_ptr(group).addr()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn run_round(schedule: &mut Schedule, groups: &[(GroupName, Arc<Group>)]) -> Vec<GroupName> {
        let (due, kept) = schedule.plan(groups);
        assert_eq!(due.len() + kept.groups.len(), groups.len());
        for (name, group) in &due {
            schedule.record(group, Arc::new(GroupLags::new(name.clone())));
        }
        due.into_iter().map(|(name, _)| name.clone()).collect()
    }

    #[test]
    fn abandoned_groups_take_turns_and_a_changed_one_does_not_wait() {
        let group = |number| (format!("group-{number}").parse().unwrap(), Arc::default());
        let mut groups = Vec::from_iter((0..LAG_SERIES_MAX).map(group));
        let mut schedule = Schedule::default();
        assert_eq!(run_round(&mut schedule, &groups).len(), groups.len());

        let mut visited = BTreeSet::new();
        for _ in 0..CYCLE_ROUNDS {
            let due = run_round(&mut schedule, &groups);
            assert_eq!(due.len(), IDLE_GROUPS_PER_ROUND);
            visited.extend(due);
        }
        assert_eq!(visited.len(), groups.len());

        groups.pop();
        Arc::make_mut(&mut groups[9_000].1);
        assert!(run_round(&mut schedule, &groups).contains(&groups[9_000].0));
        assert_eq!(schedule.entries.len(), groups.len());
    }
}
