//! Lists, describes and deletes consumer groups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{TryFutureExt, join_all};
use tidelog_proto::v1::{
    DeleteGroupRequest, DeleteGroupResponse, DescribeGroupRequest, DescribeGroupResponse, Error,
    GroupHolding, GroupListing, GroupMember, GroupOffset, GroupState, ListGroupsRequest,
    ListGroupsResponse,
};
use tidelog_state::PARTITIONS_MAX;
use tidelog_state::group::{
    ClassicGroup, ClassicMember, Command, Group, Member, State, consumer_protocol,
};
use tidelog_text::Endpoint;
use tidelog_types::{
    BrokerId, CollectTree, ErrorCode, GroupName, MemberId, PartitionId, RaftGroupId, TopicId,
    TopicName,
};
use tokio::time::Instant;
use tracing::info;

use super::coordinator::new_partitions;
use super::offsets::all_offsets;
use super::route::Call;
use super::{command_error, group_not_found, propose};
use crate::auth::{Operation, Resource};
use crate::cluster::Cluster;
use crate::cluster::route::Failure;
use crate::coordinator::{LocalCoordinator, coordinators};
use crate::{Session, limits};

/// How long another broker may take to list the groups that it coordinates.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);

/// Lists the consumer groups that the caller may describe. If the caller is another broker, lists
/// only the groups whose coordinators this broker leads.
pub(crate) async fn list(
    session: &Session,
    _: ListGroupsRequest,
) -> Result<ListGroupsResponse, Error> {
    let cluster = session.core.cluster()?;
    if !session.may_forward() {
        let led = cluster.led_coordinators();
        let groups = led.iter().flat_map(listings).collect();
        let led = led.iter().map(|led| led.coordinator.id().partition.0).collect();
        return Ok(ListGroupsResponse { groups, led });
    }
    let deadline = Instant::now() + limits::COORDINATOR_TIMEOUT;
    if coordinators(&cluster.machine()) == 0 {
        cluster.catch_up(deadline).await?;
    }
    let attempt = |_: Option<&Error>| list_once(&cluster).map_err(Failure::Transient);
    let groups = cluster.retry(deadline, attempt).await?.into_values();
    let visible = groups.filter(|group| session.may_describe(Resource::Group(&group.group_id)));
    Ok(ListGroupsResponse { groups: visible.collect(), led: Vec::new() })
}

async fn list_once(cluster: &Arc<Cluster>) -> Result<BTreeMap<String, GroupListing>, Error> {
    let mut groups = BTreeMap::new();
    let mut elsewhere: BTreeMap<BrokerId, Vec<u32>> = BTreeMap::new();
    for number in 0..coordinators(&cluster.machine()) as u32 {
        let id = RaftGroupId::new(TopicId::CONSUMER_GROUPS, PartitionId(number));
        if let Some(led) = cluster.led_coordinator(id) {
            let listed = listings(&led).into_iter().map(|group| (group.group_id.clone(), group));
            groups.extend(listed);
            continue;
        }
        let leader = cluster.leader_of(id).map(|(leader, _)| leader);
        let leader = leader.filter(|leader| *leader != cluster.me);
        let unavailable = || {
            let message = format!("group coordinator {number} has no leader");
            Error::new(ErrorCode::CoordinatorNotAvailable, message)
        };
        elsewhere.entry(leader.ok_or_else(unavailable)?.broker).or_default().push(number);
    }
    let lists = elsewhere.into_iter().map(|(broker, wanted)| list_remote(cluster, broker, wanted));
    for listed in join_all(lists).await {
        groups.extend(listed?.into_iter().map(|group| (group.group_id.clone(), group)));
    }
    Ok(groups)
}

/// Asks `broker` for its groups. Fails unless it leads all the coordinators in `wanted`.
async fn list_remote(
    cluster: &Cluster,
    broker: BrokerId,
    wanted: Vec<u32>,
) -> Result<Vec<GroupListing>, Error> {
    let unavailable = |reason: String| {
        let message = format!("cannot list the groups that broker {broker} coordinates: {reason}");
        Error::new(ErrorCode::CoordinatorNotAvailable, message)
    };
    let listed = cluster.forward(broker, &ListGroupsRequest {}, LIST_TIMEOUT).await;
    let ListGroupsResponse { groups, led } = listed.map_err(|err| unavailable(err.to_string()))?;
    match wanted.into_iter().find(|number| !led.contains(number)) {
        Some(number) => Err(unavailable(format!("it does not lead coordinator {number} yet"))),
        None => Ok(groups),
    }
}

fn listings(led: &LocalCoordinator) -> Vec<GroupListing> {
    let listing = |(name, group): (GroupName, Arc<Group>)| GroupListing {
        group_id: name.to_string(),
        state: state(&group).into(),
        members: group.member_count() as u32,
    };
    led.coordinator.groups().into_iter().map(listing).collect()
}

fn state(group: &Group) -> GroupState {
    match group.state() {
        State::Empty => GroupState::Empty,
        State::Reconciling => GroupState::Reconciling,
        State::Stable => GroupState::Stable,
    }
}

impl Call for DescribeGroupRequest {
    const OPERATION: Operation = Operation::Describe;

    fn hide_unauthorized(response: &mut DescribeGroupResponse, session: &Session) {
        let may_see = |topic: &String| session.may_describe(Resource::Topic(topic));
        response.offsets.retain(|offset| may_see(&offset.topic));
        for member in &mut response.members {
            member.topics.retain(may_see);
            member.holdings.retain(|holding| may_see(&holding.topic));
        }
    }

    fn locate(response: &mut DescribeGroupResponse, session: &Session) {
        let listener = crate::ListenerId::new(Endpoint::Client, session.caller().network.clone());
        if let Some(cluster) = session.core.running() {
            response.coordinator =
                response.coordinator.take().map(|it| cluster.locate(it, &listener));
        }
    }

    fn group_id(&self) -> &str {
        &self.group_id
    }

    async fn handle(
        &self,
        session: &Session,
        led: &LocalCoordinator,
        group: &GroupName,
    ) -> Result<DescribeGroupResponse, Error> {
        let confirmed = led.coordinator.linearize().await;
        confirmed.map_err(|err| command_error(led, group, err))?;
        let known = led.coordinator.group(group.as_str()).ok_or_else(|| group_not_found(group))?;
        // `locate` adds the address, for the caller's listener.
        let coordinator = led.cluster.leader_hint(led.coordinator.id());
        Ok(DescribeGroupResponse {
            group_id: group.to_string(),
            state: state(&known).into(),
            epoch: known.classic().map_or(known.epoch(), ClassicGroup::generation),
            coordinator,
            members: members(&known),
            offsets: offsets(session, led, &known).await?,
        })
    }
}

/// Lists the group's committed offsets. Also lists, without an offset, each newly created partition
/// that has records the group has yet to read. Otherwise the lag of a stopped group would leave
/// those partitions out.
async fn offsets(
    session: &Session,
    led: &LocalCoordinator,
    group: &Group,
) -> Result<Vec<GroupOffset>, Error> {
    let mut offsets = all_offsets(led, group).await?;
    let candidates = new_partitions::added_to_committed_topics(&led.cluster.machine(), group);
    for start in new_partitions::with_unread_records(&session.core, led, candidates).await {
        let (topic, partition) = (start.name.to_string(), start.partition.0);
        offsets.push(GroupOffset { topic, partition, committed: None });
    }
    offsets.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
    Ok(offsets)
}

pub(super) fn members(group: &Group) -> Vec<GroupMember> {
    match group.classic() {
        Some(classic) => {
            classic.members().map(|(id, it)| classic_member(classic, id, it)).collect()
        }
        None => group.members().map(|(id, it)| member(group, id, it)).collect(),
    }
}

/// Describes a classic member. Its topics and partitions are known only if it is a consumer.
fn classic_member(classic: &ClassicGroup, id: &MemberId, member: &ClassicMember) -> GroupMember {
    let (settings, generation) = (&member.settings, classic.generation());
    let topics = consumer_protocol::subscription(classic, member).unwrap_or_default();
    let assignment = consumer_protocol::assignment(classic, member).unwrap_or_default();
    // Leave out invalid topic names, because clients would reject the whole group description.
    let assignment = assignment.iter().filter(|(topic, _)| TopicName::new(topic).is_ok());
    let partitions =
        assignment.flat_map(|(topic, it)| it.iter().map(|partition| (*topic, *partition)));
    let holding = |(topic, partition): (&str, u32)| GroupHolding {
        topic: topic.to_owned(),
        partition,
        granted_epoch: generation,
        revoking: false,
    };
    let partitions: BTreeSet<_> = partitions.take(PARTITIONS_MAX).collect_tree();
    GroupMember {
        member_id: id.to_string(),
        instance_id: settings.instance.as_ref().map(ToString::to_string).unwrap_or_default(),
        client_id: settings.client_id.clone(),
        epoch: generation,
        topics: topics.into_iter().map(str::to_owned).collect(),
        topic_pattern: String::new(),
        holdings: partitions.into_iter().map(holding).collect(),
        session_timeout_ms: settings.session_timeout.as_millis() as u32,
    }
}

fn member(group: &Group, id: &MemberId, member: &Member) -> GroupMember {
    let holding = |((topic, partition), holding): (&(TopicId, PartitionId), &_)| {
        let tidelog_state::group::Ownership { granted, revoking } = *holding;
        let topic = group.topic_name(*topic)?.to_string();
        Some(GroupHolding { topic, partition: partition.0, granted_epoch: granted, revoking })
    };
    let mut holdings: Vec<_> = member.holdings.iter().filter_map(holding).collect();
    holdings.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
    GroupMember {
        member_id: id.to_string(),
        instance_id: member.instance.as_ref().map(ToString::to_string).unwrap_or_default(),
        client_id: member.client_id.clone(),
        epoch: member.epoch,
        topics: member.subscription.topics.iter().map(ToString::to_string).collect(),
        topic_pattern: member.subscription.pattern.clone().unwrap_or_default(),
        holdings,
        session_timeout_ms: member.session_timeout.as_millis() as u32,
    }
}

impl Call for DeleteGroupRequest {
    const OPERATION: Operation = Operation::Delete;

    fn group_id(&self) -> &str {
        &self.group_id
    }

    async fn handle(
        &self,
        _: &Session,
        led: &LocalCoordinator,
        group: &GroupName,
    ) -> Result<DeleteGroupResponse, Error> {
        propose(led, group, &Command::Delete { group: group.clone() }).await?;
        info!(%group, "group deleted");
        Ok(DeleteGroupResponse {})
    }
}
