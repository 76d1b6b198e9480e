//! `InitTransactions`, `EndTransaction` and `AbortTransaction`.

use std::time::Duration;

use tidelog_proto::v1::{
    self, AbortTransactionRequest, AbortTransactionResponse, EndTransactionRequest,
    EndTransactionResponse, InitTransactionsRequest, InitTransactionsResponse,
};
use tidelog_state::transaction::{Phase, Protocol};
use tidelog_types::ErrorCode;
use tidelog_types::transaction::{ProducerIdentity, TransactionResult};
use tokio::time::Instant;
use tracing::info;

use super::authorized_id;
use super::coordinator::LocalTransaction;
use super::describe::not_found;
use super::route::{route, route_held};
use crate::auth::Operation;
use crate::{Error, Session, invalid, limits};

/// The transaction timeout of a producer that sets none, like Kafka's `transaction.timeout.ms`.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(60);

pub(crate) async fn init(
    session: &Session,
    mut request: InitTransactionsRequest,
) -> Result<InitTransactionsResponse, Error> {
    let id = authorized_id(session, Operation::Write, &request.transactional_id)?;
    let held = request.held.map(|held| identity(Some(held))).transpose()?;
    if request.token == 0 {
        request.token = (session.core.env.node.entropy)().max(1);
    }
    let timeout = match request.timeout_ms {
        0 => TIMEOUT_DEFAULT.min(session.core.config.transactions.timeout_max.0),
        ms => Duration::from_millis(ms.into()),
    };
    let token = request.token;
    let local = |it: LocalTransaction| async move {
        Ok(InitTransactionsResponse { producer: Some(it.init(held, token, timeout).await?.into()) })
    };
    route(session, &id, &request, deadline(), local).await
}

pub(crate) async fn end(
    session: &Session,
    request: EndTransactionRequest,
) -> Result<EndTransactionResponse, Error> {
    let id = authorized_id(session, Operation::Write, &request.transactional_id)?;
    let (producer, result) =
        (identity(request.producer)?, TransactionResult::from_committed(request.commit));
    let local = |it: LocalTransaction| async move {
        let next = it.end(producer, result, Protocol::V2).await?;
        Ok(EndTransactionResponse { producer: Some(next.into()) })
    };
    route(session, &id, &request, deadline(), local).await
}

pub(crate) async fn abort(
    session: &Session,
    request: AbortTransactionRequest,
) -> Result<AbortTransactionResponse, Error> {
    let id = authorized_id(session, Operation::Write, &request.transactional_id)?;
    // A repeat would find the transaction aborted, and fail.
    route_held(session, &id, &request, deadline(), limits::MARKERS_WAIT_MAX, abort_local).await
}

async fn abort_local(transaction: LocalTransaction) -> Result<AbortTransactionResponse, Error> {
    let id = &transaction.id;
    let latest = || {
        transaction.read(|it| it.map(|it| (it.phase(), it.number()))).ok_or_else(|| not_found(id))
    };
    let not_open = || {
        Error::new(
            ErrorCode::InvalidTxnState,
            format!("transactional id {id} has no open transaction"),
        )
    };
    transaction.linearize().await?;
    let (Phase::Ongoing, number) = latest()? else { return Err(not_open()) };
    transaction.abort(number).await?;
    // The producer may have committed just before the command.
    if matches!(latest()?.0, Phase::Prepare(marker) if marker.result.is_commit()) {
        return Err(not_open());
    }
    info!(transactional_id = id.as_str(), "transaction aborted on request");
    // The decision is durable, so the call succeeds even if a participant is unavailable.
    let _ = transaction.await_markers().await;
    Ok(AbortTransactionResponse {})
}

pub(crate) fn identity(producer: Option<v1::ProducerIdentity>) -> Result<ProducerIdentity, Error> {
    producer.and_then(|it| it.checked()).ok_or_else(|| {
        invalid("the producer id and epoch must come from InitTransactions or EndTransaction")
    })
}

pub(crate) fn deadline() -> Instant {
    Instant::now() + limits::COORDINATOR_TIMEOUT
}
