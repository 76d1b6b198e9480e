//! Requests to the group service. Any broker accepts them and forwards them to the coordinator.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use tidelog_proto::v1;
use tidelog_proto::v1::group_service_client::GroupServiceClient;
use tidelog_types::{GroupName, TopicPartition};
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use super::{CommittedOffset, partition};
use crate::Error;
use crate::cluster::{
    ANY_BROKER, Channel, Cluster, PendingResponse, PreferredBroker, RESPONSE_BYTES_MAX, Timeouts,
};
use crate::error::BrokerError;
use crate::producer::transaction_client;

/// How long the client waits for one broker before it tries the next. It covers a coordinator
/// election, which the broker may have to wait for before it can forward the request.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
/// The margin by which the gRPC deadline that the client sends to the broker exceeds the client's
/// own timeout. It makes the client time out before the broker does.
const RESPONSE_GRACE: Duration = Duration::from_millis(200);
/// The maximum number of partitions that the client puts in one request to the coordinator.
const ITEMS_MAX: usize = 10_000;

/// Sends requests to the coordinator of one group.
#[derive(Debug)]
pub(crate) struct GroupClient {
    cluster: Arc<Cluster>,
    preferred: PreferredBroker,
    group: GroupName,
}

impl GroupClient {
    pub(crate) fn new(cluster: Arc<Cluster>, group: GroupName) -> Self {
        Self { cluster, preferred: PreferredBroker::default(), group }
    }

    pub(crate) fn group(&self) -> &GroupName {
        &self.group
    }

    /// Sends a heartbeat. The coordinator may delay its response for up to the request's
    /// `max_wait_ms`, while it waits for the assignment to change. Also returns when the successful
    /// attempt was sent.
    pub(crate) async fn heartbeat(
        &self,
        request: v1::HeartbeatRequest,
        grace: Duration,
    ) -> Result<(v1::HeartbeatResponse, Instant), Error> {
        let per_broker = Duration::from_millis(request.max_wait_ms.into()) + grace;
        let timeouts = Timeouts { per_broker, total: (per_broker + self.cluster.slack()) * 2 };
        let is_retry = AtomicBool::new(false);
        let call = |channel| {
            // After a failed attempt, the session may be about to expire, so don't wait.
            let max_wait_ms =
                if is_retry.swap(true, Ordering::Relaxed) { 0 } else { request.max_wait_ms };
            let (request, sent) =
                (v1::HeartbeatRequest { max_wait_ms, ..request.clone() }, Instant::now());
            async move { Ok(client(channel).heartbeat(request).await?.map(|response| (response, sent))) }
        };
        self.cluster.request_in_turn(&self.preferred, timeouts, call).await
    }

    pub(crate) async fn leave(&self, member_id: String, within: Duration) -> Result<(), Error> {
        let request = v1::LeaveGroupRequest { group_id: self.group.to_string(), member_id };
        let call = |channel| {
            let request = request.clone();
            async move { client(channel).leave_group(request).await }
        };
        self.request(within, call).await.map(drop)
    }

    /// Commits offsets, and returns one result per offset.
    pub(crate) async fn commit(
        &self,
        member: Option<(String, u32)>,
        offsets: Vec<v1::OffsetCommit>,
        within: Duration,
    ) -> Result<Vec<Result<CommittedOffset, Error>>, Error> {
        self.commit_in(None, member, offsets, within).await
    }

    /// Like [`GroupClient::commit`]. With a `transaction`, the offsets are added to it instead.
    pub(crate) async fn commit_in(
        &self,
        transaction: Option<&v1::CommitTransactionOffsetsRequest>,
        member: Option<(String, u32)>,
        offsets: Vec<v1::OffsetCommit>,
        within: Duration,
    ) -> Result<Vec<Result<CommittedOffset, Error>>, Error> {
        use v1::commit_offsets_result::Result as Outcome;
        let (member_id, member_epoch) = member.unwrap_or_default();
        let mut results = Vec::with_capacity(offsets.len());
        let deadline = Instant::now() + within;
        for offsets in offsets.chunks(ITEMS_MAX) {
            let request = v1::CommitOffsetsRequest {
                group_id: self.group.to_string(),
                member_id: member_id.clone(),
                member_epoch,
                offsets: offsets.to_vec(),
            };
            let tries = AtomicUsize::new(0);
            let call = |channel| {
                tries.fetch_add(1, Ordering::Relaxed);
                send_commit(channel, transaction.cloned(), request.clone())
            };
            let response = self.request(until(deadline), call).await?;
            check_count(offsets.len(), response.results.len())?;
            // An earlier attempt may have committed the offsets even though its response was lost.
            let retried = tries.into_inner() > 1;
            results.extend(response.results.into_iter().map(|result| match result.result {
                Some(Outcome::Committed(committed)) => CommittedOffset::from_proto(committed),
                Some(Outcome::Error(mut error)) => {
                    error.maybe_written |= retried;
                    Err(BrokerError::new(ANY_BROKER, error).into())
                }
                None => Err(Error::protocol(ANY_BROKER, "it lacks the result of an offset commit")),
            }));
        }
        Ok(results)
    }

    /// Fetches the committed offsets of `partitions`, in the same order. If `partitions` is empty,
    /// fetches all of the group's offsets.
    pub(crate) async fn fetch(
        &self,
        partitions: &[TopicPartition],
        within: Duration,
    ) -> Result<Vec<(TopicPartition, Option<CommittedOffset>)>, Error> {
        let mut offsets = Vec::with_capacity(partitions.len());
        let deadline = Instant::now() + within;
        // Send at least one request even if `partitions` is empty, because an empty list asks for
        // all of the group's offsets.
        let mut rest = partitions;
        loop {
            let (requested, remaining) = rest.split_at(rest.len().min(ITEMS_MAX));
            rest = remaining;
            let request = v1::FetchOffsetsRequest {
                group_id: self.group.to_string(),
                partitions: requested.iter().map(v1::TopicPartition::from).collect(),
            };
            let call = |channel| {
                let request = request.clone();
                async move { client(channel).fetch_offsets(request).await }
            };
            let response = self.request(until(deadline), call).await?;
            if !requested.is_empty() {
                check_count(requested.len(), response.offsets.len())?;
            }
            for offset in response.offsets {
                let committed = offset.committed.map(CommittedOffset::from_proto).transpose()?;
                offsets.push((partition(&offset.topic, offset.partition)?, committed));
            }
            if rest.is_empty() {
                return Ok(offsets);
            }
        }
    }

    /// Sends a request with failover between brokers. It may be executed more than once.
    pub(crate) async fn request<T: Send + 'static, F: PendingResponse<T>>(
        &self,
        within: Duration,
        call: impl Fn(Channel) -> F + Send + Sync,
    ) -> Result<T, Error> {
        let timeouts = Timeouts { per_broker: ATTEMPT_TIMEOUT, total: within };
        self.cluster.request_in_turn(&self.preferred, timeouts, call).await
    }
}

async fn send_commit(
    channel: Channel,
    transaction: Option<v1::CommitTransactionOffsetsRequest>,
    commit: v1::CommitOffsetsRequest,
) -> Result<Response<v1::CommitOffsetsResponse>, Status> {
    let Some(transaction) = transaction else {
        return client(channel).commit_offsets(with_deadline(commit)).await;
    };
    let request =
        with_deadline(v1::CommitTransactionOffsetsRequest { commit: Some(commit), ..transaction });
    let response = transaction_client(channel).commit_transaction_offsets(request).await?;
    Ok(response.map(|it| v1::CommitOffsetsResponse { results: it.results }))
}

fn until(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now())
}

/// Attaches a gRPC deadline, so that the broker does not apply the request long after the client
/// has given up.
pub(crate) fn with_deadline<T>(request: T) -> Request<T> {
    let mut request = Request::new(request);
    request.set_timeout(ATTEMPT_TIMEOUT + RESPONSE_GRACE);
    request
}

pub(crate) fn client(channel: Channel) -> GroupServiceClient<Channel> {
    GroupServiceClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX)
}

pub(crate) fn check_count(requested: usize, received: usize) -> Result<(), Error> {
    if requested == received {
        return Ok(());
    }
    Err(Error::protocol(ANY_BROKER, format!("expected {requested} results, got {received}")))
}
