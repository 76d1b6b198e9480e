//! `TransactionPeerService`: the calls between a transaction's coordinator and its participants.

use std::sync::Arc;

use tidelog_proto::v1::transaction_peer_service_server::TransactionPeerService;
use tidelog_proto::v1::{EnlistRequest, EnlistResponse, WriteMarkersRequest, WriteMarkersResponse};
use tidelog_types::transaction::{Marker, TransactionNumber, TransactionResult};
use tonic::{Request, Response, Status};

use crate::Core;
use crate::transactions::coordinator::wire::{identity, participant};
use crate::transactions::coordinator::{Enlistment, LocalTransaction, write_markers};
use crate::transactions::transactional_id;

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
