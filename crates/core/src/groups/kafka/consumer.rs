//! ConsumerGroupHeartbeat (KIP-848), built on Tidelog's native (gRPC) group protocol.
//!
//! The native protocol was modelled on KIP-848, so the same state machine serves both. This module
//! handles the differences:
//!
//! - The epoch that a Kafka consumer sees is the native member epoch plus one, because Kafka uses
//!   epoch 0 to mean "join".
//! - The coordinator raises a member's epoch before it tells the member, so it also accepts older
//!   epochs.
//! - The coordinator responds to a heartbeat at once, and always includes the assignment.
//! - The consumer does not say which version of its assignment it has seen; see [`Delivery`].

use std::collections::BTreeSet;
use std::time::Duration;

use tidelog_state::group::{
    Assignor, CLIENT_ID_BYTES_MAX, Command, Group, Join, KafkaCommand, Member, Subscription,
    TIMEOUT_MAX, TIMEOUT_MIN,
};
use tidelog_types::{CollectTree, ErrorCode, MemberId, PartitionId, TopicId, TopicName};
use tracing::info;

use super::local::{LocalGroup, instance_id};
use super::{Client, MemberRef, Response, migration, truncate};
use crate::auth::{Operation, Resource};
use crate::coordinator::check_pattern;
use crate::groups::coordinator::{Delivery, new_partitions};
use crate::groups::heartbeat::{no_member, prepare_join};
use crate::groups::member_id;
use crate::request::at_most;
use crate::{Error, Session, invalid, limits};

/// The member epoch that a consumer sends to join, or to rejoin after it gave up all its
/// partitions.
const JOIN: i32 = 0;
/// The member epoch that a consumer sends to leave the group.
const LEAVE: i32 = -1;
/// The member epoch that a static consumer sends to leave temporarily. Its partitions stay reserved
/// for the next consumer with the same instance id.
const SUSPEND: i32 = -2;

/// How often a consumer sends heartbeats. Moving a partition between consumers takes up to two
/// intervals: one to revoke it from the old owner, and one to assign it to the new owner.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

type Partitions = BTreeSet<(TopicId, PartitionId)>;

/// A consumer's heartbeat. A field that is `None` has not changed since the last one.
#[derive(Clone, Debug)]
pub struct ConsumerHeartbeat<'a> {
    /// The member. If a joining consumer sends no id, the coordinator generates one.
    pub member: MemberRef<'a>,
    /// The client.
    pub client: Client<'a>,
    /// The member epoch from the last response. The special value 0 joins the group, -1 leaves it,
    /// and -2 leaves it temporarily.
    pub epoch: i32,
    /// The member expires if it takes longer than this to release a revoked partition.
    pub rebalance_timeout: Option<Duration>,
    /// The topics that the member subscribes to by name.
    pub topics: Option<&'a [String]>,
    /// The pattern that the member subscribes to. Empty for none.
    pub pattern: Option<&'a str>,
    /// The name of the assignor that the member asks for.
    pub assignor: Option<&'a str>,
    /// The partitions that the member owns.
    pub owned: Option<BTreeSet<(TopicId, PartitionId)>>,
}

/// The answer to a [`ConsumerHeartbeat`].
#[derive(Clone, Debug)]
pub struct ConsumerAssignment {
    /// The member id.
    pub member: MemberId,
    /// The epoch to send in heartbeats and commits.
    pub epoch: i32,
    /// When to send the next heartbeat.
    pub heartbeat_interval: Duration,
    /// The partitions to consume. `None` if the member has left.
    pub partitions: Option<BTreeSet<(TopicId, PartitionId)>>,
}

impl Session {
    /// Joins, stays in or leaves a group whose partitions the coordinator assigns.
    #[inline(never)]
    pub fn consumer_heartbeat<'a>(
        &'a self,
        group: &'a str,
        request: ConsumerHeartbeat<'a>,
    ) -> Response<'a, ConsumerAssignment> {
        Box::pin(async move {
            let group = LocalGroup::open(self, Operation::Read, group)?;
            let topics = request.topics.unwrap_or_default();
            at_most(topics.len(), limits::SUBSCRIBED_TOPICS_MAX, "topics")?;
            topics
                .iter()
                .try_for_each(|it| self.authorize(Operation::Describe, Resource::Topic(it)))?;
            heartbeat(&group, request).await
        })
    }
}

/// Converts a group epoch or member epoch to the value that Kafka clients see.
pub(super) fn wire_epoch(epoch: u32) -> i32 {
    i32::try_from(epoch).unwrap_or(i32::MAX).saturating_add(1)
}

/// Removes a member whose partitions the coordinator assigns.
pub(super) async fn remove(group: &LocalGroup<'_>, member: &MemberId) -> Result<(), Error> {
    // First store start offsets for any partitions that were added to the group's topics. The group
    // recognizes such partitions by remembering each topic's partition count, and it forgets that
    // count when the topic's last subscriber leaves.
    let machine = group.led.cluster.machine();
    group.with_quorum(new_partitions::start_added(&group.led, &group.name, &machine)).await?;
    let leave = Command::Leave { group: group.name.clone(), member: member.clone() };
    group.propose_native(leave).await?;
    info!(group = %group.name, %member, "member left the group");
    Ok(())
}

async fn heartbeat(
    group: &LocalGroup<'_>,
    request: ConsumerHeartbeat<'_>,
) -> Result<ConsumerAssignment, Error> {
    let member = match (request.member.id, request.epoch) {
        ("", JOIN) => group.new_member_id(request.client.id),
        (id, _) => member_id(id)?,
    };
    let (epoch, partitions) = match request.epoch {
        LEAVE | SUSPEND => (leave(group, &member, request.epoch).await?, None),
        JOIN.. => stay(group, &member, request).await.map(|(epoch, it)| (epoch, Some(it)))?,
        epoch => return Err(invalid(format!("member epoch {epoch} is invalid"))),
    };
    Ok(ConsumerAssignment { member, epoch, heartbeat_interval: HEARTBEAT_INTERVAL, partitions })
}

/// Handles a heartbeat in which a consumer leaves the group. Succeeds for an unknown member too,
/// because the request may be a retry.
async fn leave(group: &LocalGroup<'_>, id: &MemberId, epoch: i32) -> Result<i32, Error> {
    group.linearize().await?;
    let is_static = group.read(|known| {
        known?.kafka_consumer(id.as_str()).filter(|consumer| consumer.classic.is_none())?;
        Some(known?.member(id.as_str())?.instance.is_some())
    });
    match is_static {
        Some(true) if epoch == SUSPEND => {
            group.record_heartbeat(id);
            group.propose(KafkaCommand::ConsumerSuspend { member: id.clone() }).await?;
            info!(group = %group.name, member = %id, "static member stopped");
        }
        Some(_) => remove(group, id).await?,
        None => {}
    }
    Ok(epoch)
}

/// Handles a join or a regular heartbeat. Returns the member's epoch and assignment.
async fn stay(
    group: &LocalGroup<'_>,
    id: &MemberId,
    request: ConsumerHeartbeat<'_>,
) -> Result<(i32, Partitions), Error> {
    let current = match request.epoch {
        JOIN => None,
        epoch => Some(group.check(|known| settings(group, known, id, epoch)).await?),
    };
    group.record_heartbeat(id);
    let wanted = updated_settings(group, id, current.as_ref(), &request)?;
    if current.as_ref() != Some(&wanted) {
        join(group, wanted, request.client, current.is_none()).await?;
    }
    if request.epoch == JOIN {
        let key = (group.name.clone(), id.clone());
        group.memory(|it| it.deliveries.insert(key, Delivery::new(Partitions::new())));
    }
    acknowledge(group, id, request.owned).await?;
    let machine = group.led.cluster.machine();
    // A pattern also matches topics that the member may not describe. Leave those out.
    let is_visible = |(id, _): &(TopicId, PartitionId)| {
        let name = machine.topic(*id).map(|topic| topic.name.as_str());
        name.is_none_or(|name| group.session.may_describe(Resource::Topic(name)))
    };
    with_delivery(group, id, |member, delivery| {
        let mut assignment = partitions(member, false);
        if member.subscription.pattern.is_some() {
            assignment.retain(is_visible);
        }
        delivery.record_sent(&assignment);
        (wire_epoch(member.epoch), assignment)
    })
}

/// A consumer's settings and the assignor that it asks for.
type Settings = (Join, Option<Assignor>);

/// Returns the stored settings of a consumer. Fails if the consumer is unknown or has left
/// temporarily, or if the `epoch` that it sent is newer than its member epoch.
fn settings(
    group: &LocalGroup<'_>,
    known: Option<&Group>,
    id: &MemberId,
    epoch: i32,
) -> Result<Settings, Error> {
    let found = known.and_then(|it| it.member(id.as_str()).zip(it.kafka_consumer(id.as_str())));
    let found = found.filter(|(_, consumer)| consumer.classic.is_none());
    let (member, consumer) = found.ok_or_else(|| no_member(&group.name, id, known))?;
    if consumer.is_suspended || epoch > wire_epoch(member.epoch) {
        let message = format!("member {id} is not in epoch {epoch}: rejoin the group");
        return Err(Error::new(ErrorCode::FencedMemberEpoch, message));
    }
    let join = Join {
        member: id.clone(),
        instance: member.instance.clone(),
        client_id: member.client_id.clone(),
        subscription: member.subscription.clone(),
        session_timeout: member.session_timeout,
        rebalance_timeout: member.rebalance_timeout,
    };
    Ok((join, consumer.assignor))
}

/// Applies the fields that the request sets to the member's `current` settings.
fn updated_settings(
    group: &LocalGroup<'_>,
    id: &MemberId,
    current: Option<&Settings>,
    request: &ConsumerHeartbeat<'_>,
) -> Result<Settings, Error> {
    let clamp = |timeout: Duration| timeout.clamp(TIMEOUT_MIN, TIMEOUT_MAX);
    let (mut join, mut assignor) = match current {
        Some(current) => current.clone(),
        None => {
            let join = Join {
                member: id.clone(),
                instance: instance_id(request.member.instance)?,
                client_id: truncate(request.client.id, CLIENT_ID_BYTES_MAX).to_owned(),
                subscription: Subscription::default(),
                session_timeout: clamp(group.session.core.config.kafka.group_session_timeout.0),
                rebalance_timeout: TIMEOUT_MAX,
            };
            (join, None)
        }
    };
    join.rebalance_timeout = request.rebalance_timeout.map_or(join.rebalance_timeout, clamp);
    if let Some(topics) = request.topics {
        // As in Kafka, an invalid name is just a topic that does not exist.
        join.subscription.topics =
            topics.iter().filter_map(|it| TopicName::new(it).ok()).collect_tree();
    }
    if let Some(pattern) = request.pattern {
        check_pattern(pattern)?;
        join.subscription.pattern = (!pattern.is_empty()).then(|| pattern.to_owned());
    }
    if let Some(name) = request.assignor {
        assignor = Some(parse_assignor(name)?);
    }
    Ok((join, assignor))
}

fn parse_assignor(name: &str) -> Result<Assignor, Error> {
    Assignor::ALL.iter().copied().find(|assignor| assignor.name() == name).ok_or_else(|| {
        let message = format!("assignor {name:.64} is not supported: use uniform or range");
        Error::new(ErrorCode::UnsupportedAssignor, message)
    })
}

async fn join(
    group: &LocalGroup<'_>,
    (join, assignor): Settings,
    client: Client<'_>,
    is_new: bool,
) -> Result<(), Error> {
    let (member, client_id) = (join.member.clone(), join.client_id.clone());
    let client_host = truncate(client.host, CLIENT_ID_BYTES_MAX).to_owned();
    let mut proposed = propose_join(group, join.clone(), assignor, client_host.clone()).await;
    if migration::is_mismatch(&proposed) {
        proposed = migration::upgrade(group, join, assignor, client_host).await;
    }
    proposed?;
    if is_new {
        info!(group = %group.name, %member, client_id, "member joined the group");
    } else {
        info!(group = %group.name, %member, client_id, "member changed its subscription");
    }
    Ok(())
}

async fn propose_join(
    group: &LocalGroup<'_>,
    join: Join,
    assignor: Option<Assignor>,
    client_host: String,
) -> Result<(), Error> {
    let topics = prepare_join(group.session, &group.led, &group.name, &join.subscription).await?;
    group
        .propose(KafkaCommand::ConsumerJoin { join, topics, assignor, client_host })
        .await
        .map(drop)
}

/// Hands revoked partitions over to their next owners, once it is certain that this consumer is not
/// processing them. `owned` holds the partitions that the consumer reported in its heartbeat, or
/// `None` if the heartbeat had no such list.
async fn acknowledge(
    group: &LocalGroup<'_>,
    id: &MemberId,
    owned: Option<Partitions>,
) -> Result<(), Error> {
    let kept = with_delivery(group, id, |member, delivery| {
        let revoking = partitions(member, true);
        if let Some(mut owned) = owned {
            owned.retain(|partition| member.holdings.contains_key(partition));
            delivery.record_report(owned);
        } else if delivery.needs_report(&revoking) {
            // Return `NOT_COORDINATOR` to make the consumer look up its coordinator again. Its next
            // heartbeat then has all fields, including the owned partitions. After other errors,
            // librdkafka repeats the same request.
            let message = "the coordinator needs to know which partitions the member owns";
            return Err(Error::new(ErrorCode::NotCoordinator, message));
        }
        Ok((!revoking.is_subset(delivery.may_own())).then(|| delivery.may_own().clone()))
    })??;
    if let Some(holdings) = kept {
        let (name, member) = (group.name.clone(), id.clone());
        group.propose_native(Command::Acknowledge { group: name, member, holdings }).await?;
    }
    Ok(())
}

/// Calls `access` with member `id` and its `Delivery`. A `Delivery` records in memory which
/// assignments were sent to the member, and which partitions the member reported as owned.
fn with_delivery<T>(
    group: &LocalGroup<'_>,
    id: &MemberId,
    access: impl FnOnce(&Member, &mut Delivery) -> T,
) -> Result<T, Error> {
    group.read(|known| {
        let member = known.and_then(|known| known.member(id.as_str()));
        let member = member.ok_or_else(|| no_member(&group.name, id, known))?;
        // After a coordinator failover, it is unknown what the previous leader sent to the
        // consumer. Assume that the consumer may be processing any of its partitions.
        let after_failover = || Delivery::new(member.holdings.keys().copied().collect_tree());
        let key = (group.name.clone(), id.clone());
        Ok(group
            .memory(|it| access(member, it.deliveries.entry(key).or_insert_with(after_failover))))
    })
}

/// Returns the member's partitions that are being revoked, or, if `revoking` is false, those that
/// are not.
fn partitions(member: &Member, revoking: bool) -> Partitions {
    member
        .holdings
        .iter()
        .filter(|(_, it)| it.revoking == revoking)
        .map(|(at, _)| *at)
        .collect_tree()
}
