//! Routes a call to the leader of a transactional id's coordinator.
//!
//! A repeat of any routed call is harmless, so the broker retries while the coordinator has no
//! leader. After an attempt whose response was lost, any later error has `maybe_written` set.

use std::sync::Arc;
use std::time::Duration;

use tidelog_types::{ErrorCode, FeatureLevel, TransactionalId};
use tokio::time::{Instant, sleep, timeout_at};

use super::coordinator::LocalTransaction;
use crate::cluster::forward::Rpc;
use crate::cluster::{Cluster, rejected};
use crate::coordinator::create_coordinators;
use crate::{Core, Error, Session, limits};

/// The delay before looking up the coordinator's leader again.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// The timeout of one attempt to forward a call. It keeps a frozen broker from using up the whole
/// deadline, and leaves the coordinator time to wait for markers.
const ATTEMPT_TIMEOUT: Duration = limits::MARKERS_WAIT_MAX.saturating_add(Duration::from_secs(1));

/// Runs `local` if this broker leads the id's coordinator, and forwards `request` otherwise.
pub(crate) async fn route<R: Rpc, F: Future<Output = Result<R::Response, Error>>>(
    session: &Session,
    id: &TransactionalId,
    request: &R,
    deadline: Instant,
    local: impl Fn(LocalTransaction) -> F,
) -> Result<R::Response, Error> {
    let cluster = prepare(&session.core, deadline).await?;
    let mut maybe_written = false;
    loop {
        let attempt = async {
            match LocalTransaction::open(&session.core, id) {
                Ok(transaction) => local(transaction).await,
                Err(error) if !session.may_forward() => Err(error),
                Err(_) => forward(&cluster, id, request).await,
            }
        };
        let timed_out = |_| Err(unavailable(id).with_maybe_written(true));
        let error = match timeout_at(deadline, attempt).await.unwrap_or_else(timed_out) {
            Ok(response) => return Ok(response),
            Err(error) => error,
        };
        maybe_written |= error.maybe_written;
        let is_misrouted = matches!(
            error.error_code(),
            Ok(ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable)
        );
        if !is_misrouted || !session.may_forward() {
            return Err(error.with_maybe_written(maybe_written));
        }
        if session.core.is_stopping() || Instant::now() + RETRY_DELAY >= deadline {
            return Err(unavailable(id).with_maybe_written(maybe_written));
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Checks that the cluster allows transactions, and creates the coordinators on first use.
pub(crate) async fn prepare(core: &Core, deadline: Instant) -> Result<Arc<Cluster>, Error> {
    let cluster = core.cluster()?;
    if cluster.machine().feature_level() < FeatureLevel::TRANSACTIONS {
        cluster.catch_up(deadline).await?;
        cluster.machine().require(FeatureLevel::TRANSACTIONS, "a transaction").map_err(rejected)?;
    }
    create_coordinators(core, &cluster, deadline).await?;
    Ok(cluster)
}

async fn forward<R: Rpc>(
    cluster: &Cluster,
    id: &TransactionalId,
    request: &R,
) -> Result<R::Response, Error> {
    let leader = cluster.coordinator_for(id.as_str()).and_then(|it| cluster.leader_of(it));
    let leader = leader.map(|(leader, _)| leader).filter(|leader| *leader != cluster.me);
    let leader = leader.ok_or_else(|| unavailable(id))?;
    let response = cluster.forward(leader.broker, request, ATTEMPT_TIMEOUT).await;
    response.map_err(|err| err.or_else(|_| unavailable(id).with_maybe_written(true)))
}

fn unavailable(id: &TransactionalId) -> Error {
    let message = format!("the coordinator of transactional id {id} has no leader");
    Error::new(ErrorCode::CoordinatorNotAvailable, message).with_retry_after(limits::RETRY_AFTER)
}
