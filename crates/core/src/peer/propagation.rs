//! `PropagationService`: confirms that the other brokers have applied a change to the users, tokens,
//! ACLs or quotas.

use std::sync::Arc;

use tidelog_proto::v1::propagation_service_server::PropagationService;
use tidelog_proto::v1::{AwaitMetadataRequest, AwaitMetadataResponse};
use tidelog_types::LogIndex;
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use crate::Core;
use crate::security::propagation::CONFIRM_TIMEOUT;

/// The service on the internal listener.
#[derive(Debug)]
pub(super) struct Propagation(pub(super) Arc<Core>);

#[tonic::async_trait]
impl PropagationService for Propagation {
    async fn await_metadata(
        &self,
        request: Request<AwaitMetadataRequest>,
    ) -> Result<Response<AwaitMetadataResponse>, Status> {
        let (core, cluster) = (&self.0, self.0.cluster()?);
        let applied = timeout(CONFIRM_TIMEOUT, cluster.applied(LogIndex(request.get_ref().index)));
        if applied.await != Ok(true) {
            return Err(core.unavailable("behind the controller").into());
        }
        core.security.update(&cluster);
        Ok(Response::new(AwaitMetadataResponse {}))
    }
}
