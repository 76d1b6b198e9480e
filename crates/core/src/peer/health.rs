//! `HealthPeerService`: reports this broker's replicas to the broker that answers a health check, and
//! ends their waits.

use std::sync::Arc;

use tidelog_proto::v1::health_peer_service_server::HealthPeerService;
use tidelog_proto::v1::{
    EndWaitsRequest, EndWaitsResponse, ReportAvailabilityRequest, ReportAvailabilityResponse,
};
use tidelog_types::BrokerId;
use tonic::{Request, Response, Status};

use crate::Core;
use crate::replicas::availability;

/// The service on the internal listener.
#[derive(Debug)]
pub(super) struct HealthPeer(pub(super) Arc<Core>);

#[tonic::async_trait]
impl HealthPeerService for HealthPeer {
    async fn report_availability(
        &self,
        _: Request<ReportAvailabilityRequest>,
    ) -> Result<Response<ReportAvailabilityResponse>, Status> {
        Ok(Response::new(availability::report(&self.0, &*self.0.cluster()?).await))
    }

    async fn end_waits(
        &self,
        request: Request<EndWaitsRequest>,
    ) -> Result<Response<EndWaitsResponse>, Status> {
        self.0.cluster()?.node.stop_waiting_for(BrokerId(request.into_inner().broker_id));
        Ok(Response::new(EndWaitsResponse {}))
    }
}
