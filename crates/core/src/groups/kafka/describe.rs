//! Lists, describes and deletes consumer groups in Kafka's terms.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use tidelog_state::group::consumer_protocol::{
    PROTOCOL_TYPE, write_assignment, write_subscription,
};
use tidelog_state::group::{ClassicGroup, ClassicMember, Command, Group, Member, Phase, State};
use tidelog_types::{
    CollectTree, ErrorCode, GroupName, MemberId, PartitionId, RaftGroupId, TopicId,
};
use tracing::info;

use super::Response;
use super::consumer::wire_epoch;
use super::local::LocalGroup;
use crate::auth::{Operation, Resource};
use crate::coordinator::{coordinators, live_leader};
use crate::groups::group_not_found;
use crate::security::audit::changes::Change;
use crate::{Error, Session};

/// The rebalance protocol of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupKind {
    /// Kafka's classic protocol, in which the members assign the partitions. As in Kafka, a group
    /// that has only committed offsets also counts as classic.
    Classic,
    /// The coordinator assigns the partitions, to KIP-848 consumers or to native members.
    Consumer,
}

/// The state of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupState {
    /// The group has no members.
    Empty,
    /// A classic group waits for its members to join.
    PreparingRebalance,
    /// A classic group waits for its leader's assignment.
    CompletingRebalance,
    /// A member has yet to release a partition that the coordinator revoked.
    Reconciling,
    /// The members have their assignments.
    Stable,
}

/// A group in a listing.
#[derive(Clone, Debug)]
pub struct GroupSummary {
    /// The group id.
    pub id: GroupName,
    /// The rebalance protocol.
    pub kind: GroupKind,
    /// The kind of members, such as `consumer`. Empty for a group that has only offsets.
    pub protocol_type: String,
    /// The state.
    pub state: GroupState,
}

/// A group with its members.
#[derive(Clone, Debug)]
pub struct GroupDescription {
    /// The fields that also appear in a list of groups.
    pub summary: GroupSummary,
    /// The name of the group's partition assignor. Empty while a classic group is rebalancing.
    pub protocol: String,
    /// The group epoch or classic generation.
    pub epoch: i32,
    /// The members, sorted by id.
    pub members: Vec<MemberDescription>,
    /// What the caller may do with the group.
    pub operations: Vec<Operation>,
}

/// A member of a group. `epoch` and the fields below it are set only in a [`GroupKind::Consumer`]
/// group.
#[derive(Clone, Debug, Default)]
pub struct MemberDescription {
    /// The member id.
    pub id: String,
    /// The instance id of a static member.
    pub instance: Option<String>,
    /// The client's name.
    pub client_id: String,
    /// The client's address. Empty for a native member.
    pub client_host: String,
    /// The member's metadata in the classic protocol.
    pub metadata: Bytes,
    /// The member's assignment in the classic protocol.
    pub assignment: Bytes,
    /// The member epoch, or -2 for a static member that has stopped.
    pub epoch: i32,
    /// The topics that the member subscribes to by name.
    pub topics: Vec<String>,
    /// The pattern that the member subscribes to.
    pub pattern: Option<String>,
    /// The partitions that the member owns.
    pub owned: Vec<TopicPartitions>,
    /// The partitions that the member will own when the rebalance is complete.
    pub target: Vec<TopicPartitions>,
}

/// Partitions of one topic.
#[derive(Clone, Debug)]
pub struct TopicPartitions {
    /// The topic's id.
    pub id: TopicId,
    /// The topic's name.
    pub name: String,
    /// The partition numbers, in ascending order.
    pub partitions: Vec<i32>,
}

impl Session {
    /// Lists the groups whose coordinators this broker leads. A Kafka client asks every broker.
    ///
    /// # Errors
    /// While any coordinator has no leader, because no broker would list its groups.
    pub fn list_kafka_groups(&self) -> Result<Vec<GroupSummary>, Error> {
        let cluster = self.core.cluster()?;
        let mut groups = Vec::new();
        for number in 0..coordinators(&cluster.machine()) as u32 {
            let id = RaftGroupId::new(TopicId::CONSUMER_GROUPS, PartitionId(number));
            if let Some(led) = cluster.led_coordinator(id) {
                groups.extend(led.coordinator.groups().iter().map(|(id, it)| summary(id, it)));
            } else if live_leader(&cluster, id).is_none_or(|leader| leader == cluster.me.broker) {
                let message = format!("group coordinator {number} has no leader");
                return Err(Error::new(ErrorCode::CoordinatorLoadInProgress, message));
            }
        }
        groups.retain(|group| self.may_list_kafka_group(group.id.as_str()));
        Ok(groups)
    }

    /// Describes a group whose coordinator this broker leads.
    #[inline(never)]
    pub fn describe_kafka_group<'a>(&'a self, group: &'a str) -> Response<'a, GroupDescription> {
        Box::pin(async move {
            let group = LocalGroup::open(self, Operation::Describe, group)?;
            group.linearize().await?;
            let described = group.read(|known| Some(describe(self, &group.name, known?)));
            described.ok_or_else(|| group_not_found(&group.name))
        })
    }

    /// The ids of the members that still use the classic protocol in a [`GroupKind::Consumer`] group.
    ///
    /// # Errors
    /// If the caller is not authorized, or this broker does not lead the group's coordinator.
    pub fn classic_consumers(&self, group: &str) -> Result<BTreeSet<String>, Error> {
        let group = LocalGroup::open(self, Operation::Describe, group)?;
        Ok(group.read(|known| {
            let consumers = known.into_iter().flat_map(Group::classic_consumers);
            consumers.map(|(id, _)| id.to_string()).collect_tree()
        }))
    }

    /// Deletes an empty group whose coordinator this broker leads.
    #[inline(never)]
    pub fn delete_kafka_group<'a>(&'a self, group: &'a str) -> Response<'a, ()> {
        Box::pin(async move {
            let group = LocalGroup::open(self, Operation::Delete, group)?;
            let change = Change::new("DeleteGroup", "Group", &group.name, "");
            self.audited(
                [change],
                group.propose_native(Command::Delete { group: group.name.clone() }),
            )
            .await?;
            info!(group = %group.name, "group deleted");
            Ok(())
        })
    }
}

fn summary(id: &GroupName, group: &Group) -> GroupSummary {
    let state = match (group.classic().map(ClassicGroup::phase), group.state()) {
        (Some(Phase::Preparing), _) => GroupState::PreparingRebalance,
        (Some(Phase::Completing), _) => GroupState::CompletingRebalance,
        (_, State::Empty) => GroupState::Empty,
        (_, State::Reconciling) => GroupState::Reconciling,
        (_, State::Stable) => GroupState::Stable,
    };
    let (kind, protocol_type) = match group.is_server_assigned() {
        true => (GroupKind::Consumer, PROTOCOL_TYPE),
        false => (GroupKind::Classic, group.classic().map_or("", ClassicGroup::protocol_type)),
    };
    GroupSummary { id: id.clone(), kind, protocol_type: protocol_type.to_owned(), state }
}

fn describe(session: &Session, id: &GroupName, group: &Group) -> GroupDescription {
    let (protocol, epoch, members) = match group.classic() {
        Some(classic) => {
            // As in Kafka, show the group's protocol and its members' metadata and assignments only
            // while the group is stable, because a rebalance can change them.
            let protocol = classic.protocol().filter(|_| classic.phase() == Phase::Stable);
            let members = classic.members().map(|(id, it)| classic_member(id, it, protocol));
            (protocol, classic.generation() as i32, members.collect())
        }
        None => {
            let protocol = group.is_server_assigned().then(|| group.assignor().name());
            (protocol, wire_epoch(group.epoch()), assigned_members(session, group))
        }
    };
    let is_allowed = |it: &Operation| session.is_allowed(*it, Resource::Group(id.as_str()));
    let operations = Operation::all_on(Resource::Group(id.as_str()));
    GroupDescription {
        summary: summary(id, group),
        protocol: protocol.unwrap_or_default().to_owned(),
        epoch,
        members,
        operations: operations.iter().copied().filter(is_allowed).collect(),
    }
}

fn classic_member(
    id: &MemberId,
    member: &ClassicMember,
    protocol: Option<&str>,
) -> MemberDescription {
    let settings = &member.settings;
    MemberDescription {
        id: id.to_string(),
        instance: settings.instance.as_ref().map(ToString::to_string),
        client_id: settings.client_id.clone(),
        client_host: settings.client_host.clone(),
        metadata: protocol.and_then(|it| settings.metadata(it)).cloned().unwrap_or_default(),
        assignment: protocol.map(|_| member.assignment.clone()).unwrap_or_default(),
        ..MemberDescription::default()
    }
}

/// Describes the members whose partitions the coordinator assigns.
fn assigned_members(session: &Session, group: &Group) -> Vec<MemberDescription> {
    let mut targets: BTreeMap<&MemberId, Vec<_>> = BTreeMap::new();
    for (id, member) in group.members() {
        for (at, held) in &member.holdings {
            let next = if held.revoking { group.next_owner(at.0, at.1) } else { Some(id) };
            next.into_iter().for_each(|next| targets.entry(next).or_default().push(*at));
        }
    }
    let describe = |(id, member): (&MemberId, &Member)| {
        let consumer = group.kafka_consumer(id.as_str());
        let owned = by_topic(session, group, member.holdings.keys().copied().collect());
        let topics = member.subscription.topics.iter().map(ToString::to_string);
        let topics: Vec<_> =
            topics.filter(|it| session.may_describe(Resource::Topic(it))).collect();
        let assigned: Vec<_> = owned.iter().map(|it| (&*it.name, &*it.partitions)).collect();
        let classic = consumer.and_then(|consumer| consumer.classic.as_ref());
        let generation = classic.map(|classic| classic.generation as i32);
        let is_suspended = consumer.is_some_and(|it| it.is_suspended);
        MemberDescription {
            id: id.to_string(),
            instance: member.instance.as_ref().map(ToString::to_string),
            client_id: member.client_id.clone(),
            client_host: consumer.map(|it| it.client_host.clone()).unwrap_or_default(),
            metadata: write_subscription(&topics),
            assignment: write_assignment(&assigned),
            epoch: if is_suspended { -2 } else { generation.unwrap_or(wire_epoch(member.epoch)) },
            topics,
            pattern: member.subscription.pattern.clone(),
            owned,
            target: by_topic(session, group, targets.remove(id).unwrap_or_default()),
        }
    };
    group.members().map(describe).collect()
}

/// Groups partitions by topic, and leaves out the topics that the caller may not describe.
fn by_topic(
    session: &Session,
    group: &Group,
    mut partitions: Vec<(TopicId, PartitionId)>,
) -> Vec<TopicPartitions> {
    partitions.sort_unstable();
    let topic = |partitions: &[(TopicId, PartitionId)]| {
        let id = partitions[0].0;
        let name = group.topic_name(id)?.to_string();
        let partitions = partitions.iter().map(|(_, partition)| partition.0 as i32).collect();
        session.may_describe(Resource::Topic(&name)).then_some(TopicPartitions {
            id,
            name,
            partitions,
        })
    };
    partitions.chunk_by(|a, b| a.0 == b.0).filter_map(topic).collect()
}
