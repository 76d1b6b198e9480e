//! Routes a consumer group call to the leader of its coordinator: handles it locally or forwards
//! it.
//!
//! All calls are idempotent, so the broker retries until it gets a response or the deadline passes.
//! A coordinator election then causes a delay instead of an error. An attempt whose response was
//! lost may still have taken effect, so any later error has `maybe_written` set.

use std::future::Future;
use std::time::Duration;

use tidelog_proto::v1::Error;
use tidelog_proto::v1::group_service_client::GroupServiceClient;
use tidelog_types::{ErrorCode, GroupName};
use tokio::time::{Instant, sleep, timeout_at};
use tonic::transport::Channel;
use tonic::{Response, Status};

use super::super::{Api, forwarded_error};
use super::{group_name, group_not_found};
use crate::access::{Operation, Resource};
use crate::cluster::Cluster;
use crate::environment::ListenerName;
use crate::groups::{LocalCoordinator, create_coordinators, not_coordinator};
use crate::limits;

/// The delay before looking up the coordinator's leader again.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// The timeout of one forwarded attempt, in addition to the call's own wait. It keeps a frozen
/// broker from using up the whole deadline.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);

/// A request that a consumer group's coordinator handles.
pub(super) trait Call: Clone + Send + Sync + 'static {
    /// The response to the request.
    type Response: Send;

    /// The operation that the caller must be authorized to perform on the group.
    const OPERATION: Operation;

    /// The response if the cluster has no coordinators yet. By default, the group is not found.
    /// Returning `None` creates the coordinators instead.
    fn without_coordinators(&self) -> Option<Result<Self::Response, Error>> {
        Some(group_name(self.group_id()).and_then(|group| Err(group_not_found(&group))))
    }

    /// The id of the consumer group.
    fn group_id(&self) -> &str;

    /// How long the coordinator may hold the call before it responds.
    fn wait(&self) -> Duration {
        Duration::ZERO
    }

    /// Validates or completes the request. Runs once, before the first attempt.
    fn prepare(&mut self, _api: &Api) -> Result<(), Error> {
        Ok(())
    }

    /// Sets `maybe_written` on the errors in a response, because an earlier attempt may have
    /// succeeded and lost its response.
    fn mark_maybe_written(_answer: &mut Self::Response) {}

    /// Handles the call on the coordinator's leader.
    fn handle(
        &self,
        api: &Api,
        led: &LocalCoordinator,
        group: &GroupName,
    ) -> impl Future<Output = Result<Self::Response, Error>> + Send;

    /// Forwards the call to another broker.
    fn forward(
        self,
        client: GroupServiceClient<Channel>,
    ) -> impl Future<Output = Result<Response<Self::Response>, Status>> + Send;
}

/// Runs a call on the leader of its group's coordinator, retrying across leader changes.
pub(super) async fn to_coordinator<C: Call>(api: &Api, mut call: C) -> Result<C::Response, Error> {
    let group = group_name(call.group_id())?;
    api.allow(C::OPERATION, Resource::Group(group.as_str()))?;
    call.prepare(api)?;
    let cluster = api.core.cluster()?;
    let deadline = Instant::now() + limits::COORDINATOR_TIMEOUT;
    let mut maybe_applied = false;
    loop {
        let error = match attempt(api, &cluster, &call, &group, deadline).await {
            Ok(mut response) => {
                if maybe_applied {
                    C::mark_maybe_written(&mut response);
                }
                return Ok(response);
            }
            Err(error) => error,
        };
        maybe_applied |= error.maybe_written;
        if should_retry(api, &error, deadline) {
            sleep(RETRY_DELAY).await;
            continue;
        }
        let maybe_applied = maybe_applied && C::OPERATION != Operation::Describe;
        if is_not_coordinator(&error) && api.may_forward() {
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

fn should_retry(api: &Api, error: &Error, deadline: Instant) -> bool {
    let stopping = *api.core.stopping.borrow();
    is_not_coordinator(error)
        && api.may_forward()
        && !stopping
        && Instant::now() + RETRY_DELAY < deadline
}

async fn attempt<C: Call>(
    api: &Api,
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
            create_coordinators(&api.core, cluster, deadline).await?;
            cluster.coordinator_of(group).ok_or_else(|| not_coordinator(cluster, group))?
        }
    };
    let elsewhere = || not_coordinator(cluster, group);
    let lost = || elsewhere().with_maybe_written(true);
    if let Some(led) = cluster.led_coordinator(coordinator) {
        // A leader that is cut off from its quorum notices late, and its proposals block until
        // then.
        let here = timeout_at(deadline + call.wait(), call.handle(api, &led, group)).await;
        return here.unwrap_or_else(|_| Err(lost()));
    }
    if !api.may_forward() {
        return Err(elsewhere());
    }
    let leader = cluster.leader_of(coordinator).map(|(leader, _)| leader);
    let leader = leader.filter(|leader| *leader != cluster.me).ok_or_else(elsewhere)?;
    let address = cluster.address(leader.broker, ListenerName::Internal).ok_or_else(elsewhere)?;
    let others = &cluster.others;
    let waits = call.wait() > Duration::ZERO;
    let channel = if waits { others.waiting_channel(&address) } else { others.channel(&address) };
    let channel = channel.map_err(|_| elsewhere())?;
    let client = GroupServiceClient::new(channel)
        .max_decoding_message_size(limits::MESSAGE_BYTES_MAX)
        .max_encoding_message_size(limits::MESSAGE_BYTES_MAX);
    let until = Instant::now() + call.wait() + ATTEMPT_TIMEOUT;
    match timeout_at(until, call.clone().forward(client)).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(forwarded_error(&status, lost)),
        Err(_) => Err(lost()),
    }
}
