//! SyncGroup, Heartbeat and LeaveGroup: the calls of a classic member after it has joined.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use tidelog_state::group::{
    AssignedTopics, ClassicGroup, ClassicMember, Group, KafkaCommand, Phase,
};
use tidelog_types::{CollectTree, ErrorCode, InstanceId, MemberId};
use tracing::info;

use super::local::{LocalGroup, instance_id, known_member_id, unknown_member};
use super::{Response, consumer, migration};
use crate::auth::Operation;
use crate::cluster::rejected;
use crate::groups::coordinator::new_partitions::start_assigned;
use crate::{Error, Session};

/// The ids by which a Kafka request identifies a member of a consumer group.
#[derive(Clone, Copy, Debug)]
pub struct MemberRef<'a> {
    /// The member id. Empty if the request has none.
    pub id: &'a str,
    /// The instance id of a static member.
    pub instance: Option<&'a str>,
}

/// A request for a member's assignment.
#[derive(Clone, Debug)]
pub struct ClassicSync<'a> {
    /// The member.
    pub member: MemberRef<'a>,
    /// The generation that the member has joined.
    pub generation: i32,
    /// The protocol type that the member expects the group to have, such as `consumer`.
    pub protocol_type: Option<&'a str>,
    /// The protocol that the member expects the group to use. For consumers, this names the
    /// assignor.
    pub protocol: Option<&'a str>,
    /// The assignment of each member, by member id. Only the group's leader sends these.
    pub assignments: Vec<(String, Bytes)>,
}

/// The answer to a [`ClassicSync`].
#[derive(Clone, Debug)]
pub struct ClassicAssignment {
    /// The kind of group.
    pub protocol_type: String,
    /// The protocol that the group uses in this generation. For consumers, this names the assignor.
    pub protocol: String,
    /// The bytes that the group's leader sent for this member.
    pub assignment: Bytes,
}

impl Session {
    /// Waits for the member's assignment. The group leader's request carries all assignments.
    #[inline(never)]
    pub fn sync_classic_group<'a>(
        &'a self,
        group: &'a str,
        request: ClassicSync<'a>,
    ) -> Response<'a, ClassicAssignment> {
        Box::pin(
            async move { sync(&LocalGroup::open(self, Operation::Read, group)?, request).await },
        )
    }

    /// Keeps a classic member alive. Fails with `REBALANCE_IN_PROGRESS` if it has to rejoin.
    #[inline(never)]
    pub fn classic_heartbeat<'a>(
        &'a self,
        group: &'a str,
        member: MemberRef<'a>,
        generation: i32,
    ) -> Response<'a, ()> {
        Box::pin(async move {
            let group = LocalGroup::open(self, Operation::Read, group)?;
            let (id, instance) = (known_member_id(member.id)?, instance_id(member.instance)?);
            let must_rejoin = |known: Option<&Group>| {
                if let Some((known, consumer)) = migration::identify(known, &id, instance.as_ref())?
                {
                    consumer.check_generation(generation.try_into().ok()).map_err(rejected)?;
                    return Ok(known.must_rejoin(id.as_str()));
                }
                let classic = in_generation(known, &id, instance.as_ref(), generation)?;
                Ok(classic.phase() == Phase::Preparing)
            };
            let must_rejoin = group.check(must_rejoin).await?;
            group.record_heartbeat(&id);
            if must_rejoin { Err(rebalancing()) } else { Ok(()) }
        })
    }

    /// Removes members, and returns one result for each. Admin tools also use this call, and may
    /// name a static member by its instance id alone.
    #[inline(never)]
    pub fn remove_kafka_members<'a>(
        &'a self,
        group: &'a str,
        members: &'a [MemberRef<'a>],
    ) -> Response<'a, Vec<Result<(), Error>>> {
        Box::pin(
            async move { leave(&LocalGroup::open(self, Operation::Read, group)?, members).await },
        )
    }
}

/// Looks up the classic member that sent a request.
pub(super) fn identify<'a>(
    group: Option<&'a Group>,
    id: &MemberId,
    instance: Option<&InstanceId>,
) -> Result<(&'a ClassicGroup, &'a ClassicMember), Error> {
    let classic = group.and_then(Group::classic).ok_or_else(|| unknown_member(id))?;
    Ok((classic, classic.identify(id.as_str(), instance).map_err(rejected)?))
}

/// Checks that the member belongs to the group's current generation.
fn in_generation<'a>(
    group: Option<&'a Group>,
    id: &MemberId,
    instance: Option<&InstanceId>,
    generation: i32,
) -> Result<&'a ClassicGroup, Error> {
    let (classic, _) = identify(group, id, instance)?;
    classic.check_generation(generation.try_into().ok()).map_err(rejected)?;
    Ok(classic)
}

async fn sync(
    group: &LocalGroup<'_>,
    request: ClassicSync<'_>,
) -> Result<ClassicAssignment, Error> {
    let (id, instance) =
        (known_member_id(request.member.id)?, instance_id(request.member.instance)?);
    let check = |known: Option<&Group>| {
        if let Some((_, consumer)) = migration::identify(known, &id, instance.as_ref())? {
            consumer.check_generation(request.generation.try_into().ok()).map_err(rejected)?;
            return Ok((consumer.generation, None));
        }
        let classic = in_generation(known, &id, instance.as_ref(), request.generation)?;
        check_protocol(classic, &request)?;
        let assigns = classic.phase() == Phase::Completing && classic.leader() == Some(&id);
        let of_member = |(id, assignment): &(String, Bytes)| {
            classic.member(id)?;
            Some((MemberId::new(id).ok()?, assignment.clone()))
        };
        let assignments: Option<BTreeMap<_, _>> =
            assigns.then(|| request.assignments.iter().filter_map(of_member).collect_tree());
        Ok((classic.generation(), assignments))
    };
    let (generation, assignments) = group.check(check).await?;
    if let Some(assignments) = assignments {
        group.record_heartbeat(&id);
        let topics = start_new_partitions(group, assignments.values().cloned().collect()).await?;
        let member = id.clone();
        let sync = KafkaCommand::ClassicSync { member, generation, assignments, topics };
        let sent = group.propose(sync).await;
        // If the group has just become mixed, the coordinator's assignment replaces the leader's.
        if !group.read(migration::is_server_assigned) {
            sent?;
            let members = group.read(|known| known.map_or(0, Group::member_count));
            info!(group = %group.name, generation, members, "the group's leader sent its assignment");
        }
    }
    let poll = |known: Option<&Group>| {
        if let Some((known, consumer)) = migration::identify(known, &id, instance.as_ref())? {
            consumer.check_generation(Some(generation)).map_err(|_| rebalancing())?;
            return migration::assignment(known, consumer, &request).map(Some);
        }
        let (classic, member) = identify(known, &id, instance.as_ref())?;
        if classic.generation() != generation || classic.phase() == Phase::Preparing {
            return Err(rebalancing());
        }
        Ok((classic.phase() == Phase::Stable).then(|| ClassicAssignment {
            protocol_type: classic.protocol_type().to_owned(),
            protocol: classic.protocol().unwrap_or_default().to_owned(),
            assignment: member.assignment.clone(),
        }))
    };
    group.park(&id, poll).await
}

/// Makes the group read its new partitions from their beginning, whatever `auto.offset.reset` says.
pub(super) async fn start_new_partitions(
    group: &LocalGroup<'_>,
    assignments: Vec<Bytes>,
) -> Result<AssignedTopics, Error> {
    let started = start_assigned(&group.session.core, &group.led, &group.name, &assignments);
    group.with_quorum(started).await
}

fn check_protocol(classic: &ClassicGroup, request: &ClassicSync<'_>) -> Result<(), Error> {
    if request.protocol_type.is_none_or(|it| it == classic.protocol_type())
        && request.protocol.is_none_or(|it| Some(it) == classic.protocol())
    {
        return Ok(());
    }
    Err(other_protocol())
}

pub(super) fn other_protocol() -> Error {
    let message = "the member's protocol type or protocol name differs from the group's";
    Error::new(ErrorCode::InconsistentGroupProtocol, message)
}

fn rebalancing() -> Error {
    Error::new(ErrorCode::RebalanceInProgress, "the group is rebalancing: rejoin it")
}

async fn leave(
    group: &LocalGroup<'_>,
    members: &[MemberRef<'_>],
) -> Result<Vec<Result<(), Error>>, Error> {
    group.linearize().await?;
    let found: Vec<_> = group
        .read(|known| members.iter().map(|member| find_leaving(group, known, *member)).collect());
    let ids: BTreeSet<_> = found.iter().flatten().flatten().cloned().collect_tree();
    if !ids.is_empty() {
        remove(group, &ids).await?;
    }
    Ok(found.into_iter().map(|found| found.map(drop)).collect())
}

/// Removes members. Each protocol has its own command for that, so this starts over if the group
/// changes its protocol meanwhile.
async fn remove(group: &LocalGroup<'_>, ids: &BTreeSet<MemberId>) -> Result<(), Error> {
    let is_classic = || group.read(|known| known.and_then(Group::classic).is_some());
    loop {
        let was_classic = is_classic();
        if was_classic {
            group.propose(KafkaCommand::ClassicLeave { members: ids.clone() }).await?;
            ids.iter()
                .for_each(|member| info!(group = %group.name, %member, "member left the group"));
        } else {
            for id in ids {
                consumer::remove(group, id).await?;
            }
        }
        if is_classic() == was_classic {
            return Ok(());
        }
    }
}

/// Finds the id of the member that a LeaveGroup request names. Returns `None` if there is no member
/// to remove, because the client got its id in a `MEMBER_ID_REQUIRED` error and never joined with
/// it.
fn find_leaving(
    group: &LocalGroup<'_>,
    known: Option<&Group>,
    member: MemberRef<'_>,
) -> Result<Option<MemberId>, Error> {
    let instance = instance_id(member.instance)?;
    if let ("", Some(instance), Some(known)) = (member.id, &instance, known) {
        let assigned = known.members().find(|(_, it)| it.instance.as_ref() == Some(instance));
        let classic = known.classic().and_then(|classic| classic.static_member(instance));
        if let Some(id) = classic.or(assigned.map(|(id, _)| id)) {
            return Ok(Some(id.clone()));
        }
    }
    let id = known_member_id(member.id)?;
    if group.memory(|it| it.pending.take(&group.name, &id)) {
        return Ok(None);
    }
    if known.is_none_or(|known| known.member(id.as_str()).is_none()) {
        identify(known, &id, instance.as_ref())?;
    }
    Ok(Some(id))
}
