//! Reaches the leaders of a queue's partitions from any broker, and hides their failovers.
//!
//! `incoming` checks the records of clients, and `publisher` writes them. `receive` leases them and
//! `settle` ends the leases. `holder` renews the leases of a connected client, and `credit` limits
//! how many it has.

pub(crate) mod credit;
pub(crate) mod holder;
pub(crate) mod incoming;
pub(crate) mod publisher;
pub(crate) mod receive;
pub(crate) mod settle;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use tidelog_core::cluster::Cluster;
use tidelog_core::cluster::route::{LeaderCall, Policy, Repeat};
use tidelog_core::features::Internals;
use tidelog_core::{Core, Error, limits, produce};
use tidelog_proto::v1::dispatch_request::Operation;
use tidelog_proto::v1::{
    DispatchRequest, DispatchResponse, InspectOperation, LeaseOperation, QueuePartition,
};
use tidelog_types::{ErrorCode, PartitionId, RaftGroupId};
use tokio::time::{Instant, timeout};

use crate::{Queue, deleted, leader};

/// The timeout of one attempt, apart from the time for which it asks the leader to wait.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a call waits for a queue's deletion before it asks the leader whether that has failed.
const DELETION_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// One partition of one queue. Cloning is cheap. The caller has been authorized.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub(crate) core: Arc<Core>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) queue: Arc<Queue>,
    pub(crate) partition: u32,
    /// The account of the caller.
    pub(crate) account: Arc<tidelog_core::Account>,
}

impl Target {
    pub(crate) fn group(&self) -> RaftGroupId {
        RaftGroupId::new(self.queue.topic, PartitionId(self.partition))
    }

    pub(crate) fn with_partition(&self, partition: u32) -> Self {
        Self { partition, ..self.clone() }
    }

    /// Runs an operation on the leader, and retries through a failover.
    pub(crate) async fn call(&self, operation: Operation) -> Result<DispatchResponse, Error> {
        self.call_until(operation, Instant::now() + limits::QUEUE_TIMEOUT).await
    }

    pub(crate) async fn call_until(
        &self,
        operation: Operation,
        deadline: Instant,
    ) -> Result<DispatchResponse, Error> {
        self.call_then_lease(operation, None, deadline).await
    }

    /// Like [`Target::call_until`], with a lease that shares the operation's round and does not wait.
    async fn call_then_lease(
        &self,
        operation: Operation,
        then_lease: Option<LeaseOperation>,
        deadline: Instant,
    ) -> Result<DispatchResponse, Error> {
        let wait_ms = if let Operation::Lease(lease) = &operation { lease.wait_ms } else { 0 };
        let wait = Duration::from_millis(wait_ms.into());
        let wait_ends = Instant::now() + wait;
        // An outage of the object store outlasts the call, and the client should learn the cause.
        let is_transient = |error: &Error| {
            self.is_transient(error) && error.error_code() != Ok(ErrorCode::RemoteStorageFailed)
        };
        let response = self.leader_call(&is_transient, wait, deadline).run(|attempt| {
            let mut operation = operation.clone();
            if let Operation::Lease(lease) = &mut operation {
                lease.wait_ms = (wait_ends - Instant::now()).as_millis() as u32;
            }
            let (queue, partition) = (self.queue.id.0, self.partition);
            let request =
                DispatchRequest { queue, partition, operation: Some(operation), then_lease };
            async move {
                match attempt.remote {
                    Some(leader) => leader.send(&request).await,
                    None => leader::execute(&self.core, request).await,
                }
            }
        });
        response.await.map_err(|error| self.explain(error))
    }

    /// Writes an idempotent batch, and returns the offset of its first record.
    async fn write(&self, batch: &Bytes, deadline: Instant) -> Result<i64, Error> {
        let is_transient = |error: &Error| self.is_transient(error);
        let call = self.leader_call(&is_transient, Duration::ZERO, deadline);
        let written = produce::write(&self.core.own_session(), call, batch, None).await;
        written.map_err(|error| self.explain(error))
    }

    /// Returns the queue's progress.
    pub(crate) async fn inspect(&self, inspect: InspectOperation) -> Result<QueuePartition, Error> {
        QueuePartition::decode(self.inspect_raw(inspect).await?.progress).map_err(malformed)
    }

    /// The offset after the partition's last record.
    pub(crate) async fn end_offset(&self) -> Result<i64, Error> {
        Ok(self.inspect_raw(InspectOperation::default()).await?.end.cast_signed())
    }

    /// Finishes the ready and delayed records, and returns their number.
    pub(crate) async fn purge(&self) -> Result<u64, Error> {
        // The end is fixed first, so that a retry spares the records that were sent since.
        let DispatchResponse { boundary, end, .. } =
            self.inspect_raw(InspectOperation::default()).await?;
        let purge = boundary.map_or(Operation::Purge(end), Operation::PurgeBefore);
        Ok(self.call(purge).await?.results.iter().sum())
    }

    /// If the leader is deleting the queue, waits for that. The caller's next declaration then
    /// creates a new queue, instead of finding one that is about to vanish.
    async fn inspect_raw(&self, inspect: InspectOperation) -> Result<DispatchResponse, Error> {
        let mut metadata = self.cluster.machine_changes();
        loop {
            let response = self.call(Operation::Inspect(inspect)).await?;
            if !response.is_being_deleted {
                return Ok(response);
            }
            let is_gone =
                metadata.wait_for(|machine| machine.queues().get(self.queue.id).is_none());
            if timeout(DELETION_CHECK_INTERVAL, is_gone).await.is_ok() {
                return Err(deleted());
            } else if inspect.detach != 0 {
                return Ok(response);
            }
        }
    }

    /// `deadline` includes the `wait` of a lease, so that a new leader can take over the rest of it.
    fn leader_call<'a>(
        &'a self,
        is_transient: &'a (dyn Fn(&Error) -> bool + Sync),
        wait: Duration,
        deadline: Instant,
    ) -> LeaderCall<'a> {
        let policy = Policy {
            repeat: Repeat::Idempotent,
            attempt_timeout: Some(wait + ATTEMPT_TIMEOUT),
            is_transient,
            no_response: ErrorCode::RequestTimedOut,
        };
        LeaderCall::new(&self.cluster, self.group(), policy, deadline)
    }

    /// While the queue exists, a leader that does not know its topic has outdated metadata.
    fn is_transient(&self, error: &Error) -> bool {
        let is_outdated = error.error_code() == Ok(ErrorCode::UnknownTopicOrPartition);
        // The sender would give up before the retries end, and never learn the cause.
        (error.retriable || is_outdated)
            && self.exists()
            && !tidelog_core::partition::is_at_size_limit(error)
    }

    fn has_live_leader(&self) -> bool {
        let leader = self.cluster.leader_of(self.group());
        leader.is_some_and(|(leader, _)| self.cluster.live_brokers().contains(&leader.broker))
    }

    fn exists(&self) -> bool {
        self.cluster.machine().queues().get(self.queue.id).is_some()
    }

    /// The error for the client, after a call has failed with `error`.
    fn explain(&self, error: Error) -> Error {
        let Self { partition, queue, .. } = self;
        if !self.exists() {
            deleted()
        } else if self.core.is_stopping() {
            self.core.unavailable("stopping").with_maybe_written(error.maybe_written)
        } else if self.is_transient(&error) {
            let message = format!(
                "partition {partition} of queue {} is unavailable: {}",
                queue.name, error.message
            );
            Error::new(ErrorCode::RequestTimedOut, message).with_maybe_written(error.maybe_written)
        } else {
            error
        }
    }
}

fn malformed(err: impl std::fmt::Display) -> Error {
    Error::new(
        ErrorCode::UnknownServerError,
        format!("malformed response from a queue's leader: {err}"),
    )
}
