//! JoinGroup: a classic member enters a rebalance and waits for the next generation.

use std::time::Duration;

use bytes::Bytes;
use tidelog_state::group::{
    CLIENT_ID_BYTES_MAX, ClassicGroup, ClassicMember, ClassicSettings, Group, KafkaCommand, Phase,
};
use tidelog_types::{InstanceId, MemberId};
use tracing::info;

use super::classic::identify;
use super::local::{LocalGroup, instance_id, known_member_id};
use super::{Client, MemberRef, Response, migration, truncate};
use crate::auth::Operation;
use crate::cluster::rejected;
use crate::{Error, Session};

/// A request to join a classic group.
#[derive(Clone, Debug)]
pub struct ClassicJoin<'a> {
    /// The member. Its id is empty when it joins for the first time.
    pub member: MemberRef<'a>,
    /// The client.
    pub client: Client<'a>,
    /// Whether the client can handle [`JoinOutcome::MemberIdRequired`].
    pub can_retry_with_id: bool,
    /// The member expires if it sends no request for this long.
    pub session_timeout: Duration,
    /// How long a rebalance may wait for the member.
    pub rebalance_timeout: Duration,
    /// The kind of group, such as `consumer` or `connect`.
    pub protocol_type: String,
    /// The member's protocols, most preferred first, each with its metadata.
    pub protocols: Vec<(String, Bytes)>,
}

/// The answer to a [`ClassicJoin`].
#[derive(Clone, Debug)]
pub enum JoinOutcome {
    /// The client must join again with this member id (KIP-394). Its first request adds no member,
    /// so retries of that request leave no abandoned members in the group.
    MemberIdRequired(MemberId),
    /// The member is part of this generation.
    Joined(Generation),
}

/// A generation of a classic group, as one member sees it.
#[derive(Clone, Debug)]
pub struct Generation {
    /// The number of the generation.
    pub number: i32,
    /// The member's own id.
    pub member: MemberId,
    /// The kind of group.
    pub protocol_type: String,
    /// The protocol that was chosen from those that the members support. For consumers, this names
    /// the assignor.
    pub protocol: String,
    /// The member that computes the assignment. If the coordinator does that, no member has this id.
    pub leader: MemberId,
    /// Set if this static member has just replaced the leader of a stable group. Holds the old
    /// leader's member id. The existing assignment stays valid, so the member must not compute a
    /// new one.
    pub replaced_leader: Option<MemberId>,
    /// All members if this member is the leader, and otherwise none.
    pub members: Vec<GenerationMember>,
}

/// A member of a [`Generation`].
#[derive(Clone, Debug)]
pub struct GenerationMember {
    /// The member id.
    pub id: MemberId,
    /// The instance id of a static member.
    pub instance: Option<InstanceId>,
    /// The member's metadata for the elected protocol.
    pub metadata: Bytes,
}

impl Session {
    /// Joins a classic group, and waits until the rebalance has collected its members.
    #[inline(never)]
    pub fn join_classic_group<'a>(
        &'a self,
        group: &'a str,
        request: ClassicJoin<'a>,
    ) -> Response<'a, JoinOutcome> {
        Box::pin(
            async move { join(&LocalGroup::open(self, Operation::Read, group)?, request).await },
        )
    }
}

async fn join(group: &LocalGroup<'_>, request: ClassicJoin<'_>) -> Result<JoinOutcome, Error> {
    let ClassicJoin { member, client, protocol_type, .. } = request;
    let settings = ClassicSettings {
        instance: instance_id(member.instance)?,
        client_id: truncate(client.id, CLIENT_ID_BYTES_MAX).to_owned(),
        client_host: truncate(client.host, CLIENT_ID_BYTES_MAX).to_owned(),
        session_timeout: request.session_timeout,
        rebalance_timeout: request.rebalance_timeout,
        protocols: request.protocols,
    };
    settings.check(&protocol_type).map_err(rejected)?;

    let (id, is_new) = match (member.id, &settings.instance) {
        ("", Some(instance)) => (group.new_member_id(instance.as_str()), true),
        ("", None) if request.can_retry_with_id => {
            let id = group.new_member_id(client.id);
            group.memory(|it| it.pending.insert(&group.name, &id, settings.session_timeout));
            return Ok(JoinOutcome::MemberIdRequired(id));
        }
        ("", None) => (group.new_member_id(client.id), true),
        (id, _) => {
            let id = known_member_id(id)?;
            let is_new = group.memory(|it| it.pending.take(&group.name, &id));
            (id, is_new)
        }
    };
    enter_rebalance(group, id, is_new, protocol_type, settings).await.map(JoinOutcome::Joined)
}

/// Proposes the join and waits for the generation that includes it.
async fn enter_rebalance(
    group: &LocalGroup<'_>,
    id: MemberId,
    mut is_new: bool,
    protocol_type: String,
    settings: ClassicSettings,
) -> Result<Generation, Error> {
    let instance = settings.instance.as_ref();
    let old_leader = group.read(|known| known?.classic()?.leader().cloned());
    loop {
        group.record_heartbeat(&id);
        let is_mixed = group.read(migration::is_server_assigned);
        let proposed = if is_mixed {
            migration::join_mixed(group, &id, is_new, &protocol_type, &settings).await
        } else {
            let (member, protocol_type, settings) =
                (id.clone(), protocol_type.clone(), settings.clone());
            let join = KafkaCommand::ClassicJoin { member, is_new, protocol_type, settings };
            group.propose(join).await.map(drop)
        };
        if migration::is_mismatch(&proposed)
            && is_mixed != group.read(migration::is_server_assigned)
        {
            continue;
        }
        proposed?;
        if std::mem::take(&mut is_new) {
            let (client_id, instance) =
                (settings.client_id.as_str(), instance.map(InstanceId::as_str));
            info!(group = %group.name, member = %id, client_id, instance, "member joined the group");
        }
        let poll = |known: Option<&Group>| {
            if let Some((_, consumer)) = migration::identify(known, &id, instance)? {
                return Ok(Some(is_mixed.then(|| migration::generation(&id, consumer))));
            }
            let (classic, member) = identify(known, &id, instance)?;
            Ok((!member.has_joined).then(|| generation(classic, &id, old_leader.as_ref())))
        };
        // `None` means that another rebalance began, or the group changed its protocol, before this
        // task could read the generation. Instead of telling the client to join again, loop and join
        // again on its behalf.
        if let Some(generation) = group.park(&id, poll).await? {
            return Ok(generation);
        }
    }
}

/// The current generation, or `None` while the next one is being prepared.
fn generation(
    classic: &ClassicGroup,
    id: &MemberId,
    old_leader: Option<&MemberId>,
) -> Option<Generation> {
    if classic.phase() == Phase::Preparing {
        return None;
    }
    let (protocol, leader) = (classic.protocol()?, classic.leader()?);
    let describe = |(id, member): (&MemberId, &ClassicMember)| GenerationMember {
        id: id.clone(),
        instance: member.settings.instance.clone(),
        metadata: member.settings.metadata(protocol).cloned().unwrap_or_default(),
    };
    let took_over = leader == id && classic.phase() == Phase::Stable;
    Some(Generation {
        number: classic.generation() as i32,
        member: id.clone(),
        protocol_type: classic.protocol_type().to_owned(),
        protocol: protocol.to_owned(),
        leader: leader.clone(),
        replaced_leader: old_leader.filter(|old| took_over && *old != id).cloned(),
        members: if leader == id { classic.members().map(describe).collect() } else { Vec::new() },
    })
}
