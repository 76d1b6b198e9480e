//! The standard `grpc.health.v1.Health` service. It reports the same readiness as `/readyz`.
//!
//! We don't use the implementation in `tonic-health`: its `Watch` streams repeat an unchanged
//! status and never end, which blocks a graceful stop.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{BoxStream, StreamExt, unfold};
use tidelog_listener::Core;
use tidelog_proto::v1::{
    admin_service_server, broker_admin_service_server, group_service_server, log_service_server,
    metadata_service_server, queue_service_server, topic_admin_service_server,
    transaction_service_server,
};
use tokio::time::timeout;
use tonic::{Request, Response, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_server::Health;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

/// The service names that a client can ask about. The empty name stands for the whole broker.
const SERVICES: [&str; 9] = [
    "",
    log_service_server::SERVICE_NAME,
    metadata_service_server::SERVICE_NAME,
    group_service_server::SERVICE_NAME,
    admin_service_server::SERVICE_NAME,
    broker_admin_service_server::SERVICE_NAME,
    topic_admin_service_server::SERVICE_NAME,
    transaction_service_server::SERVICE_NAME,
    queue_service_server::SERVICE_NAME,
];

/// How often a `Watch` stream checks for a change.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The health service of one broker.
#[derive(Debug)]
pub(crate) struct GrpcHealth(pub(crate) Arc<Core>);

#[tonic::async_trait]
impl Health for GrpcHealth {
    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        match status(&self.0, &request.get_ref().service) {
            ServingStatus::ServiceUnknown => Err(Status::not_found("unknown service")),
            status => Ok(Response::new(HealthCheckResponse { status: status.into() })),
        }
    }

    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let service = request.into_inner().service;
        let watch = Watch { core: Arc::clone(&self.0), service, sent: None };
        // tonic ends the stream at its first error.
        let changes = unfold(watch, |mut watch| async { Some((watch.next().await, watch)) });
        Ok(Response::new(changes.boxed()))
    }
}

/// The state of one `Watch` stream.
struct Watch {
    core: Arc<Core>,
    service: String,
    sent: Option<ServingStatus>,
}

impl Watch {
    /// Waits for a status that differs from the last one sent. When the broker stops, this first
    /// returns `NOT_SERVING`, unless that was the last status sent, and then returns an error.
    async fn next(&mut self) -> Result<HealthCheckResponse, Status> {
        loop {
            let is_stopping = self.core.is_stopping();
            let status = status(&self.core, &self.service);
            if self.sent.replace(status) != Some(status) {
                return Ok(HealthCheckResponse { status: status.into() });
            }
            if is_stopping {
                return Err(self.core.unavailable("stopping").into());
            }
            // Check the status again, whether the interval has passed or the broker has stopped.
            let _ = timeout(POLL_INTERVAL, self.core.stopped()).await;
        }
    }
}

fn status(core: &Core, service: &str) -> ServingStatus {
    if !SERVICES.contains(&service) {
        return ServingStatus::ServiceUnknown;
    }
    core.not_ready().map_or(ServingStatus::Serving, |_| ServingStatus::NotServing)
}
