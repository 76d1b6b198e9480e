//! `TransactionPeerService`: the calls between a transaction's coordinator and its participants.

use std::sync::Arc;

use tidelog_proto::v1::transaction_participant::Participant as Named;
use tidelog_proto::v1::transaction_peer_service_server::TransactionPeerService;
use tidelog_proto::v1::{
    EnlistRequest, EnlistResponse, TransactionParticipant, WriteMarkersRequest,
    WriteMarkersResponse,
};
use tidelog_state::transaction::Participant;
use tidelog_types::transaction::{Marker, ProducerIdentity, TransactionNumber, TransactionResult};
use tidelog_types::{GroupName, ProducerEpoch, ProducerId, RaftGroupId, TransactionalId};
use tonic::{Request, Response, Status};

use crate::transactions::coordinator::{Enlistment, LocalTransaction, write_markers};
use crate::transactions::transactional_id;
use crate::{Core, Error, invalid};

/// The service on the internal listener.
#[derive(Debug)]
pub(super) struct TransactionPeer(pub(super) Arc<Core>);

#[tonic::async_trait]
impl TransactionPeerService for TransactionPeer {
    async fn enlist(
        &self,
        request: Request<EnlistRequest>,
    ) -> Result<Response<EnlistResponse>, Status> {
        let request = request.into_inner();
        let local = LocalTransaction::open(&self.0, &transactional_id(&request.transactional_id)?)?;
        let producer = identity(request.producer_id, request.producer_epoch)?;
        let participant = participant(request.participant.unwrap_or_default())?;
        let enlistment =
            if request.verify_only { Enlistment::Explicit } else { Enlistment::Implicit };
        Ok(Response::new(local.enlist(producer, &participant, enlistment).await?))
    }

    async fn write_markers(
        &self,
        request: Request<WriteMarkersRequest>,
    ) -> Result<Response<WriteMarkersResponse>, Status> {
        let (cluster, request) = (self.0.cluster()?, request.into_inner());
        let marker = Marker::new(
            identity(request.producer_id, request.producer_epoch)?,
            request.number.map(TransactionNumber::new),
            TransactionResult::from_committed(request.commit),
        );
        let participants = request.participants.into_iter().map(participant);
        let participants = participants.collect::<Result<Vec<_>, _>>()?;
        let written = write_markers(&cluster, marker, &participants).await;
        Ok(Response::new(WriteMarkersResponse { written }))
    }
}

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
        _ => None,
    };
    TransactionParticipant { participant }
}

fn participant(named: TransactionParticipant) -> Result<Participant, Error> {
    let participant = named.participant.and_then(|named| match named {
        Named::Partition(bytes) => {
            Some(Participant::Partition(RaftGroupId::from_bytes(bytes[..].try_into().ok()?)))
        }
        Named::GroupId(name) => GroupName::new(&name).ok().map(Participant::Group),
    });
    participant.ok_or_else(|| invalid("a participant must be a partition or a consumer group"))
}

fn identity(id: i64, epoch: i32) -> Result<ProducerIdentity, Error> {
    let epoch =
        i16::try_from(epoch).map_err(|_| invalid(format!("invalid producer epoch {epoch}")))?;
    Ok(ProducerIdentity::new(ProducerId(id), ProducerEpoch(epoch)))
}
