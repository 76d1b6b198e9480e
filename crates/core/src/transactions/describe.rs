//! `DescribeTransaction` and `ListTransactions`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{TryFutureExt, join_all, try_join_all};
use tidelog_proto::v1::{
    DescribeTransactionRequest, DescribeTransactionResponse, ListTransactionsRequest,
    ListTransactionsResponse, TopicPartition, TransactionListing, TransactionState,
};
use tidelog_state::transaction::{Participant, Phase, Table, Transaction};
use tidelog_types::{CollectTree, ErrorCode, TransactionalId};
use tokio::time::timeout;

use super::coordinator::LocalTransaction;
use super::producer::deadline;
use super::route::route;
use super::{authorized_id, transactional_id};
use crate::auth::{Operation, Resource};
use crate::cluster::Cluster;
use crate::cluster::route::Failure;
use crate::coordinator::{LocalCoordinator, coordinator_ids};
use crate::{Core, Error, Session, limits};

/// How long another broker may take to list the ids that it coordinates.
const LIST_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) async fn describe(
    session: &Session,
    request: DescribeTransactionRequest,
) -> Result<DescribeTransactionResponse, Error> {
    let id = authorized_id(session, Operation::Describe, &request.transactional_id)?;
    if !may_have_transactions(&*session.core.cluster()?).await? {
        return Err(not_found(&id));
    }
    let response = route(session, &id, &request, deadline(), describe_local).await?;
    Ok(hide_unauthorized(session, response))
}

pub(super) async fn describe_local(
    local: LocalTransaction,
) -> Result<DescribeTransactionResponse, Error> {
    local.linearize().await?;
    let found = local.read(|latest| {
        latest
            .map(|latest| (listing(&local.core, &local.id, latest), latest.participants().clone()))
    });
    let (listing, mut participants) = found.ok_or_else(|| not_found(&local.id))?;
    if listing.start_time_ms.is_none() {
        participants.clear();
    }
    let mut response =
        DescribeTransactionResponse { transaction: Some(listing), ..Default::default() };
    let machine = local.led.cluster.machine();
    for participant in participants {
        match participant {
            Participant::Partition(at) => {
                response.partitions.extend(machine.topic(at.topic).map(|topic| TopicPartition {
                    topic: topic.name.to_string(),
                    partition: at.partition.0,
                }))
            }
            Participant::Group(name) => response.group_ids.push(name.to_string()),
        }
    }
    response.partitions.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
    Ok(response)
}

pub(super) fn hide_unauthorized(
    session: &Session,
    mut response: DescribeTransactionResponse,
) -> DescribeTransactionResponse {
    response.partitions.retain(|it| session.may_describe(Resource::Topic(&it.topic)));
    response.group_ids.retain(|it| session.may_describe(Resource::Group(it)));
    response
}

/// Lists one page of ids. For another broker, lists only those that this broker coordinates.
pub(crate) async fn list(
    session: &Session,
    request: ListTransactionsRequest,
) -> Result<ListTransactionsResponse, Error> {
    if !request.after.is_empty() {
        transactional_id(&request.after)?;
    }
    let cluster = session.core.cluster()?;
    if !session.may_forward() {
        return Ok(list_local(&session.core, &cluster, &request).await);
    }
    if !may_have_transactions(&cluster).await? {
        return Ok(ListTransactionsResponse::default());
    }
    let (mut request, mut transactions, deadline) = (request, Vec::new(), deadline());
    loop {
        let attempt = |_: Option<&Error>| {
            list_everywhere(&session.core, &cluster, &request).map_err(Failure::Transient)
        };
        let mut page = cluster.retry(deadline, attempt).await?;
        let is_last = page.len() < limits::LIST_TRANSACTIONS_MAX;
        request.after = page.last().map(|it| it.transactional_id.clone()).unwrap_or_default();
        page.retain(|it| session.may_describe(Resource::TransactionalId(&it.transactional_id)));
        transactions.append(&mut page);
        // A page ends with an id that the caller may describe, so that `next` reveals no other.
        if is_last || !transactions.is_empty() {
            let last = transactions.last().filter(|_| !is_last);
            let next = last.map(|it| it.transactional_id.clone()).unwrap_or_default();
            return Ok(ListTransactionsResponse { transactions, next, led: Vec::new() });
        }
    }
}

/// Whether the cluster can have a transactional id at all.
async fn may_have_transactions(cluster: &Cluster) -> Result<bool, Error> {
    let may_have = || coordinator_ids(&cluster.machine()).next().is_some();
    if !may_have() {
        cluster.refresh().await?;
    }
    Ok(may_have())
}

/// Merges the pages of all coordinators' leaders. Fails unless they cover every coordinator.
async fn list_everywhere(
    core: &Core,
    cluster: &Arc<Cluster>,
    request: &ListTransactionsRequest,
) -> Result<Vec<TransactionListing>, Error> {
    let unavailable = |reason: String| {
        Error::new(
            ErrorCode::CoordinatorNotAvailable,
            format!("cannot list transactions: {reason}"),
        )
    };
    let coordinators: Vec<_> = coordinator_ids(&cluster.machine()).collect();
    let leaders = coordinators.iter().filter_map(|id| Some(cluster.leader_of(*id)?.0.broker));
    let pages = leaders.collect_tree::<BTreeSet<_>>().into_iter().map(|leader| async move {
        if leader == cluster.me.broker {
            return Ok(list_local(core, cluster, request).await);
        }
        let page = cluster.forward(leader, request, LIST_TIMEOUT).await;
        page.map_err(|err| unavailable(format!("broker {leader}: {err}")))
    });
    let pages = try_join_all(pages).await?;
    let mut numbers = coordinators.iter().map(|id| id.partition.0);
    match numbers.find(|number| pages.iter().all(|page| !page.led.contains(number))) {
        Some(number) => Err(unavailable(format!("coordinator {number} has no leader"))),
        None => Ok(first_page(pages.into_iter().flat_map(|page| page.transactions).collect())),
    }
}

/// Lists the ids of the coordinators whose quorums confirm that this broker leads them.
async fn list_local(
    core: &Core,
    cluster: &Arc<Cluster>,
    request: &ListTransactionsRequest,
) -> ListTransactionsResponse {
    let confirm = |led: LocalCoordinator| async move {
        let confirmed = timeout(limits::LINEARIZE_TIMEOUT, led.coordinator.linearize()).await;
        matches!(confirmed, Ok(Ok(()))).then_some(led.coordinator)
    };
    let mut response = ListTransactionsResponse::default();
    let confirmed = join_all(cluster.led_coordinators().into_iter().map(confirm)).await;
    for coordinator in confirmed.into_iter().flatten() {
        response.led.push(coordinator.id().partition.0);
        coordinator.transactions(|table: &Table| {
            let is_wanted =
                |(id, it): &(&_, &_)| !request.unfinished_only || is_unfinished(core, id, it);
            let page =
                table.after(&request.after).filter(is_wanted).take(limits::LIST_TRANSACTIONS_MAX);
            response.transactions.extend(page.map(|(id, it)| listing(core, id, it)));
        });
        response.transactions = first_page(response.transactions);
    }
    response
}

fn first_page(mut listings: Vec<TransactionListing>) -> Vec<TransactionListing> {
    listings.sort_by(|a, b| a.transactional_id.cmp(&b.transactional_id));
    listings.dedup_by(|a, b| a.transactional_id == b.transactional_id);
    listings.truncate(limits::LIST_TRANSACTIONS_MAX);
    listings
}

/// Whether a transaction is open, or lacks a marker.
pub(crate) fn is_unfinished(core: &Core, id: &TransactionalId, transaction: &Transaction) -> bool {
    transaction.started().is_some() && core.completions.unrecorded(id, transaction).is_none()
}

pub(super) fn listing(
    core: &Core,
    id: &TransactionalId,
    transaction: &Transaction,
) -> TransactionListing {
    let unrecorded = core.completions.unrecorded(id, transaction);
    let state = match unrecorded.map_or(transaction.phase(), Phase::Complete) {
        Phase::Empty => TransactionState::Empty,
        Phase::Ongoing => TransactionState::Ongoing,
        Phase::Prepare(marker) if marker.result.is_commit() => TransactionState::PrepareCommit,
        Phase::Prepare(_) => TransactionState::PrepareAbort,
        Phase::Complete(result) if result.is_commit() => TransactionState::CompleteCommit,
        Phase::Complete(_) => TransactionState::CompleteAbort,
    };
    TransactionListing {
        transactional_id: id.to_string(),
        producer: Some(transaction.producer().into()),
        state: state.into(),
        timeout_ms: transaction.timeout().as_millis() as u32,
        start_time_ms: transaction.started().filter(|_| unrecorded.is_none()).map(|time| time.0),
    }
}

pub(super) fn not_found(id: &TransactionalId) -> Error {
    Error::new(ErrorCode::TransactionalIdNotFound, format!("transactional id {id} does not exist"))
}
