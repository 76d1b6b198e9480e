//! Routes a call to the leader of a transactional id's coordinator.

use std::sync::Arc;
use std::time::Duration;

use tidelog_types::TransactionalId;
use tokio::time::Instant;

use super::coordinator::LocalTransaction;
use crate::cluster::Cluster;
use crate::cluster::forward::Rpc;
use crate::coordinator::create_coordinators;
use crate::coordinator::{TO_COORDINATOR, after_retries};
use crate::{Core, Error, Session};

/// Runs `local` if this broker leads the id's coordinator, and forwards `request` otherwise.
pub(crate) async fn route<R: Rpc, F: Future<Output = Result<R::Response, Error>>>(
    session: &Session,
    id: &TransactionalId,
    request: &R,
    deadline: Instant,
    local: impl Fn(LocalTransaction) -> F,
) -> Result<R::Response, Error> {
    route_held(session, id, request, deadline, Duration::ZERO, local).await
}

/// Like [`route`], for a call that the coordinator holds for up to `hold` after it has taken effect.
/// A change of leader does not interrupt it.
pub(crate) async fn route_held<R: Rpc, F: Future<Output = Result<R::Response, Error>>>(
    session: &Session,
    id: &TransactionalId,
    request: &R,
    deadline: Instant,
    hold: Duration,
    local: impl Fn(LocalTransaction) -> F,
) -> Result<R::Response, Error> {
    let cluster = prepare(&session.core, deadline).await?;
    let coordinator = cluster.coordinator_for(id.as_str()).expect("the coordinators exist");
    let call = session.leader_call(&cluster, coordinator, TO_COORDINATOR, deadline);
    let here = || async { local(LocalTransaction::open(&session.core, id)?).await };
    let response = call.held_for(hold).send_or(request, here);
    let explain = |error| after_retries(session, format_args!("transactional id {id}"), error);
    response.await.map_err(explain)
}

/// Creates the coordinators on first use.
pub(crate) async fn prepare(core: &Core, deadline: Instant) -> Result<Arc<Cluster>, Error> {
    let cluster = core.cluster()?;
    create_coordinators(core, &cluster, deadline).await?;
    Ok(cluster)
}
