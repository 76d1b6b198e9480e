//! Routes a consumer group call to the leader of its coordinator: handles it locally or forwards
//! it.
//!
//! All calls are idempotent, so the broker retries until it gets a response or the deadline passes.
//! A coordinator election then causes a delay instead of an error. An attempt whose response was
//! lost may still have taken effect, so any later error has `maybe_written` set.

use std::time::Duration;

use tidelog_proto::v1::Error;
use tidelog_types::{ErrorCode, GroupName};
use tokio::time::{Instant, sleep, timeout_at};

use super::{group_name, group_not_found};
use crate::auth::{Operation, Resource};
use crate::cluster::Cluster;
use crate::cluster::forward::Rpc;
use crate::coordinator::{LocalCoordinator, create_coordinators, not_coordinator};
use crate::{Session, limits};

/// The delay before looking up the coordinator's leader again.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// The timeout of one attempt to forward a call. It is added to the time for which the call may
/// long-poll (`Call::wait`). It keeps a frozen broker from using up the whole deadline.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);

/// A request that a consumer group's coordinator handles.
pub(crate) trait Call: Rpc + 'static {
    /// The operation that the caller must be authorized to perform on the group.
    const OPERATION: Operation;

    /// The response to give if the cluster has not created its group coordinators yet. The default
    /// is a "group not found" error. Return `None` to make the broker create the coordinators and
    /// then handle the call.
    fn without_coordinators(&self) -> Option<Result<Self::Response, Error>> {
        Some(group_name(self.group_id()).and_then(|group| Err(group_not_found(&group))))
    }

    /// The id of the consumer group.
    fn group_id(&self) -> &str;

    /// The topics that the request names.
    fn topics(&self) -> impl Iterator<Item = &String> {
        std::iter::empty()
    }

    /// Removes the topics that the caller may not describe from a response.
    fn hide_unauthorized(_response: &mut Self::Response, _session: &Session) {}

    /// How long the coordinator may hold the call before it responds.
    fn wait(&self) -> Duration {
        Duration::ZERO
    }

    /// Validates or completes the request. Runs once, before the first attempt.
    fn prepare(&mut self, _session: &Session) -> Result<(), Error> {
        Ok(())
    }

    /// Sets `maybe_written` on the errors in a response, because an earlier attempt may have
    /// succeeded and lost its response.
    fn mark_maybe_written(_response: &mut Self::Response) {}

    /// Handles the call on the coordinator's leader.
    fn handle(
        &self,
        session: &Session,
        led: &LocalCoordinator,
        group: &GroupName,
    ) -> impl Future<Output = Result<Self::Response, Error>> + Send;
}

/// Runs a call on the leader of its group's coordinator, retrying across leader changes.
pub(crate) async fn to_coordinator<C: Call>(
    session: &Session,
    mut call: C,
) -> Result<C::Response, Error> {
    let group = group_name(call.group_id())?;
    session.authorize(C::OPERATION, Resource::Group(group.as_str()))?;
    // Authorize the topics on this broker, because the coordinator trusts a forwarded call. As in
    // Kafka, reading offsets needs `Describe` permission on the topic, and all other calls need
    // `Read`.
    let on_topic = if C::OPERATION == Operation::Describe { C::OPERATION } else { Operation::Read };
    call.topics().try_for_each(|topic| session.authorize(on_topic, Resource::Topic(topic)))?;
    call.prepare(session)?;
    let cluster = session.core.cluster()?;
    let deadline = Instant::now() + limits::COORDINATOR_TIMEOUT;
    let mut maybe_applied = false;
    loop {
        let attempt = attempt(session, &cluster, &call, &group, deadline);
        let result = match call.wait() {
            Duration::ZERO => attempt.await,
            _ => {
                session
                    .while_authorized(C::OPERATION, Resource::Group(group.as_str()), attempt)
                    .await
            }
        };
        let error = match result {
            Ok(mut response) => {
                if maybe_applied {
                    C::mark_maybe_written(&mut response);
                }
                C::hide_unauthorized(&mut response, session);
                return Ok(response);
            }
            Err(error) => error,
        };
        maybe_applied |= error.maybe_written;
        let may_retry = is_not_coordinator(&error) && session.may_forward();
        if may_retry && !session.core.is_stopping() && Instant::now() + RETRY_DELAY < deadline {
            sleep(RETRY_DELAY).await;
            continue;
        }
        let maybe_applied = maybe_applied && C::OPERATION != Operation::Describe;
        if may_retry {
            let message = format!("the coordinator of group {group} has no leader");
            let unavailable = Error::new(ErrorCode::CoordinatorNotAvailable, message);
            let unavailable = unavailable.with_retry_after(limits::RETRY_AFTER);
            return Err(unavailable.with_maybe_written(maybe_applied));
        }
        return Err(error.with_maybe_written(maybe_applied));
    }
}

/// Whether the error means that the call did not reach the coordinator's leader.
fn is_not_coordinator(error: &Error) -> bool {
    let code = error.error_code();
    matches!(code, Ok(ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable))
}

async fn attempt<C: Call>(
    session: &Session,
    cluster: &std::sync::Arc<Cluster>,
    call: &C,
    group: &GroupName,
    deadline: Instant,
) -> Result<C::Response, Error> {
    let coordinator = match cluster.coordinator_of(group) {
        Some(coordinator) => coordinator,
        None => {
            if let Some(response) = call.without_coordinators() {
                // Another broker may have just created the coordinators.
                cluster.catch_up(deadline).await?;
                if cluster.coordinator_of(group).is_none() {
                    return response;
                }
            }
            create_coordinators(&session.core, cluster, deadline).await?;
            cluster.coordinator_of(group).ok_or_else(|| not_coordinator(cluster, group))?
        }
    };
    let elsewhere = || not_coordinator(cluster, group);
    let lost = || elsewhere().with_maybe_written(true);
    if let Some(led) = cluster.led_coordinator(coordinator) {
        // Use a timeout even when this broker leads the coordinator. If it has lost its quorum, its
        // proposals block until it detects the loss, which takes a while.
        let here = timeout_at(deadline + call.wait(), call.handle(session, &led, group)).await;
        return here.unwrap_or_else(|_| Err(lost()));
    }
    if !session.may_forward() {
        return Err(elsewhere());
    }
    let leader = cluster.leader_of(coordinator).map(|(leader, _)| leader);
    let leader = leader.filter(|leader| *leader != cluster.me).ok_or_else(elsewhere)?;
    let response = cluster.forward(leader.broker, call, call.wait() + ATTEMPT_TIMEOUT).await;
    response.map_err(|err| err.or_else(|_| lost()))
}
