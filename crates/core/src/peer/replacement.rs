//! `ReplacementPeerService`: takes the requests of empty brokers, and operators' approvals, to the
//! controller.

use std::sync::Arc;

use tidelog_proto::v1::replacement_peer_service_server::ReplacementPeerService;
use tidelog_proto::v1::{
    ApproveReplacementRequest, ApproveReplacementResponse, Error, RequestReplacementRequest,
    RequestReplacementResponse,
};
use tidelog_types::{BrokerId, ErrorCode};
use tonic::{Request, Response, Status};

use super::admission;
use crate::Core;
use crate::controller::replacement::{self, REQUEST_TIMEOUT};
use crate::operations::replacement::approve;

/// The service on the internal listener.
#[derive(Debug)]
pub(super) struct ReplacementPeer(pub(super) Arc<Core>);

#[tonic::async_trait]
impl ReplacementPeerService for ReplacementPeer {
    async fn request_replacement(
        &self,
        request: Request<RequestReplacementRequest>,
    ) -> Result<Response<RequestReplacementResponse>, Status> {
        let caller = admission::caller(request.extensions());
        let (cluster, request) = (self.0.cluster()?, request.into_inner());
        // The first broker checks the certificate, because the controller sees only that broker's.
        if let Some(caller) =
            caller.filter(|id| request.forward && *id != BrokerId(request.broker_id))
        {
            return Err(admission::denied(format!(
                "the caller's certificate names broker {caller}, so it can replace only that broker"
            )));
        }
        if request.cluster_id != cluster.id {
            let message = format!("this broker belongs to cluster {}", cluster.id);
            return Err(Error::new(ErrorCode::InconsistentClusterId, message).into());
        }
        let no_controller = |reason: String| Error::new(ErrorCode::NotController, reason);
        // The last known controller may be the lost disk of the very broker that is asking.
        let controller = cluster.controller().filter(|node| cluster.node.live().contains(node));
        let controller = controller
            .ok_or_else(|| no_controller("the metadata Raft group has no leader".to_owned()))?;
        let response = if request.forward && controller != cluster.me {
            let request = RequestReplacementRequest { forward: false, ..request };
            let response = cluster.forward(controller.broker, &request, REQUEST_TIMEOUT).await;
            response.map_err(|err| err.or_else(no_controller))?
        } else {
            replacement::request(&self.0, &cluster, &request).await?
        };
        Ok(Response::new(response))
    }

    async fn approve_replacement(
        &self,
        request: Request<ApproveReplacementRequest>,
    ) -> Result<Response<ApproveReplacementResponse>, Status> {
        Ok(Response::new(approve(&self.0, &*self.0.cluster()?, request.into_inner()).await?))
    }
}
