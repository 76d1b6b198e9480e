//! Authorizes a consumer group call, and takes it to the leader of the group's coordinator.

use std::sync::Arc;
use std::time::Duration;

use tidelog_proto::v1::Error;
use tidelog_types::GroupName;
use tokio::time::Instant;

use super::group_not_found;
use crate::auth::{Operation, Resource};
use crate::cluster::Cluster;
use crate::cluster::forward::Rpc;
use crate::cluster::route::{Policy, Repeat};
use crate::coordinator::{LocalCoordinator, create_coordinators, not_coordinator};
use crate::coordinator::{TO_COORDINATOR, after_retries};
use crate::request::group_name;
use crate::{Session, limits};

/// A request that a consumer group's coordinator handles.
pub trait Call: Rpc + 'static {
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

    /// Replaces the addresses in a response with those on the caller's network.
    fn locate(_response: &mut Self::Response, _session: &Session) {}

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
pub async fn to_coordinator<C: Call>(session: &Session, mut call: C) -> Result<C::Response, Error> {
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
    if cluster.coordinator_of(&group).is_none() {
        let is_change = C::OPERATION != Operation::Describe;
        let failed =
            |error: Error| Error { maybe_written: error.maybe_written && is_change, ..error };
        if let Some(response) = call.without_coordinators() {
            // Another broker may have just created the coordinators.
            cluster.catch_up(deadline).await.map_err(failed)?;
            if cluster.coordinator_of(&group).is_none() {
                return response;
            }
        }
        create_coordinators(&session.core, &cluster, deadline).await.map_err(failed)?;
    }
    let routed = route(session, &cluster, &call, &group, deadline);
    let mut response = match call.wait() {
        Duration::ZERO => routed.await?,
        _ => {
            session.while_authorized(C::OPERATION, Resource::Group(group.as_str()), routed).await?
        }
    };
    C::hide_unauthorized(&mut response, session);
    C::locate(&mut response, session);
    Ok(response)
}

async fn route<C: Call>(
    session: &Session,
    cluster: &Arc<Cluster>,
    call: &C,
    group: &GroupName,
    deadline: Instant,
) -> Result<C::Response, Error> {
    let elsewhere = || not_coordinator(cluster, group);
    let coordinator = cluster.coordinator_of(group).ok_or_else(elsewhere)?;
    let policy = match C::OPERATION {
        Operation::Describe => Policy { repeat: Repeat::Read, ..TO_COORDINATOR },
        _ => TO_COORDINATOR,
    };
    let to_leader = session.leader_call(cluster, coordinator, policy, deadline);
    let response = to_leader.held_for(call.wait()).run(|attempt| async move {
        let mut response = match attempt.remote {
            Some(leader) => leader.send(call).await?,
            None => {
                let led = cluster.led_coordinator(coordinator).ok_or_else(elsewhere)?;
                call.handle(session, &led, group).await?
            }
        };
        if attempt.maybe_written {
            C::mark_maybe_written(&mut response);
        }
        Ok(response)
    });
    response.await.map_err(|error| after_retries(session, format_args!("group {group}"), error))
}
