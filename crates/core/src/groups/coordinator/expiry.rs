//! The periodic work of a coordinator's leader: expires members that exceed their session or
//! rebalance timeout, runs the timers of classic and abandoned groups, and updates consumer groups
//! when their topics change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tidelog_metadata::{Machine, TopicState};
use tidelog_raft::{CommandError, Coordinator, GroupChange};
use tidelog_state::group::{Command, Group, OffsetChange};
use tidelog_types::{CollectTree, GroupName, RaftGroupId, Term, TopicId, Tree};
use tokio::time::{Instant, timeout};
use tracing::{debug, info};

use super::kafka::Retention;
use super::roster::Roster;
use super::sessions::Awaited;
use super::{kafka, new_partitions};
use crate::Core;
use crate::cluster::Cluster;
use crate::coordinator::{LocalCoordinator, coordinators};

/// How often running groups are checked. A shorter interval costs more CPU. A longer one delays member
/// expiry and the assignment of new topics.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// If the wait between two checks takes longer than this, the process was paused or starved.
/// Members' heartbeats may then be waiting unread, so their timeouts are restarted.
const STALL_THRESHOLD: Duration = Duration::from_millis(900);

/// The timeout of a proposal. After a timeout, the next check proposes the command again.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a coordinator's new leader waits for current metadata before it matches subscriptions
/// against the existing topics.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// The maximum number of concurrent proposals per coordinator.
const CONCURRENCY_MAX: usize = 64;

/// Maintains the consumer groups of all coordinators that this broker leads, until the broker
/// stops.
pub(crate) async fn maintain(core: Arc<Core>, cluster: Arc<Cluster>) {
    // An error means that the metadata replica stopped before any coordinator was created.
    if cluster.machine_changes().wait_for(|machine| coordinators(machine) > 0).await.is_err() {
        return;
    }
    let mut duties: BTreeMap<(RaftGroupId, Term), Duties> = BTreeMap::new();
    loop {
        let slept = Instant::now();
        cluster.node.ticker().tick(CHECK_INTERVAL).await;
        if slept.elapsed() > STALL_THRESHOLD {
            core.sessions.reset_timeouts();
        }
        let led = cluster.led_coordinators();
        let is_led = |id: &RaftGroupId| led.iter().any(|led| led.coordinator.id() == *id);
        core.sessions.retain_coordinators(is_led);
        let checks = led.iter().map(|led| {
            let key = (led.coordinator.id(), led.leadership.term);
            let mut duties = Duties::update(duties.remove(&key), &core, &led.coordinator);
            let core = &core;
            async move {
                check_groups(core, led, &mut duties).await;
                (key, duties)
            }
        });
        let checked = join_all(checks).await;
        duties = checked.into_iter().collect_tree();
    }
}

/// What the leader of one coordinator has to watch, in one term.
struct Duties {
    roster: Roster,
    retention: Retention,
}

impl Duties {
    /// Applies the changes of the groups since the `previous` check, or starts from all groups.
    fn update(previous: Option<Self>, core: &Core, coordinator: &Coordinator) -> Self {
        let (mut duties, changed) =
            previous.zip(coordinator.take_changed_groups()).unwrap_or_else(|| {
                let retention = Retention::new(core.config.kafka.offsets_retention.0);
                let all =
                    coordinator.groups().into_iter().map(|(name, _)| (name, GroupChange::Members));
                (Self { roster: Roster::default(), retention }, all.collect_tree())
            });
        for (name, change) in changed {
            let group = coordinator.group(name.as_str());
            duties.roster.observe(&name, group.as_deref(), change);
            duties.retention.observe(&name, group.as_deref());
        }
        duties
    }
}

/// Runs the periodic check of one coordinator's consumer groups: expires members, and matches the
/// groups' subscriptions against the existing topics.
async fn check_groups(
    core: &Core,
    led: &LocalCoordinator,
    Duties { roster, retention }: &mut Duties,
) {
    let (id, term) = (led.coordinator.id(), led.leadership.term);
    core.sessions.lead(id, term);
    let timed = read_groups(led, &roster.timed);
    let mut commands = expire_commands(core, id, &timed);
    commands.extend(kafka::due_commands(core, led, &timed));
    drop(timed);
    commands.extend(retention.commands(led));

    // This broker's metadata may be older than the groups' state, for example after a restart.
    // Catch up first, or topics that it does not know yet would look deleted.
    if !core.sessions.has_caught_up(id, term) {
        if led.cluster.catch_up(Instant::now() + CATCH_UP_TIMEOUT).await.is_err() {
            // Expiring members does not depend on the metadata, so do it anyway.
            propose_all(&led.coordinator, &commands).await;
            return;
        }
        core.sessions.mark_caught_up(id, term);
    }
    roster.follow(&led.cluster.machine(), |name| led.coordinator.group(name.as_str()));
    // Read the consumer groups before the cluster metadata, so that the metadata includes every topic
    // that they refer to.
    let groups = read_groups(led, &roster.unresolved);
    let machine = led.cluster.machine();
    let mut starts = Vec::new();
    for (name, group) in groups {
        let topics = new_partitions::subscribed_topics(&machine, &group);
        let added = new_partitions::added_while_subscribed(&group, &topics);
        if !added.is_empty() {
            // The next check assigns the new partitions, once their start offsets are stored.
            starts.push((name.clone(), added));
        } else if topics != *group.topics() {
            commands.push(Command::Resolve { group: name.clone(), topics });
        }
        commands.extend(delete_stale_offsets(&machine, &name, &group));
    }
    core.sessions.retain(id, |group, member| {
        let known = led.coordinator.group(group.as_str());
        known.is_some_and(|known| {
            let classic = known.classic().and_then(|classic| classic.member(member.as_str()));
            classic.is_some() || known.member(member.as_str()).is_some()
        })
    });
    store_starts(led, &starts).await;
    if propose_all(&led.coordinator, &commands).await && roster.has_followed(&machine) {
        roster.unresolved = starts.into_iter().map(|(name, _)| name).collect_tree();
    }
}

fn read_groups(
    led: &LocalCoordinator,
    names: &BTreeSet<GroupName>,
) -> Vec<(GroupName, Arc<Group>)> {
    names
        .iter()
        .filter_map(|name| Some((name.clone(), led.coordinator.group(name.as_str())?)))
        .collect()
}

/// Stores the start offsets of new partitions. The next check retries after a failure.
async fn store_starts(led: &LocalCoordinator, starts: &[(GroupName, Vec<OffsetChange>)]) {
    for groups in starts.chunks(CONCURRENCY_MAX) {
        let stores = groups.iter().map(|(name, starts)| async move {
            if let Err(err) = new_partitions::store(led, name, starts.clone()).await {
                debug!(group = %name, %err, "failed to store a group's start offsets for new partitions");
            }
        });
        join_all(stores).await;
    }
}

/// Proposes the commands, and returns whether none of them needs a retry.
async fn propose_all(coordinator: &Coordinator, commands: &[Command]) -> bool {
    let mut all = true;
    for commands in commands.chunks(CONCURRENCY_MAX) {
        let proposed = commands.iter().map(|command| propose(coordinator, command));
        all &= join_all(proposed).await.into_iter().all(|done| done);
    }
    all
}

/// The commands that expire members whose session or rebalance timeout has passed.
fn expire_commands(
    core: &Core,
    id: RaftGroupId,
    groups: &[(GroupName, Arc<Group>)],
) -> Vec<Command> {
    let mut commands = Vec::new();
    for (name, group) in groups {
        for (member_id, member) in group.members() {
            let silent = core.sessions.silence(id, name, member_id) > member.session_timeout;
            let awaited = match group.must_rejoin(member_id.as_str()) {
                true => Some(Awaited::Join),
                false => member.revoking_since.map(Awaited::Revocation),
            };
            let revoking = core.sessions.revoking(id, name, member_id, awaited);
            if silent || revoking > member.rebalance_timeout {
                let reason = if silent { "session timeout" } else { "rebalance timeout" };
                let client_id = member.client_id.as_str();
                info!(group = %name, member = %member_id, client_id, reason, "expiring a member");
                let (group, member_id) = (name.clone(), member_id.clone());
                let revision = member.revision;
                commands.push(Command::Expire { group, member: member_id, revision });
            }
        }
    }
    commands
}

/// The command that deletes the group's offsets in deleted topics, once those cannot be restored.
fn delete_stale_offsets(machine: &Machine, name: &GroupName, group: &Group) -> Option<Command> {
    // `machine` was read after the group's state (see `check_groups`), and topic ids are never
    // reused. So a topic that the group refers to but `machine` lacks must have been deleted.
    let deleted =
        |id: &TopicId| machine.topic(*id).is_none_or(|topic| topic.state == TopicState::Deleting);
    let gone = group.offsets().map(|(at, _)| *at).filter(|(topic, _)| deleted(topic));
    let mut partitions: BTreeSet<_> = gone.collect_tree();
    if !partitions.is_empty() {
        let restorable = BTreeSet::from_items(machine.tiering().restorable());
        partitions.retain(|(topic, _)| !restorable.contains(topic));
    }
    (!partitions.is_empty()).then(|| Command::DeleteOffsets { group: name.clone(), partitions })
}

/// Proposes a command, and returns `false` if it must be retried.
async fn propose(coordinator: &Coordinator, command: &Command) -> bool {
    match timeout(PROPOSE_TIMEOUT, coordinator.propose(command)).await {
        Ok(Ok(_)) => true,
        // The group changed in the meantime. The next check sees its new state.
        Ok(Err(CommandError::Refused(rejection))) => {
            debug!(coordinator = %coordinator.id(), err = rejection.message, "the coordinator rejected a command to expire a member or update a group's topics");
            true
        }
        Ok(Err(_)) | Err(_) => false,
    }
}
