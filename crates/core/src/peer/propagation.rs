//! `PropagationService`: confirms that the other brokers have applied a change to the users, tokens,
//! ACLs or quotas.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tidelog_proto::v1::propagation_service_server::PropagationService;
use tidelog_proto::v1::{AwaitMetadataRequest, AwaitMetadataResponse};
use tidelog_types::{BrokerId, LogIndex};
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use crate::Core;
use crate::cluster::Cluster;

/// How long a broker may take to confirm a change.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);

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

/// Waits until all brokers use the tables that this broker has applied. Returns the ids of those
/// that are down or did not confirm in time.
pub(crate) async fn confirm(core: &Core, cluster: &Cluster) -> Vec<u32> {
    core.security.update(cluster);
    let (machine, dead) = (cluster.machine(), &cluster.dead_brokers());
    let request = &AwaitMetadataRequest { index: machine.applied().unwrap_or_default().index.0 };
    let unconfirmed = async |id: BrokerId| {
        let failed =
            dead.contains(&id) || cluster.forward(id, request, CONFIRM_TIMEOUT).await.is_err();
        failed.then_some(id.0)
    };
    let others: Vec<_> =
        machine.brokers().map(|it| it.id).filter(|id| *id != cluster.me.broker).collect();
    join_all(others.into_iter().map(unconfirmed)).await.into_iter().flatten().collect()
}
