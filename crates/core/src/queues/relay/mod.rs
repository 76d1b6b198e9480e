//! Reaches the leaders of a queue's partitions from any broker, and hides their failovers.
//!
//! `incoming` checks the records of clients, and `publisher` writes them. `receive` leases them and
//! `settle` ends the leases. `holder` renews the leases of a connected client, and `credit` limits how many it has.

pub(crate) mod credit;
pub(crate) mod holder;
pub(crate) mod incoming;
pub(crate) mod publisher;
pub(crate) mod receive;
pub(crate) mod settle;

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use tidelog_proto::v1::dispatch_request::Operation;
use tidelog_proto::v1::{DispatchRequest, DispatchResponse, InspectOperation, QueuePartition};
use tidelog_types::{BrokerId, ErrorCode, PartitionId, RaftGroupId};
use tokio::time::{Instant, timeout, timeout_at};

use super::{Queue, deleted, interrupted, leader};
use crate::cluster::Cluster;
use crate::cluster::forward::Rpc;
use crate::limits::{self, Backoff};
use crate::{Core, Error};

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
        let wait = if let Operation::Lease(lease) = &operation { lease.wait_ms } else { 0 };
        let wait_ends = Instant::now() + Duration::from_millis(wait.into());
        let attempt = |leader| {
            let (mut operation, wait) = (operation.clone(), wait_ends - Instant::now());
            if let Operation::Lease(lease) = &mut operation {
                lease.wait_ms = wait.as_millis() as u32;
            }
            let (queue, partition) = (self.queue.id.0, self.partition);
            let request = DispatchRequest { queue, partition, operation: Some(operation) };
            async move {
                match leader {
                    None => leader::execute(&self.core, request).await,
                    Some(leader) => self.forward(leader, &request, wait).await,
                }
            }
        };
        self.retry(deadline, attempt).await
    }

    /// Returns the queue's progress.
    pub(crate) async fn inspect(&self, inspect: InspectOperation) -> Result<QueuePartition, Error> {
        QueuePartition::decode(self.inspect_raw(inspect).await?.progress).map_err(malformed)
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

    /// Repeats `attempt` while it fails with a transient error. Its argument is the leader, or `None`
    /// if that is this broker or is unknown.
    async fn retry<T, F: Future<Output = Result<T, Error>>>(
        &self,
        deadline: Instant,
        attempt: impl Fn(Option<BrokerId>) -> F,
    ) -> Result<T, Error> {
        let (mut backoff, mut maybe_written) = (Backoff::default(), false);
        loop {
            let leader = self.leader();
            let tried = async {
                tokio::select! {
                    biased;
                    result = attempt(leader.filter(|it| *it != self.cluster.me.broker)) => result,
                    // A frozen leader neither responds nor closes the connection.
                    () = self.leader_changes_from(leader) => Err(interrupted()),
                }
            };
            let error = match timeout_at(deadline, tried).await {
                Ok(Ok(result)) => return Ok(result),
                Ok(Err(error)) => error,
                Err(_) => return Err(self.timed_out("its leader did not respond")),
            };
            maybe_written |= error.maybe_written;
            if self.cluster.machine().queues().get(self.queue.id).is_none() {
                return Err(deleted());
            } else if self.core.is_stopping() {
                return Err(self.core.unavailable("stopping").with_maybe_written(maybe_written));
            } else if !is_transient(&error) {
                return Err(error.with_maybe_written(maybe_written));
            } else if !backoff.wait(deadline).await {
                return Err(self.timed_out(&error.message).with_maybe_written(maybe_written));
            }
        }
    }

    async fn forward<R: Rpc>(
        &self,
        leader: BrokerId,
        request: &R,
        wait: Duration,
    ) -> Result<R::Response, Error> {
        let response = self.cluster.forward(leader, request, wait + ATTEMPT_TIMEOUT).await;
        response.map_err(|err| err.or_else(|reason| Error::new(ErrorCode::RequestTimedOut, reason)))
    }

    fn leader(&self) -> Option<BrokerId> {
        self.cluster.leader_of(self.group()).map(|(leader, _)| leader.broker)
    }

    /// Every new leader reports to the controller, so it is enough to watch the metadata.
    async fn leader_changes_from(&self, old: Option<BrokerId>) {
        let mut metadata = self.cluster.machine_changes();
        while old.is_some() && metadata.changed().await.is_ok() {
            if self.leader() != old {
                return;
            }
        }
        pending().await
    }

    fn timed_out(&self, reason: &str) -> Error {
        let (partition, name) = (self.partition, &self.queue.name);
        let message = format!("partition {partition} of queue {name} is unavailable: {reason}");
        Error::new(ErrorCode::RequestTimedOut, message)
    }
}

/// The queue exists, so a leader that does not know its topic has outdated metadata.
fn is_transient(error: &Error) -> bool {
    error.retriable || error.error_code() == Ok(ErrorCode::UnknownTopicOrPartition)
}

fn malformed(err: impl std::fmt::Display) -> Error {
    Error::new(
        ErrorCode::UnknownServerError,
        format!("malformed response from a queue's leader: {err}"),
    )
}
