//! What the leader of a coordinator does by itself, on a clock: it expires members that are silent or
//! give up too slowly, and tells the groups when their topics change.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tidelog_raft::{CommandError, Coordinator};
use tidelog_state::group::{Command, Group, Member, OffsetChange};
use tidelog_state::metadata::{Machine, TopicState};
use tidelog_types::{GroupId, GroupName, MemberId, TopicId};
use tokio::time::{Instant, timeout};
use tracing::{debug, info};

use super::{Led, coordinators, new_partitions};
use crate::cluster::Cluster;
use crate::core::Core;

/// How often everything is looked at. Smaller: work. Larger: silent members stay longer, and new topics
/// are taken up later.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// A sleep so much longer than it should be: this process was stopped or starved, and has not read what
/// members sent it.
const STOOD_STILL: Duration = Duration::from_millis(900);

/// How long a proposal may take before the next look proposes it again.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long the metadata may take to catch up before a new leader looks at the topics.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// Commands that are under way at a time, of one coordinator.
const AT_A_TIME: usize = 64;

/// Keeps the groups of all coordinators that this broker leads, until the node stops.
pub(crate) async fn keep(core: Arc<Core>, cluster: Arc<Cluster>) {
    // An error says that the replica of the metadata has stopped before there were any.
    if cluster.machine_changes().wait_for(|machine| coordinators(machine) > 0).await.is_err() {
        return;
    }
    let mut resolved: BTreeMap<GroupId, Seen> = BTreeMap::new();
    loop {
        let slept = Instant::now();
        cluster.node.cadence().tick(LOOK_EVERY).await;
        if slept.elapsed() > STOOD_STILL {
            core.sessions.begin_anew();
        }
        let led = cluster.led_coordinators();
        let is_led = |id: &GroupId| led.iter().any(|led| led.coordinator.id() == *id);
        core.sessions.keep(is_led);
        resolved.retain(|id, _| is_led(id));
        let looks = led.iter().map(|led| {
            let seen = resolved.get(&led.coordinator.id()).cloned();
            async { (led.coordinator.id(), look(&core, led, seen).await) }
        });
        for (id, seen) in join_all(looks).await {
            match seen {
                Some(seen) => drop(resolved.insert(id, seen)),
                None => drop(resolved.remove(&id)),
            }
        }
    }
}

/// What a coordinator's groups were last compared with.
#[derive(Clone)]
struct Seen {
    machine: Arc<Machine>,
    /// Of the coordinator's changes: a member that joined may have brought topics.
    changes: u64,
}

/// Looks at one coordinator; gives what its groups are known to follow.
async fn look(core: &Core, led: &Led, seen: Option<Seen>) -> Option<Seen> {
    let (id, term) = (led.coordinator.id(), led.leadership.term);
    let new = core.sessions.lead(id, term);
    let changes = *led.coordinator.changes().borrow();
    let mut commands = overdue(core, id, &led.coordinator.groups());

    // A broker that was away may know less of the topics than the groups do: what it does not know must
    // not look deleted.
    if new || seen.is_none() || !core.sessions.has_caught_up(id, term) {
        if led.cluster.catch_up(Instant::now() + CATCH_UP_TIMEOUT).await.is_err() {
            // Who is silent is so whatever the topics are.
            propose_all(&led.coordinator, &commands).await;
            return None;
        }
        core.sessions.catch_up(id, term);
    }
    // Catching up may have taken a while. Read the groups before the metadata, so that they never know
    // a topic that the metadata lacks.
    let groups = led.coordinator.groups();
    let machine = led.cluster.machine();
    let same = |seen: Seen| Arc::ptr_eq(&seen.machine, &machine) && seen.changes == changes;
    let follow = !seen.is_some_and(same);
    let mut starts = Vec::new();
    for (name, group) in groups.into_iter().filter(|_| follow) {
        let topics = new_partitions::subscribed_topics(&machine, &group);
        let added = new_partitions::added_while_subscribed(&group, &topics);
        if !added.is_empty() {
            // The next look assigns the new partitions, once their start offsets are stored.
            starts.push((name.clone(), added));
        } else if topics != *group.topics() {
            commands.push(Command::Resolve { group: name.clone(), topics });
        }
        commands.extend(delete_stale_offsets(&machine, &name, &group));
    }
    core.sessions.retain(id, |group, member| {
        let known = led.coordinator.group(group.as_str());
        known.is_some_and(|known| known.member(member.as_str()).is_some())
    });
    store_starts(led, &starts).await;
    let all = propose_all(&led.coordinator, &commands).await && starts.is_empty();
    (all || !follow).then_some(Seen { machine, changes })
}

/// Stores the start offsets of new partitions. The next look retries after a failure.
async fn store_starts(led: &Led, starts: &[(GroupName, Vec<OffsetChange>)]) {
    for groups in starts.chunks(AT_A_TIME) {
        let stores = groups.iter().map(|(name, starts)| async move {
            if let Err(err) = new_partitions::store(led, name, starts.clone()).await {
                debug!(group = %name, %err, "start offsets of new partitions were not stored");
            }
        });
        join_all(stores).await;
    }
}

/// Whether all of them took effect.
async fn propose_all(coordinator: &Coordinator, commands: &[Command]) -> bool {
    let mut all = true;
    for commands in commands.chunks(AT_A_TIME) {
        let proposed = commands.iter().map(|command| propose(coordinator, command));
        all &= join_all(proposed).await.into_iter().all(|done| done);
    }
    all
}

/// Members whose time is over.
fn overdue(core: &Core, id: GroupId, groups: &[(GroupName, Arc<Group>)]) -> Vec<Command> {
    let slow = |group: &GroupName, name: &MemberId, member: &Member| {
        let revoking = core.sessions.revoking(id, group, name, member.revoking_since);
        revoking > member.rebalance_timeout
    };
    let silent = |group: &GroupName, name: &MemberId, member: &Member| {
        core.sessions.silence(id, group, name) > member.session_timeout
    };
    let mut commands = Vec::new();
    for (name, group) in groups {
        for (member_id, member) in group.members() {
            let silent = silent(name, member_id, member);
            let slow = slow(name, member_id, member);
            if silent || slow {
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

/// The command that deletes the group's offsets in deleted topics, if it has any.
fn delete_stale_offsets(machine: &Machine, name: &GroupName, group: &Group) -> Option<Command> {
    // The metadata is newer than the group, see `look`, and ids are never used again: a topic that it does
    // not know was deleted.
    let deleted =
        |id: &TopicId| machine.topic(*id).is_none_or(|topic| topic.state == TopicState::Deleting);
    let gone = group.offsets().map(|(at, _)| *at).filter(|(topic, _)| deleted(topic));
    let partitions: std::collections::BTreeSet<_> = gone.collect();
    (!partitions.is_empty()).then(|| Command::DeleteOffsets { group: name.clone(), partitions })
}

/// Whether the command needs no other try.
async fn propose(coordinator: &Coordinator, command: &Command) -> bool {
    match timeout(PROPOSE_TIMEOUT, coordinator.propose(command)).await {
        Ok(Ok(_)) => true,
        // The group changed meanwhile; the next look sees how.
        Ok(Err(CommandError::Refused(refusal))) => {
            debug!(coordinator = %coordinator.id(), err = refusal.message, "a group was not kept");
            true
        }
        Ok(Err(_)) | Err(_) => false,
    }
}
