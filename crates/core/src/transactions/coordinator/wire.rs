//! The messages between a transaction's coordinator and its participants.

use tidelog_proto::v1::transaction_participant::Participant as Named;
use tidelog_proto::v1::{EnlistRequest, TransactionParticipant, WriteMarkersRequest};
use tidelog_state::transaction::Participant;
use tidelog_types::transaction::{Marker, ProducerIdentity, TransactionNumber};
use tidelog_types::{GroupName, ProducerEpoch, ProducerId, RaftGroupId, TransactionalId};

use super::Enlistment;
use crate::{Error, invalid};

pub(crate) fn enlist_request(
    id: &TransactionalId,
    producer: ProducerIdentity,
    participant: &Participant,
    enlistment: Enlistment,
) -> EnlistRequest {
    EnlistRequest {
        transactional_id: id.to_string(),
        producer_id: producer.id.0,
        producer_epoch: producer.epoch.0.into(),
        participant: Some(to_proto(participant)),
        verify_only: enlistment == Enlistment::Explicit,
    }
}

pub(crate) fn markers_request(marker: Marker, participants: &[Participant]) -> WriteMarkersRequest {
    WriteMarkersRequest {
        producer_id: marker.producer.id.0,
        producer_epoch: marker.producer.epoch.0.into(),
        number: marker.number.map(TransactionNumber::get),
        commit: marker.result.is_commit(),
        participants: participants.iter().map(to_proto).collect(),
    }
}

fn to_proto(participant: &Participant) -> TransactionParticipant {
    let participant = match participant {
        Participant::Partition(partition) => {
            Some(Named::Partition(partition.to_bytes().to_vec().into()))
        }
        Participant::Group(name) => Some(Named::GroupId(name.to_string())),
    };
    TransactionParticipant { participant }
}

pub(crate) fn participant(named: TransactionParticipant) -> Result<Participant, Error> {
    let participant = named.participant.and_then(|named| match named {
        Named::Partition(bytes) => {
            Some(Participant::Partition(RaftGroupId::from_bytes(bytes[..].try_into().ok()?)))
        }
        Named::GroupId(name) => GroupName::new(&name).ok().map(Participant::Group),
    });
    participant.ok_or_else(|| invalid("a participant must be a partition or a consumer group"))
}

pub(crate) fn identity(id: i64, epoch: i32) -> Result<ProducerIdentity, Error> {
    let epoch =
        i16::try_from(epoch).map_err(|_| invalid(format!("invalid producer epoch {epoch}")))?;
    Ok(ProducerIdentity::new(ProducerId(id), ProducerEpoch(epoch)))
}
