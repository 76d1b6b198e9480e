//! `MirrorPeerService`: reports mirror partitions, and stores copied offsets.

use std::sync::Arc;

use prost::Message;
use tidelog_core::features::Internals;
use tidelog_core::limits::MESSAGE_BYTES_MAX;
use tidelog_core::{Core, groups, invalid};
use tidelog_proto::v1::mirror_peer_service_server::{MirrorPeerService, MirrorPeerServiceServer};
use tidelog_proto::v1::{
    CopyOffsetsRequest, CopyOffsetsResponse, ReportMirrorRequest, ReportMirrorResponse,
};
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use crate::status;

/// Adds the service. It authorizes nothing, so serve it on the internal listener alone.
pub fn add_service(core: &Arc<Core>, routes: Routes) -> Routes {
    let service = MirrorPeerServiceServer::new(MirrorPeer(Arc::clone(core)))
        .max_decoding_message_size(MESSAGE_BYTES_MAX);
    routes.add_service(service)
}

#[derive(Debug)]
struct MirrorPeer(Arc<Core>);

#[tonic::async_trait]
impl MirrorPeerService for MirrorPeer {
    async fn report_mirror(
        &self,
        request: Request<ReportMirrorRequest>,
    ) -> Result<Response<ReportMirrorResponse>, Status> {
        let ReportMirrorRequest { name, topic_ids } = request.into_inner();
        let topics: Result<Vec<_>, _> = topic_ids.iter().map(|id| id.parse()).collect();
        let topics = topics.map_err(|_| invalid("malformed topic id"))?;
        let mirror = status::local(&self.0, &*self.0.cluster()?, &name, &topics);
        Ok(Response::new(ReportMirrorResponse { mirror: mirror.encode_to_vec().into() }))
    }

    async fn copy_offsets(
        &self,
        request: Request<CopyOffsetsRequest>,
    ) -> Result<Response<CopyOffsetsResponse>, Status> {
        Ok(Response::new(
            groups::to_coordinator(&self.0.peer_session(), request.into_inner()).await?,
        ))
    }
}
