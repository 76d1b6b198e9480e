//! `MirrorPeerService`: reports mirror partitions, and stores copied offsets.

use std::sync::Arc;

use prost::Message;
use tidelog_proto::v1::mirror_peer_service_server::MirrorPeerService;
use tidelog_proto::v1::{
    CopyOffsetsRequest, CopyOffsetsResponse, ReportMirrorRequest, ReportMirrorResponse,
};
use tonic::{Request, Response, Status};

use crate::mirror::status;
use crate::{Core, groups, invalid};

/// The service on the internal listener.
#[derive(Debug)]
pub(super) struct MirrorPeer(pub(super) Arc<Core>);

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
