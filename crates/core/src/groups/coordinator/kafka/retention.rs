//! Deletes groups that have been abandoned for `kafka.offsets_retention`, and warns while a
//! coordinator has no room for new groups.
//!
//! The leader measures intervals with its monotonic clock, and adds each to the group's replicated
//! [`Idle`] time. Time without a leader does not count.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tidelog_state::group::{Command, GROUPS_MAX, Group, Idle, KafkaCommand};
use tidelog_types::{FeatureLevel, GroupName, LogIndex};
use tokio::time::Instant;
use tracing::{info, warn};

use crate::coordinator::LocalCoordinator;
use crate::core::Core;

/// The retention is counted in at least this many intervals. Each costs one command per abandoned
/// group. The first only waits, so that a group which commits without members is rarely marked.
const INTERVALS_MIN: u32 = 10;

/// The longest interval. A failover delays the expiry by up to one interval.
const INTERVAL_MAX: Duration = Duration::from_secs(60 * 60);

/// The most commands per check, so that many abandoned groups cannot delay the expiry of members.
const COMMANDS_MAX: usize = 256;

/// How often the leader warns that its coordinator is full.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The timers of one coordinator's abandoned groups, in one term.
#[derive(Debug, Default)]
pub(super) struct Retention {
    /// Each group's mark, and when this leader first saw the group abandoned with that mark.
    timers: BTreeMap<GroupName, (Option<LogIndex>, Instant)>,
    /// When the leader last warned that the coordinator is full.
    warned: Option<Instant>,
}

/// The commands that count the idle time of the coordinator's groups, and expire their offsets.
pub(crate) fn retention_commands(core: &Core, led: &LocalCoordinator) -> Vec<Command> {
    let (id, term) = (led.coordinator.id(), led.leadership.term);
    let groups = led.coordinator.groups();
    let time = core.config.kafka.offsets_retention.0;
    let expires =
        !time.is_zero() && led.cluster.machine().feature_level() >= FeatureLevel::PRIORITIES;
    // Heartbeats need the lock too, so don't hold it while going through the groups.
    let mut retention =
        core.sessions.with_kafka(id, term, |memory| std::mem::take(&mut memory.retention));
    if groups.len() >= GROUPS_MAX && retention.take_warning() {
        warn!(
            coordinator = %id,
            limit = GROUPS_MAX,
            "the coordinator is full and refuses new groups: delete unused groups, or set kafka.offsets_retention"
        );
    }
    let commands = if expires { retention.due(&groups, time) } else { Vec::new() };
    core.sessions.with_kafka(id, term, |memory| memory.retention = retention);
    commands
}

impl Retention {
    /// Whether to warn now.
    fn take_warning(&mut self) -> bool {
        let is_due = self.warned.is_none_or(|warned| warned.elapsed() >= WARNING_INTERVAL);
        if is_due {
            self.warned = Some(Instant::now());
        }
        is_due
    }

    /// Updates the timers, and returns the commands for those that have run out.
    fn due(&mut self, groups: &[(GroupName, Arc<Group>)], retention: Duration) -> Vec<Command> {
        let previous = std::mem::take(&mut self.timers);
        let mut commands = Vec::new();
        for (name, group) in groups.iter().filter(|(_, group)| group.is_abandoned()) {
            let mark = group.idle().map(|idle| idle.mark);
            let running = previous.get(name).filter(|(seen, _)| *seen == mark);
            let since = running.map_or_else(Instant::now, |(_, since)| *since);
            self.timers.insert(name.clone(), (mark, since));
            let due = next_step(group.idle(), since.elapsed(), retention);
            let Some(command) = due.filter(|_| commands.len() < COMMANDS_MAX) else { continue };
            if matches!(command, KafkaCommand::ExpireOffsets { .. }) {
                let offsets = group.offsets().len();
                info!(group = %name, offsets, ?retention, "expiring an abandoned group and its offsets");
            }
            commands.push(Command::Kafka { group: name.clone(), command });
        }
        commands
    }
}

/// The command that is due for a group which has stayed at `idle` for `interval`, if any.
fn next_step(idle: Option<Idle>, interval: Duration, retention: Duration) -> Option<KafkaCommand> {
    if let Some(idle) = idle.filter(|idle| idle.time.saturating_add(interval) >= retention) {
        return Some(KafkaCommand::ExpireOffsets { mark: idle.mark });
    }
    let is_over = interval >= (retention / INTERVALS_MIN).min(INTERVAL_MAX);
    is_over.then(|| KafkaCommand::CountIdle { since: idle.map(|idle| idle.mark), interval })
}

#[cfg(test)]
mod tests {
    use tidelog_state::group::{Machine, OffsetChange};
    use tidelog_types::{LogPosition, Offset, PartitionId, Term, Timestamp, TopicId};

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
        let (mut machine, mut leader) = (Machine::new(), Retention::default());
        let start = Instant::now();
        apply(&mut machine, &commit());
        for minute in 0..10_000 {
            each_minute(minute, &mut machine, &mut leader);
            let Some(group) = machine.group("g").cloned() else { return start.elapsed() };
            for command in leader.due(&[("g".parse().unwrap(), group)], RETENTION) {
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
                *leader = Retention::default();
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
