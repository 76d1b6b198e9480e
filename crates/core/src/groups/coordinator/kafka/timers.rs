//! The timeouts of classic groups, and of groups that Kafka consumers have left.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tidelog_state::group::{ClassicGroup, Command, Group, KafkaCommand, Phase};
use tidelog_types::{CollectTree, GroupName, MemberId};
use tokio::time::Instant;
use tracing::info;

use crate::Core;
use crate::coordinator::LocalCoordinator;

/// How long a group that has neither members nor offsets is kept before it is deleted. Tools expect
/// to find a group whose consumers have just stopped, because Kafka deletes such groups only every
/// 10 minutes.
const VACANT_RETENTION: Duration = Duration::from_secs(10 * 60);

/// Measures how long a group has been in its current generation and rebalance phase, as seen by the
/// coordinator's current leader.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timer {
    stage: (u32, Phase),
    since: Instant,
    members: usize,
    /// When the group last gained a member.
    grown: Instant,
}

impl Timer {
    /// Returns the `previous` timer, updated with the member count, if the group is still in the
    /// generation and phase given by `stage`. Otherwise starts a new timer.
    fn observe(previous: Option<Self>, stage: (u32, Phase), members: usize) -> Self {
        let now = Instant::now();
        match previous.filter(|timer| timer.stage == stage) {
            Some(timer) if members > timer.members => Self { members, grown: now, ..timer },
            Some(timer) => Self { members, ..timer },
            None => Self { stage, since: now, members, grown: now },
        }
    }
}

/// The commands for all timeouts that have passed in the coordinator's groups.
pub(crate) fn due_commands(
    core: &Core,
    led: &LocalCoordinator,
    groups: &[(GroupName, Arc<Group>)],
) -> Vec<Command> {
    let (id, term) = (led.coordinator.id(), led.leadership.term);
    let mut previous = core.sessions.with_kafka(id, term, |it| std::mem::take(&mut it.timers));
    let (mut timers, mut commands) = (Vec::new(), Vec::new());
    for (name, group) in groups {
        let mut due = Vec::new();
        if let Some(classic) = group.classic() {
            due.extend(expire_silent(core, led, name, classic));
        }
        if group.can_downgrade() {
            info!(group = %name, "only classic members remain: the group returns to their protocol");
            due.push(KafkaCommand::Downgrade);
        }
        if let Some(stage) = timed_stage(group) {
            let mut timer = Timer::observe(previous.remove(name), stage, group.member_count());
            let initial_delay = core.config.kafka.group_initial_rebalance_delay.0;
            due.extend(end_stage(name, group, &mut timer, initial_delay));
            timers.push((name.clone(), timer));
        }
        let for_group = |command| Command::Kafka { group: name.clone(), command };
        commands.extend(due.into_iter().map(for_group));
    }
    core.sessions.with_kafka(id, term, |it| it.timers.extend(timers));
    commands
}

/// The group's generation and phase, if a timeout applies to the group: during a classic rebalance,
/// or while it has neither members nor offsets.
fn timed_stage(group: &Group) -> Option<(u32, Phase)> {
    let stage = group.classic().map(|classic| (classic.generation(), classic.phase()));
    match stage {
        Some((_, Phase::Preparing | Phase::Completing)) => stage,
        _ => group.is_vacant().then(|| stage.unwrap_or((group.epoch(), Phase::Empty))),
    }
}

/// The command that ends the group's current phase, if its time is up.
fn end_stage(
    name: &GroupName,
    group: &Group,
    timer: &mut Timer,
    initial_delay: Duration,
) -> Option<KafkaCommand> {
    let Some(classic) = group.classic().filter(|_| !group.is_vacant()) else {
        return (timer.since.elapsed() >= VACANT_RETENTION).then_some(KafkaCommand::Forget);
    };
    // Each new member extends the initial delay, so that members which start together share the
    // first generation (KIP-134).
    let has_settled = classic.is_first_rebalance() && timer.grown.elapsed() >= initial_delay;
    if !has_settled && timer.since.elapsed() < classic.rebalance_timeout() {
        return None;
    }
    if classic.phase() == Phase::Completing {
        let leader = classic.leader()?;
        log_expiry(name, classic, leader, "the group's leader sent no assignment");
        return Some(KafkaCommand::ClassicLeave { members: [leader.clone()].into() });
    }
    if classic.members().all(|(_, it)| !it.has_joined && it.settings.instance.is_some()) {
        // All remaining members are static, and none has rejoined. Restart the rebalance timeout to
        // give them more time.
        timer.since = Instant::now();
        return None;
    }
    for (id, _) in
        classic.members().filter(|(_, it)| !it.has_joined && it.settings.instance.is_none())
    {
        log_expiry(name, classic, id, "rebalance timeout");
    }
    Some(KafkaCommand::CompleteJoin { generation: classic.generation() })
}

/// The command that removes the members whose session timeout has passed, if there are any.
fn expire_silent(
    core: &Core,
    led: &LocalCoordinator,
    name: &GroupName,
    classic: &ClassicGroup,
) -> Option<KafkaCommand> {
    let silent = classic.members().filter(|(id, member)| {
        core.sessions.silence(led.coordinator.id(), name, id) > member.settings.session_timeout
    });
    let members: BTreeSet<_> = silent.map(|(id, _)| id.clone()).collect_tree();
    members.iter().for_each(|id| log_expiry(name, classic, id, "session timeout"));
    (!members.is_empty()).then_some(KafkaCommand::ClassicLeave { members })
}

fn log_expiry(group: &GroupName, classic: &ClassicGroup, member: &MemberId, reason: &str) {
    let client_id = classic.member(member.as_str()).map(|it| it.settings.client_id.as_str());
    info!(%group, %member, client_id, reason, "expiring a member");
}
