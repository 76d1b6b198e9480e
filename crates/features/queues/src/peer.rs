//! `QueuePeerService`: the calls from a queue client's broker to a partition's leader.

use std::sync::Arc;

use tidelog_core::Core;
use tidelog_core::limits::MESSAGE_BYTES_MAX;
use tidelog_proto::v1::queue_peer_service_server::{QueuePeerService, QueuePeerServiceServer};
use tidelog_proto::v1::{DispatchRequest, DispatchResponse};
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use crate::leader::execute;

/// Adds the service. It authorizes nothing, so serve it on the internal listener alone.
pub fn add_service(core: &Arc<Core>, routes: Routes) -> Routes {
    let service = QueuePeerServiceServer::new(QueuePeer(Arc::clone(core)))
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    routes.add_service(service)
}

#[derive(Debug)]
struct QueuePeer(Arc<Core>);

#[tonic::async_trait]
impl QueuePeerService for QueuePeer {
    async fn dispatch(
        &self,
        request: Request<DispatchRequest>,
    ) -> Result<Response<DispatchResponse>, Status> {
        Ok(Response::new(execute(&self.0, request.into_inner()).await?))
    }
}
