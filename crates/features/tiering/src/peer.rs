//! `RemotePeerService`: reports tiered replicas, helps to verify and repair their objects, and stores restored offsets.

use std::sync::Arc;

use tidelog_core::features::Internals;
use tidelog_core::limits::MESSAGE_BYTES_MAX;
use tidelog_core::{Core, invalid};
use tidelog_proto::v1::remote_peer_service_server::{RemotePeerService, RemotePeerServiceServer};
use tidelog_proto::v1::{
    RecoverBlockRequest, RecoverBlockResponse, ReportDamageRequest, ReportDamageResponse,
    ReportRemoteRequest, ReportRemoteResponse, RestoreOffsetsRequest, RestoreOffsetsResponse,
    VerifyObjectRequest, VerifyObjectResponse,
};
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use crate::{peers, restore, schedule, status};

/// Adds the service. It authorizes nothing, so serve it on the internal listener alone.
pub fn add_service(core: &Arc<Core>, routes: Routes) -> Routes {
    let service = RemotePeerServiceServer::new(RemotePeer(Arc::clone(core)))
        .max_decoding_message_size(MESSAGE_BYTES_MAX);
    routes.add_service(service)
}

#[derive(Debug)]
struct RemotePeer(Arc<Core>);

#[tonic::async_trait]
impl RemotePeerService for RemotePeer {
    async fn report_remote(
        &self,
        request: Request<ReportRemoteRequest>,
    ) -> Result<Response<ReportRemoteResponse>, Status> {
        if !request.get_ref().tasks.is_empty() {
            let problems = schedule::run_here(&self.0, &request.get_ref().tasks).await;
            return Ok(Response::new(ReportRemoteResponse { replicas: Vec::new(), problems }));
        }
        let topics: Result<Vec<_>, _> =
            request.get_ref().topic_ids.iter().map(|id| id.parse()).collect();
        let topics = topics.map_err(|_| invalid("malformed topic id"))?;
        Ok(Response::new(status::local(&self.0, &*self.0.cluster()?, &topics)))
    }

    async fn verify_object(
        &self,
        request: Request<VerifyObjectRequest>,
    ) -> Result<Response<VerifyObjectResponse>, Status> {
        Ok(Response::new(peers::verify_object(&self.0, request.into_inner()).await?))
    }

    async fn report_damage(
        &self,
        request: Request<ReportDamageRequest>,
    ) -> Result<Response<ReportDamageResponse>, Status> {
        Ok(Response::new(peers::report_damage(&self.0, request.into_inner()).await?))
    }

    async fn recover_block(
        &self,
        request: Request<RecoverBlockRequest>,
    ) -> Result<Response<RecoverBlockResponse>, Status> {
        Ok(Response::new(peers::recover_block(&self.0, request.into_inner()).await?))
    }

    async fn restore_offsets(
        &self,
        request: Request<RestoreOffsetsRequest>,
    ) -> Result<Response<RestoreOffsetsResponse>, Status> {
        Ok(Response::new(restore::offsets::store(&*self.0.cluster()?, request.get_ref()).await?))
    }
}
