//! The calls of transactional producers, and the calls that inspect transactions.
//!
//! Any broker accepts a native call and forwards it (`route`). The calls of Kafka clients are in
//! `kafka`, and are never forwarded. Both end up in [`crate::transactions::coordinator`].

pub(crate) mod coordinator;
pub(crate) mod describe;
pub(crate) mod kafka;
pub(crate) mod orphans;
pub(crate) mod producer;
pub(crate) mod route;

use tidelog_types::TransactionalId;

use crate::auth::{Operation, Resource};
use crate::{Error, Session, invalid};

/// Validates the transactional id of a request.
pub(crate) fn transactional_id(id: &str) -> Result<TransactionalId, Error> {
    TransactionalId::new(id).map_err(|err| invalid(err.to_string()))
}

/// Validates a transactional id, and authorizes `operation` on it.
pub(crate) fn authorized_id(
    session: &Session,
    operation: Operation,
    id: &str,
) -> Result<TransactionalId, Error> {
    let id = transactional_id(id)?;
    session.authorize(operation, Resource::TransactionalId(id.as_str()))?;
    Ok(id)
}
