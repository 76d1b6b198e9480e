//! Serves both protocols in one *mixed* group, while a rolling restart changes `group.protocol`.
//!
//! The first KIP-848 consumer that joins a classic group converts it. From then on the coordinator
//! assigns the partitions, and classic members join one at a time, without waiting for each other.
//! The coordinator's periodic check converts the group back once only classic members remain.

use std::collections::BTreeSet;

use tidelog_state::group::consumer_protocol::{PROTOCOL_TYPE, encode_assignment};
use tidelog_state::group::{Assignor, ClassicConsumer, ClassicSettings, Group, Join, KafkaCommand};
use tidelog_types::{ErrorCode, InstanceId, MemberId};
use tracing::info;

use super::classic::{other_protocol, start_new_partitions};
use super::local::LocalGroup;
use super::{ClassicAssignment, ClassicSync, Generation};
use crate::Error;
use crate::cluster::rejected;
use crate::coordinator::resolve;
use crate::groups::heartbeat::prepare_join;

/// The leader that a mixed group reports to its classic members. No classic member has this id,
/// because the coordinator ends theirs with a UUID.
const NO_LEADER: &str = "coordinator";

/// Whether the group has members, and the coordinator assigns their partitions.
pub(super) fn is_server_assigned(group: Option<&Group>) -> bool {
    group.is_some_and(|group| group.members().len() > 0)
}

/// Whether a join failed because the group's members use another protocol.
pub(super) fn is_mismatch(joined: &Result<(), Error>) -> bool {
    let code = joined.as_ref().err().and_then(|error| error.error_code().ok());
    code == Some(ErrorCode::InconsistentGroupProtocol)
}

/// Adds a KIP-848 consumer to a classic group, which makes the group mixed.
pub(super) async fn upgrade(
    group: &LocalGroup<'_>,
    join: Join,
    assignor: Option<Assignor>,
    client_host: String,
) -> Result<(), Error> {
    group.linearize().await?;
    let searched = group.read(|known| {
        let classic = known.and_then(Group::classic).filter(|classic| classic.members().len() > 0);
        classic.map_or_else(|| Ok(BTreeSet::new()), |classic| classic.topics_in_use())
    });
    let searched = searched.map_err(rejected)?;
    // The members may be consuming partitions that this broker has not heard of yet.
    group.led.cluster.refresh().await?;
    let names = searched.union(&join.subscription.topics);
    let pattern = join.subscription.pattern.as_deref();
    let topics = resolve(&group.led.cluster.machine(), names, pattern.into_iter());
    // The coordinator is about to assign partitions that the classic members have not noticed.
    start_new_partitions(group, Vec::new()).await?;
    group.propose(KafkaCommand::Upgrade { join, topics, assignor, client_host, searched }).await?;
    info!(group = %group.name, "a KIP-848 consumer joined: the coordinator now assigns the partitions");
    Ok(())
}

/// Adds a classic member to a group that has KIP-848 consumers, or lets it rejoin.
pub(super) async fn join_mixed(
    group: &LocalGroup<'_>,
    id: &MemberId,
    is_new: bool,
    protocol_type: &str,
    settings: &ClassicSettings,
) -> Result<(), Error> {
    let Some(subscription) = settings.subscription().filter(|_| protocol_type == PROTOCOL_TYPE)
    else {
        let message = "cannot join the group: its members are consumers, and this client is not";
        return Err(Error::new(ErrorCode::InconsistentGroupProtocol, message));
    };
    let topics = prepare_join(group.session, &group.led, &group.name, &subscription).await?;
    let (member, settings) = (id.clone(), settings.clone());
    group.propose(KafkaCommand::MixedJoin { member, is_new, settings, topics }).await?;
    // A cooperative consumer needs two joins to release a partition, and may take its time for each.
    let coordinator = group.led.coordinator.id();
    group.session.core.sessions.restart_rebalance_timeout(coordinator, &group.name, id);
    Ok(())
}

/// Looks up the classic member that sent a request. Returns `None` if the group's members assign
/// the partitions themselves.
pub(super) fn identify<'a>(
    group: Option<&'a Group>,
    id: &MemberId,
    instance: Option<&InstanceId>,
) -> Result<Option<(&'a Group, &'a ClassicConsumer)>, Error> {
    let Some(group) = group.filter(|_| is_server_assigned(group)) else { return Ok(None) };
    let consumer = group.identify_classic_consumer(id.as_str(), instance).map_err(rejected)?;
    Ok(Some((group, consumer)))
}

/// The answer to a classic member's join.
pub(super) fn generation(id: &MemberId, consumer: &ClassicConsumer) -> Generation {
    Generation {
        number: consumer.generation as i32,
        member: id.clone(),
        protocol_type: PROTOCOL_TYPE.to_owned(),
        protocol: preferred_protocol(consumer).to_owned(),
        leader: MemberId::new(NO_LEADER).expect("the id is valid"),
        replaced_leader: None,
        members: Vec::new(),
    }
}

/// The answer to a classic member's SyncGroup.
pub(super) fn assignment(
    group: &Group,
    consumer: &ClassicConsumer,
    request: &ClassicSync<'_>,
) -> Result<ClassicAssignment, Error> {
    // A member that joined before the group became mixed names the protocol that was elected then.
    let protocol = request.protocol.unwrap_or_else(|| preferred_protocol(consumer));
    if request.protocol_type.is_some_and(|kind| kind != PROTOCOL_TYPE)
        || consumer.settings.metadata(protocol).is_none()
    {
        return Err(other_protocol());
    }
    Ok(ClassicAssignment {
        protocol_type: PROTOCOL_TYPE.to_owned(),
        protocol: protocol.to_owned(),
        assignment: encode_assignment(group, &consumer.assigned),
    })
}

fn preferred_protocol(consumer: &ClassicConsumer) -> &str {
    consumer.settings.protocols.first().map_or("", |(name, _)| name.as_str())
}
