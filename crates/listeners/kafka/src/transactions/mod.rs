//! The transaction APIs, for both versions of Kafka's transaction protocol (KIP-890).
//!
//! The version of each request says which protocol its client speaks. Under V1, the client adds each
//! partition and group to its transaction before it writes there, and keeps its epoch. Under V2, the
//! write adds them, and each transaction has a new epoch.

mod admin;
mod producer;

use tidelog_kafka_wire::{ApiKey, code};
use tidelog_listener::{Enlistment, Error};
use tidelog_types::transaction::ProducerIdentity;
use tidelog_types::{ErrorCode, ProducerEpoch, ProducerId};

use crate::groups;
pub(crate) use admin::{describe_producers, describe_transactions, list_transactions};
pub(crate) use producer::{
    add_offsets_to_txn, add_partitions_to_txn, end_txn, init_transactions, txn_offset_commit,
};

/// The protocol that a version of a request belongs to.
pub(crate) const fn enlistment(api: ApiKey, version: i16) -> Enlistment {
    match (api, version) {
        (ApiKey::Produce, 12..) | (ApiKey::EndTxn | ApiKey::TxnOffsetCommit, 5..) => {
            Enlistment::Implicit
        }
        _ => Enlistment::Explicit,
    }
}

const fn identity(id: i64, epoch: i16) -> ProducerIdentity {
    ProducerIdentity::new(ProducerId(id), ProducerEpoch(epoch))
}

/// Converts an error of a coordinator to a code that this version of `api` knows.
fn error_code(api: ApiKey, version: i16, error: &Error) -> i16 {
    let fenced = match (api, version) {
        (ApiKey::InitProducerId, ..4) | (ApiKey::TxnOffsetCommit, _) | (_, ..2) => {
            code::INVALID_PRODUCER_EPOCH
        }
        _ => code::PRODUCER_FENCED,
    };
    match error.error_code() {
        // Only under V2 does the abort give the producer the epoch with which it can continue.
        Ok(ErrorCode::TransactionAbortable) if enlistment(api, version) == Enlistment::Implicit => {
            code::TRANSACTION_ABORTABLE
        }
        Ok(ErrorCode::TransactionAbortable | ErrorCode::ProducerFenced) => fenced,
        Ok(ErrorCode::ConcurrentTransactions) if api == ApiKey::TxnOffsetCommit => {
            code::COORDINATOR_LOAD_IN_PROGRESS
        }
        Ok(ErrorCode::ConcurrentTransactions) => code::CONCURRENT_TRANSACTIONS,
        Ok(ErrorCode::StaleMemberEpoch) => code::ILLEGAL_GENERATION,
        _ => groups::error_code(error),
    }
}
