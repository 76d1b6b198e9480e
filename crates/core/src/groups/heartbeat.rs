//! `Heartbeat` and `LeaveGroup`. As in KIP-848, a member uses heartbeats to join, to acknowledge
//! revoked partitions and to receive its assignment.

use std::collections::BTreeSet;
use std::time::Duration;

use tidelog_metadata::Machine;
use tidelog_proto::v1::{
    AssignedPartition, CommittedOffset, Error, HeartbeatRequest, HeartbeatResponse,
    LeaveGroupRequest, LeaveGroupResponse, Subscription as SubscriptionProto,
};
use tidelog_raft::{CommandError, Leadership, Role};
use tidelog_state::PARTITIONS_MAX;
use tidelog_state::group::{Command, Committed, Group, Join, Member, Subscription, Topics};
use tidelog_types::{
    CollectTree, ErrorCode, GROUP_ID_BYTES_MAX, GroupName, InstanceId, MemberId, PartitionId,
    TopicId, TopicName,
};
use tokio::time::{Instant, sleep_until, timeout_at};
use tracing::info;

use super::coordinator::new_partitions;
use super::route::Call;
use super::{command_error, member_id, propose};
use crate::auth::{Operation, Resource};
use crate::clients::Consumer;
use crate::cluster::rejected;
use crate::coordinator::{LocalCoordinator, check_pattern, not_coordinator, resolve};
use crate::request::{at_most, invalid, time};
use crate::{Session, limits};

/// The session timeout of a member that does not set one.
const SESSION_TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);

/// How long a member may take to release revoked partitions, unless it sets its own timeout.
const REBALANCE_TIMEOUT_DEFAULT: Duration = Duration::from_secs(60);

/// How long the coordinator waits for the latest metadata when a member joins with a new
/// subscription. The wait is short enough that the member's heartbeat does not time out, even with
/// the smallest session timeout.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(250);

/// The bounds of the session timeout and the rebalance timeout.
const TIMEOUT_MIN: Duration = Duration::from_secs(1);
const TIMEOUT_MAX: Duration = Duration::from_secs(30 * 60);

impl Call for HeartbeatRequest {
    const OPERATION: Operation = Operation::Read;

    fn topics(&self) -> impl Iterator<Item = &String> {
        self.subscription.iter().flat_map(|it| &it.topics)
    }

    /// A pattern also matches topics that the member may not describe. The member never learns of
    /// their partitions, so it reports them as released when they are revoked.
    fn hide_unauthorized(response: &mut HeartbeatResponse, session: &Session) {
        let is_visible = |it: &AssignedPartition| session.may_describe(Resource::Topic(&it.topic));
        response.assignment.retain(is_visible);
        response.revoking.retain(is_visible);
    }

    fn without_coordinators(&self) -> Option<Result<HeartbeatResponse, Error>> {
        // No group coordinator exists yet. A heartbeat with a subscription is a request to join, so
        // return `None` to have the coordinators created. Any other heartbeat must come from an
        // unknown member.
        self.subscription.is_none().then(|| {
            // The error quotes the member id, so reject control characters first.
            let member = member_id(&self.member_id)?;
            Err(unknown_member(&self.group_id, member.as_str()))
        })
    }

    fn group_id(&self) -> &str {
        &self.group_id
    }

    fn prepare(&mut self, session: &Session) -> Result<(), Error> {
        let id = member_id(&self.member_id)?;
        session.touch_consumer(Consumer::Member { group: &self.group_id, id: id.as_str() });
        Ok(())
    }

    fn wait(&self) -> Duration {
        Duration::from_millis(self.max_wait_ms.into())
    }

    async fn handle(
        &self,
        session: &Session,
        led: &LocalCoordinator,
        group: &GroupName,
    ) -> Result<HeartbeatResponse, Error> {
        let member = member_id(&self.member_id)?;
        let wait =
            time(self.max_wait_ms, Duration::ZERO, limits::HEARTBEAT_WAIT_MAX, "max_wait_ms")?;
        let (coordinator, term) = (&led.coordinator, led.leadership.term);
        session.core.sessions.record_heartbeat(coordinator.id(), term, group, &member);
        if let Some(requested) = &self.subscription {
            join(session, led, group, &member, requested).await?;
        }
        if let Some(holdings) = &self.holdings {
            at_most(holdings.partitions.len(), PARTITIONS_MAX, "held partitions")?;
            let held = holdings.partitions.iter();
            let held = held.map(|p| (p.topic.as_str(), p.partition));
            acknowledge(led, group, &member, self.revision, held).await?;
        }
        await_assignment(session, led, group, &member, self.revision, wait).await
    }
}

/// Holds a heartbeat until the member's assignment changes, or for at most `wait`. `revision` is
/// the version of the assignment that the member already has.
async fn await_assignment(
    session: &Session,
    led: &LocalCoordinator,
    group: &GroupName,
    member: &MemberId,
    revision: u64,
    wait: Duration,
) -> Result<HeartbeatResponse, Error> {
    let mut changes = led.coordinator.changes_of(group);
    let mut leadership = led.coordinator.leadership();
    let mut stopping = session.core.stopping.subscribe();
    let mut until = None;
    loop {
        changes.borrow_and_update();
        // Drop our reference to the group's state before waiting. As long as the reference exists,
        // the coordinator has to copy the state in order to apply a command.
        let deadline = {
            let known = led.coordinator.group(group.as_str());
            let found =
                known.as_ref().and_then(|known| Some((known, known.member(member.as_str())?)));
            let Some((known, found)) = found else {
                return Err(no_member(group, member, known.as_deref()));
            };
            // Respond early enough for the member to send its next heartbeat within the session
            // timeout.
            let wait = wait.min(found.session_timeout / 2);
            let deadline = *until.get_or_insert_with(|| Instant::now() + wait);
            if found.revision != revision || Instant::now() >= deadline || *stopping.borrow() {
                return Ok(heartbeat_response(known, found));
            }
            deadline
        };
        let lost = |now: &Leadership| now.role != Role::Leader || now.term != led.leadership.term;
        tokio::select! {
            biased;
            changed = changes.changed() => {
                changed.map_err(|_| not_coordinator(&led.cluster, group))?;
            }
            lost = leadership.wait_for(lost) => {
                // Ignore the result. An error means that the coordinator's replica was removed from
                // this broker, in which case the broker is no longer the leader either.
                drop(lost);
                return Err(not_coordinator(&led.cluster, group));
            }
            // The next iteration responds at once if the broker is stopping.
            _ = stopping.changed() => {}
            () = sleep_until(deadline) => {}
        }
    }
}

fn heartbeat_response(group: &Group, member: &Member) -> HeartbeatResponse {
    let (mut assignment, mut revoking) = (Vec::new(), Vec::new());
    for ((topic, partition), holding) in &member.holdings {
        let Some(name) = group.topic_name(*topic) else { continue };
        if !holding.revoking && group.is_withheld(*topic, *partition, holding) {
            continue;
        }
        let committed = group.committed(*topic, *partition).filter(|_| !holding.revoking);
        let assigned = AssignedPartition {
            topic: name.to_string(),
            topic_id: topic.to_string(),
            partition: partition.0,
            granted_epoch: holding.granted,
            committed: committed.map(committed_to_proto),
        };
        if holding.revoking { revoking.push(assigned) } else { assignment.push(assigned) }
    }
    HeartbeatResponse {
        revision: member.revision,
        member_epoch: member.epoch,
        assignment,
        session_timeout_ms: member.session_timeout.as_millis() as u32,
        revoking,
    }
}

/// Converts a committed offset to its protobuf message.
pub(super) fn committed_to_proto(committed: &Committed) -> CommittedOffset {
    CommittedOffset {
        offset: committed.offset.to_wire(),
        leader_epoch: committed.leader_epoch.unwrap_or(-1),
        metadata: committed.metadata.clone(),
        commit_time_ms: committed.time.0,
    }
}

/// The error for a member that is not in the group. A static member that was replaced by another
/// with the same instance id gets `FENCED_INSTANCE_ID`. Otherwise it would rejoin and push out its
/// replacement.
pub(super) fn no_member(group: &GroupName, member: &MemberId, known: Option<&Group>) -> Error {
    if known.is_some_and(|known| known.successor(member.as_str()).is_some()) {
        let message =
            format!("member {member} is fenced: another member joined with the same instance id");
        return Error::new(ErrorCode::FencedInstanceId, message);
    }
    unknown_member(group.as_str(), member.as_str())
}

fn unknown_member(group: &str, member: &str) -> Error {
    let message =
        format!("group {group} has no member {member}: its session expired, or it never joined");
    Error::new(ErrorCode::UnknownMemberId, message)
}

/// Adds the member to the group or updates its subscription. Does nothing if neither has changed.
async fn join(
    session: &Session,
    led: &LocalCoordinator,
    group: &GroupName,
    member: &MemberId,
    requested: &SubscriptionProto,
) -> Result<(), Error> {
    let join = parse_join(member, requested)?;
    let before = led.coordinator.group(group.as_str());
    let known = before.as_ref().and_then(|group| group.member(member.as_str()));
    let same = known.is_some_and(|known| {
        known.subscription == join.subscription
            && known.instance == join.instance
            && known.client_id == join.client_id
            && known.session_timeout == join.session_timeout
            && known.rebalance_timeout == join.rebalance_timeout
    });
    if same {
        return Ok(());
    }
    let was_member = known.is_some();
    drop(before);
    let topics = prepare_join(session, led, group, &join.subscription).await?;
    propose(led, group, &Command::Join { group: group.clone(), join, topics }).await?;
    log_join(group, member, requested, was_member);
    Ok(())
}

/// Resolves a joining member's subscription to topics. If partitions were created since the group
/// last consumed those topics, also commits the offsets at which the group will start reading the
/// new partitions.
pub(super) async fn prepare_join(
    session: &Session,
    led: &LocalCoordinator,
    group: &GroupName,
    subscription: &Subscription,
) -> Result<Topics, Error> {
    let before = led.coordinator.group(group.as_str());
    // A group with classic protocol members would reject this join. Fail now, before any start
    // offsets are stored for it.
    before.as_deref().map_or(Ok(()), Group::check_no_classic_members).map_err(rejected)?;
    let is_subscribed = before.is_some_and(|before| covers(&before, subscription));
    // If this broker has just become the coordinator's leader, its cluster metadata may lack topics
    // that the groups already use. So catch up with the controller once per term.
    let (id, term) = (led.coordinator.id(), led.leadership.term);
    if !session.core.sessions.has_caught_up(id, term) {
        led.cluster.refresh().await?;
        session.core.sessions.mark_caught_up(id, term);
    } else if !is_subscribed {
        // The subscription is new to the group, so try to catch up. Stale metadata could lack a
        // partition that was created just before the join. That partition would later look newer
        // than the subscription, and the group would read it from its beginning. This costs only a
        // few extra records, so the join continues even if catching up fails.
        let deadline = Instant::now() + REFRESH_TIMEOUT;
        let _ = timeout_at(deadline, led.cluster.catch_up_in_memory(deadline)).await;
    }
    let machine = led.cluster.machine();
    let pattern = subscription.pattern.as_deref();
    let topics = resolve(&machine, subscription.topics.iter(), pattern.into_iter());
    let started = start_new_partitions(session, led, group, &machine, &topics).await;
    started.map_err(|err| command_error(led, group, err))?;
    Ok(topics)
}

/// Whether members of `group` already subscribe to every name and the pattern of `subscription`.
fn covers(group: &Group, subscription: &Subscription) -> bool {
    let (named, pattern) = (group.named_topics(), subscription.pattern.as_deref());
    subscription.topics.iter().all(|topic| named.contains(topic))
        && pattern.is_none_or(|pattern| group.patterns().contains(pattern))
}

/// Before a member joins, stores start offsets for any newly created partitions of its topics, so
/// that the group reads those partitions from their beginning.
async fn start_new_partitions(
    session: &Session,
    led: &LocalCoordinator,
    name: &GroupName,
    machine: &Machine,
    joining: &Topics,
) -> Result<(), CommandError> {
    let candidates = led.coordinator.group(name.as_str()).map(|group| {
        let mut candidates = new_partitions::added_to_committed_topics(machine, &group);
        candidates.retain(|candidate| joining.known.contains_key(candidate.topic()));
        candidates.extend(new_partitions::matched_since_last_commit(machine, &group, joining));
        candidates
    });
    new_partitions::start_candidates(&session.core, led, name, candidates.unwrap_or_default())
        .await?;
    new_partitions::start_added(led, name, machine).await
}

fn log_join(group: &GroupName, member: &MemberId, requested: &SubscriptionProto, was_member: bool) {
    // Client ids and patterns may hold control characters. The logger escapes string fields, but
    // not fields that are formatted with `%`.
    let (client_id, topics) = (requested.client_id.as_str(), requested.topics.join(","));
    let instance = Some(requested.instance_id.as_str()).filter(|id| !id.is_empty());
    let pattern = Some(requested.topic_pattern.as_str()).filter(|pattern| !pattern.is_empty());
    if was_member {
        info!(%group, %member, client_id, instance, topics, pattern, "member changed its subscription");
    } else {
        info!(%group, %member, client_id, instance, topics, pattern, "member joined the group");
    }
}

fn parse_join(member: &MemberId, requested: &SubscriptionProto) -> Result<Join, Error> {
    at_most(requested.topics.len(), limits::SUBSCRIBED_TOPICS_MAX, "topics")?;
    if requested.topics.is_empty() && requested.topic_pattern.is_empty() {
        return Err(invalid("a subscription must have at least one topic or a topic pattern"));
    }
    let topics: Result<_, _> = requested.topics.iter().map(|name| TopicName::new(name)).collect();
    let topics = topics.map_err(|err| Error::new(ErrorCode::InvalidTopic, err.to_string()))?;
    let pattern = (!requested.topic_pattern.is_empty()).then(|| requested.topic_pattern.clone());
    pattern.as_deref().map_or(Ok(()), check_pattern)?;
    let instance =
        (!requested.instance_id.is_empty()).then(|| InstanceId::new(&requested.instance_id));
    let instance = instance.transpose().map_err(|err| invalid(err.to_string()))?;
    if requested.client_id.len() > GROUP_ID_BYTES_MAX {
        return Err(invalid(format!("client id is longer than {GROUP_ID_BYTES_MAX} bytes")));
    }
    Ok(Join {
        member: member.clone(),
        instance,
        client_id: requested.client_id.clone(),
        subscription: Subscription { topics, pattern },
        session_timeout: timeout(requested.session_timeout_ms, SESSION_TIMEOUT_DEFAULT, "session")?,
        rebalance_timeout: timeout(
            requested.rebalance_timeout_ms,
            REBALANCE_TIMEOUT_DEFAULT,
            "rebalance",
        )?,
    })
}

fn timeout(ms: u32, default: Duration, what: &str) -> Result<Duration, Error> {
    let timeout = if ms == 0 { default } else { Duration::from_millis(ms.into()) };
    if (TIMEOUT_MIN..=TIMEOUT_MAX).contains(&timeout) {
        return Ok(timeout);
    }
    let (least, most) = (TIMEOUT_MIN.as_millis(), TIMEOUT_MAX.as_millis());
    let message = format!("{what} timeout is {ms} ms, but must be from {least} to {most} ms");
    Err(Error::new(ErrorCode::InvalidSessionTimeout, message))
}

/// Completes the revocation of each revoked partition that the member no longer lists in `held`.
/// Proposes no command if there is no such partition.
///
/// Does nothing if the member has not seen the latest version of its assignment (`revision`). A
/// partition that the member reports as released may have been assigned to it again since.
async fn acknowledge<'a>(
    led: &LocalCoordinator,
    group: &GroupName,
    member: &MemberId,
    revision: u64,
    held: impl Iterator<Item = (&'a str, u32)>,
) -> Result<(), Error> {
    let Some(known) = led.coordinator.group(group.as_str()) else { return Ok(()) };
    // Ignore an unknown member here. The caller returns that error when it builds the response.
    let Some(found) = known.member(member.as_str()) else { return Ok(()) };
    let held: BTreeSet<(&str, u32)> = held.collect_tree();
    let holds = |(topic, partition): &(TopicId, PartitionId)| {
        let name = known.topic_name(*topic);
        name.is_some_and(|name| held.contains(&(name.as_str(), partition.0)))
    };
    let has_released = found.holdings.iter().any(|(at, holding)| holding.revoking && !holds(at));
    if !has_released || revision != found.revision {
        return Ok(());
    }
    let holdings = found.holdings.keys().filter(|at| holds(at)).copied().collect_tree();
    let command = Command::Acknowledge { group: group.clone(), member: member.clone(), holdings };
    propose(led, group, &command).await
}

impl Call for LeaveGroupRequest {
    const OPERATION: Operation = Operation::Read;

    fn prepare(&mut self, session: &Session) -> Result<(), Error> {
        session.forget_consumer(Consumer::Member { group: &self.group_id, id: &self.member_id });
        Ok(())
    }

    fn without_coordinators(&self) -> Option<Result<LeaveGroupResponse, Error>> {
        Some(Ok(LeaveGroupResponse {}))
    }

    fn group_id(&self) -> &str {
        &self.group_id
    }

    async fn handle(
        &self,
        _: &Session,
        led: &LocalCoordinator,
        group: &GroupName,
    ) -> Result<LeaveGroupResponse, Error> {
        let member = member_id(&self.member_id)?;
        // Before the member leaves, store start offsets for any partitions that were added to the
        // group's topics. The group recognizes such partitions by remembering each topic's
        // partition count, and it forgets that count when the topic's last subscriber leaves.
        let started = new_partitions::start_added(led, group, &led.cluster.machine()).await;
        started.map_err(|err| command_error(led, group, err))?;
        let known = led.coordinator.group(group.as_str());
        let client_id =
            known.and_then(|known| Some(known.member(member.as_str())?.client_id.clone()));
        propose(led, group, &Command::Leave { group: group.clone(), member: member.clone() })
            .await?;
        if let Some(client_id) = client_id {
            info!(%group, %member, client_id, "member left the group");
        }
        Ok(LeaveGroupResponse {})
    }
}
