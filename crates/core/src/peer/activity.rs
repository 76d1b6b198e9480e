//! `ActivityPeerService`: reports this broker's activity to a broker with a console.

use std::sync::Arc;

use tidelog_proto::v1::activity_peer_service_server::ActivityPeerService;
use tidelog_proto::v1::{ReportActivityRequest, ReportActivityResponse};
use tonic::{Request, Response, Status};

use crate::Core;
use crate::activity::report;

/// The service on the internal listener.
#[derive(Debug)]
pub(super) struct ActivityPeer(pub(super) Arc<Core>);

#[tonic::async_trait]
impl ActivityPeerService for ActivityPeer {
    async fn report_activity(
        &self,
        _: Request<ReportActivityRequest>,
    ) -> Result<Response<ReportActivityResponse>, Status> {
        Ok(Response::new(report::of(&self.0, &*self.0.cluster()?).await))
    }
}
