//! `ActivityPeerService`: reports this broker's activity to a broker with a console.

use std::sync::Arc;

use tidelog_core::Core;
use tidelog_core::features::Internals;
use tidelog_proto::v1::activity_peer_service_server::{
    ActivityPeerService, ActivityPeerServiceServer,
};
use tidelog_proto::v1::{ReportActivityRequest, ReportActivityResponse};
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use crate::report;

/// Adds the service. It authorizes nothing, so serve it on the internal listener alone.
pub fn add_service(core: &Arc<Core>, routes: Routes) -> Routes {
    let service = ActivityPeerServiceServer::new(ActivityPeer(Arc::clone(core)));
    routes.add_service(service)
}

#[derive(Debug)]
struct ActivityPeer(Arc<Core>);

#[tonic::async_trait]
impl ActivityPeerService for ActivityPeer {
    async fn report_activity(
        &self,
        _: Request<ReportActivityRequest>,
    ) -> Result<Response<ReportActivityResponse>, Status> {
        Ok(Response::new(report::of(&self.0, &*self.0.cluster()?).await))
    }
}
