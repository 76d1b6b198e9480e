//! Deletes groups that have been abandoned for `kafka.offsets_retention`, and warns while a
//! coordinator has no room for new groups.
//!
//! The leader measures intervals with its monotonic clock, and adds each to the group's replicated
//! [`Idle`] time. Time without a leader does not count.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tidelog_state::group::{Command, GROUPS_MAX, Group, Idle, KafkaCommand};
use tidelog_types::GroupName;
use tokio::time::Instant;
use tracing::info;

use crate::Limit;
use crate::coordinator::LocalCoordinator;

/// The retention is counted in at least this many intervals. Each costs one command per abandoned
/// group. The first only waits, so that a group which commits without members is rarely marked.
const INTERVALS_MIN: u32 = 10;

/// The longest interval. A failover delays the expiry by up to one interval.
const INTERVAL_MAX: Duration = Duration::from_secs(60 * 60);

/// The most commands per check, so that many abandoned groups cannot delay the expiry of members.
const COMMANDS_MAX: usize = 256;

/// The timers of one coordinator's abandoned groups, in one term.
#[derive(Debug)]
pub(crate) struct Retention {
    /// `kafka.offsets_retention`. Zero keeps groups forever.
    time: Duration,
    timers: BTreeMap<GroupName, Timer>,
    /// The same timers, by their ends.
    queue: BTreeSet<(Instant, GroupName)>,
}

/// One interval of an abandoned group.
#[derive(Debug)]
struct Timer {
    idle: Option<Idle>,
    /// When this leader first saw the group abandoned with that count.
    since: Instant,
    end: Instant,
    offsets: usize,
}

impl Retention {
    pub(crate) const fn new(time: Duration) -> Self {
        Self { time, timers: BTreeMap::new(), queue: BTreeSet::new() }
    }

    /// Starts, keeps or stops the timer of a group that has changed.
    pub(crate) fn observe(&mut self, name: &GroupName, group: Option<&Group>) {
        let previous = self.timers.remove(name);
        if let Some(timer) = &previous {
            self.queue.remove(&(timer.end, name.clone()));
        }
        let Some(group) = group.filter(|group| group.is_abandoned() && !self.time.is_zero()) else {
            return;
        };
        let idle = group.idle();
        let since = previous
            .filter(|timer| timer.idle == idle)
            .map_or_else(Instant::now, |timer| timer.since);
        let left = self.time.saturating_sub(idle.map_or(Duration::ZERO, |idle| idle.time));
        let end = since + left.min(self.time / INTERVALS_MIN).min(INTERVAL_MAX);
        self.timers
            .insert(name.clone(), Timer { idle, since, end, offsets: group.offsets().len() });
        self.queue.insert((end, name.clone()));
    }

    /// The commands that count the idle time of the coordinator's groups, and expire their offsets.
    pub(crate) fn commands(&self, led: &LocalCoordinator) -> Vec<Command> {
        if led.coordinator.group_count() >= GROUPS_MAX {
            led.cluster
                .limits
                .report(Limit::Groups, Some("the coordinator is full and refuses new groups"));
        }
        self.due()
    }

    /// The commands for the timers that have run out. A timer stays due until its group changes.
    fn due(&self) -> Vec<Command> {
        let now = Instant::now();
        let due = self.queue.iter().take_while(|(end, _)| *end <= now).take(COMMANDS_MAX);
        due.map(|(_, name)| Command::Kafka {
            group: name.clone(),
            command: self.end_interval(name),
        })
        .collect()
    }

    fn end_interval(&self, name: &GroupName) -> KafkaCommand {
        let Timer { idle, since, offsets, .. } = self.timers[name];
        let interval = since.elapsed();
        match idle {
            Some(idle) if idle.time.saturating_add(interval) >= self.time => {
                info!(group = %name, offsets, retention = ?self.time, "expiring an abandoned group and its offsets");
                KafkaCommand::ExpireOffsets { mark: idle.mark }
            }
            _ => KafkaCommand::CountIdle { since: idle.map(|idle| idle.mark), interval },
        }
    }
}

#[cfg(test)]
mod tests {
    use tidelog_state::group::{Machine, OffsetChange};
    use tidelog_types::{LogIndex, LogPosition, Offset, PartitionId, Term, Timestamp, TopicId};

    use super::*;

    const HOUR: Duration = Duration::from_secs(60 * 60);
    const RETENTION: Duration = Duration::from_secs(24 * 60 * 60);

    /// Applies a command. The wall clock gains a year with each.
    fn apply(machine: &mut Machine, command: &Command) {
        let index = machine.applied().map_or(LogIndex(0), |applied| applied.index.next());
        let time = Timestamp(index.0 as i64 * 365 * 86_400_000);
        machine.apply(LogPosition { term: Term(1), index }, command, time).reply.unwrap();
    }

    fn commit() -> Command {
        let offsets = vec![OffsetChange {
            topic: TopicId(300),
            name: "orders".parse().unwrap(),
            partition: PartitionId(0),
            offset: Offset(5),
            leader_epoch: None,
            metadata: String::new(),
        }];
        Command::Commit { group: "g".parse().unwrap(), committer: None, offsets }
    }

    /// Commits, and checks the group every minute until it expires. Returns how long that took.
    async fn time_to_expiry(
        mut each_minute: impl FnMut(u32, &mut Machine, &mut Retention),
    ) -> Duration {
        let (mut machine, mut leader) = (Machine::new(), Retention::new(RETENTION));
        let start = Instant::now();
        apply(&mut machine, &commit());
        for minute in 0..10_000 {
            each_minute(minute, &mut machine, &mut leader);
            let Some(group) = machine.group("g").cloned() else { return start.elapsed() };
            leader.observe(&"g".parse().unwrap(), Some(&group));
            for command in leader.due() {
                apply(&mut machine, &command);
            }
            tokio::time::advance(HOUR / 60).await;
        }
        panic!("the group did not expire");
    }

    #[tokio::test(start_paused = true)]
    async fn offsets_expire_soon_after_the_retention_whatever_the_wall_clock_says() {
        let time = time_to_expiry(|_, _, _| ()).await;
        assert!((RETENTION..RETENTION + 2 * HOUR).contains(&time), "{time:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn failovers_delay_the_expiry_but_do_not_restart_it() {
        let time = time_to_expiry(|minute, _, leader| {
            if minute % 150 == 149 {
                *leader = Retention::new(RETENTION);
            }
        });
        let time = time.await;
        assert!((RETENTION..2 * RETENTION).contains(&time), "{time:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_commit_restarts_the_retention() {
        let time = time_to_expiry(|minute, machine, _| {
            if minute == 23 * 60 {
                apply(machine, &commit());
            }
        });
        assert!(time.await >= 23 * HOUR + RETENTION);
    }
}
