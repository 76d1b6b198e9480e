//! `QueuePeerService`: the calls from a queue client's broker to a partition's leader.

use std::sync::Arc;

use tidelog_proto::v1::queue_peer_service_server::QueuePeerService;
use tidelog_proto::v1::{DispatchRequest, DispatchResponse};
use tonic::{Request, Response, Status};

use crate::Core;
use crate::queues::leader::execute;

/// The service on the internal listener.
#[derive(Debug)]
pub(super) struct QueuePeer(pub(super) Arc<Core>);

#[tonic::async_trait]
impl QueuePeerService for QueuePeer {
    async fn dispatch(
        &self,
        request: Request<DispatchRequest>,
    ) -> Result<Response<DispatchResponse>, Status> {
        Ok(Response::new(execute(&self.0, request.into_inner()).await?))
    }
}
