//! `ListOpenTransactions` and `AbortOrphanedTransaction`: a partition's own view of its transactions.
//!
//! An unsafe recovery can make a coordinator forget a transaction, or make a partition lose a marker.
//! The partition then waits for a marker that no coordinator will send.

use std::time::Duration;

use tidelog_proto::v1::{
    self, AbortOrphanedTransactionRequest, AbortOrphanedTransactionResponse,
    ListOpenTransactionsRequest, ListOpenTransactionsResponse, ListTransactionsRequest,
};
use tidelog_raft::Partition;
use tidelog_state::partition::OpenTransaction;
use tidelog_types::transaction::{Marker, ProducerIdentity, TransactionResult};
use tidelog_types::{ErrorCode, ProducerId, RaftGroupId};
use tokio::time::Instant;
use tokio::time::timeout;
use tracing::warn;

use super::describe;
use crate::auth::{Operation, Resource};
use crate::cluster::Cluster;
use crate::cluster::forward::Rpc;
use crate::cluster::route::{Policy, Repeat};
use crate::partition::append_marker;
use crate::partition::led_partition;
use crate::partition::{fresh_view, propose_error};
use crate::{Error, Session, limits};

/// How long the partition's leader may take.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) async fn list_open(
    session: &Session,
    request: ListOpenTransactionsRequest,
) -> Result<ListOpenTransactionsResponse, Error> {
    session.authorize(Operation::Read, Resource::Topic(&request.topic))?;
    let cluster = session.core.cluster()?;
    let at = cluster.find_fresh(&request.topic, request.partition, "").await?;
    at_leader(session, &cluster, at, Repeat::Read, &request, || list_here(session, &cluster, at))
        .await
}

async fn list_here(
    session: &Session,
    cluster: &Cluster,
    at: RaftGroupId,
) -> Result<ListOpenTransactionsResponse, Error> {
    let partition = led_partition(cluster, at)?;
    fresh_view(&session.core, cluster, &partition).await?;
    let describe = |(id, open): (&ProducerId, &OpenTransaction)| v1::OpenTransaction {
        producer: Some((*id, open.epoch).into()),
        first_offset: open.first.to_wire(),
        start_time_ms: open.since.0,
    };
    let mut transactions: Vec<_> = partition.transactions().open().iter().map(describe).collect();
    transactions.sort_by_key(|it| it.first_offset);
    Ok(ListOpenTransactionsResponse { transactions })
}

pub(crate) async fn abort(
    session: &Session,
    request: AbortOrphanedTransactionRequest,
) -> Result<AbortOrphanedTransactionResponse, Error> {
    session.authorize(Operation::Alter, Resource::Cluster)?;
    let cluster = session.core.cluster()?;
    let at = cluster.find_fresh(&request.topic, request.partition, "").await?;
    let local = || abort_here(session, &cluster, at, &request);
    at_leader(session, &cluster, at, Repeat::Never, &request, local).await
}

async fn abort_here(
    session: &Session,
    cluster: &Cluster,
    at: RaftGroupId,
    request: &AbortOrphanedTransactionRequest,
) -> Result<AbortOrphanedTransactionResponse, Error> {
    let partition = led_partition(cluster, at)?;
    let producer = ProducerId(request.producer_id);
    let open = find_open(session, cluster, &partition, producer).await?;
    check_no_coordinator(session, producer).await?;
    // If a coordinator finished the transaction before it was asked, the marker is here by now.
    if find_open(session, cluster, &partition, producer).await?.first != open.first {
        return Err(not_open(producer));
    }
    let marker =
        Marker::new(ProducerIdentity::new(producer, open.epoch), None, TransactionResult::Abort);
    let written =
        timeout(limits::LINEARIZE_TIMEOUT, append_marker(cluster, &partition, marker)).await;
    let written = written.map_err(|_| cluster.not_leader(at).with_maybe_written(true))?;
    written.map_err(|err| propose_error(&session.core, cluster, at, &err))?;
    let (topic, partition) = (request.topic.as_str(), request.partition);
    warn!(topic, partition, %producer, "orphaned transaction aborted");
    Ok(AbortOrphanedTransactionResponse {})
}

async fn find_open(
    session: &Session,
    cluster: &Cluster,
    partition: &Partition,
    producer: ProducerId,
) -> Result<OpenTransaction, Error> {
    fresh_view(&session.core, cluster, partition).await?;
    partition.transactions().open().get(&producer).copied().ok_or_else(|| not_open(producer))
}

/// Fails if a coordinator may still end the producer's transaction. Aborting it in one partition
/// could tear it.
async fn check_no_coordinator(session: &Session, producer: ProducerId) -> Result<(), Error> {
    let session = session.core.own_session();
    let mut request = ListTransactionsRequest { after: String::new(), unfinished_only: true };
    loop {
        let page = describe::list(&session, request.clone()).await?;
        let mut listed = page.transactions.iter();
        if let Some(owner) =
            listed.find(|it| it.producer.is_some_and(|it| it.producer_id == producer.0))
        {
            let message = format!(
                "the transaction is not orphaned: abort it by its transactional id {}",
                owner.transactional_id
            );
            return Err(Error::new(ErrorCode::InvalidTxnState, message));
        }
        if page.next.is_empty() {
            return Ok(());
        }
        request.after = page.next;
    }
}

/// Runs `local` if this broker leads the partition, and forwards `request` otherwise.
async fn at_leader<R: Rpc, F: Future<Output = Result<R::Response, Error>>>(
    session: &Session,
    cluster: &Cluster,
    at: RaftGroupId,
    repeat: Repeat,
    request: &R,
    local: impl Fn() -> F,
) -> Result<R::Response, Error> {
    let no_response = ErrorCode::LeaderNotAvailable;
    let is_transient = &|error: &Error| error.error_code() == Ok(ErrorCode::NotLeader);
    let policy = Policy { repeat, attempt_timeout: None, is_transient, no_response };
    let call = session.leader_call(cluster, at, policy, Instant::now() + LEADER_TIMEOUT);
    call.with_full_attempts(LEADER_TIMEOUT).send_or(request, local).await
}

fn not_open(producer: ProducerId) -> Error {
    Error::new(
        ErrorCode::InvalidTxnState,
        format!("producer {producer} has no open transaction in the partition"),
    )
}
