//! Inspects transactions, and aborts those of other producers.

use std::sync::Arc;
use std::time::Duration;

use tidelog_proto::v1;
use tidelog_types::transaction::ProducerIdentity;
use tidelog_types::{Offset, ProducerId, Timestamp, TopicPartition};

use super::Admin;
use super::decode::offset;
use crate::Error;
use crate::cluster::ANY_BROKER;
use crate::group::partition;
use crate::producer::{TransactionClient, transaction_client as client};

/// The progress of a transactional id's latest transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TransactionState {
    /// The producer has not begun a transaction.
    Empty,
    /// The transaction is open.
    Ongoing,
    /// It will commit, but has not reached all its partitions and groups.
    PrepareCommit,
    /// It will abort, but has not reached all its partitions and groups.
    PrepareAbort,
    /// It has committed.
    CompleteCommit,
    /// It has aborted.
    CompleteAbort,
    /// A state that this client version does not know.
    Unknown,
}

/// A transactional id and its latest transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransactionSummary {
    /// The transactional id.
    pub transactional_id: String,
    /// The only identity that may write.
    pub producer: ProducerIdentity,
    /// The progress of the latest transaction.
    pub state: TransactionState,
    /// How long a transaction may stay open.
    pub timeout: Duration,
    /// When the transaction began, if it is unfinished.
    pub started: Option<Timestamp>,
}

/// A transactional id, with the partitions and groups of its unfinished transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransactionDescription {
    /// The fields that also appear in a list.
    pub summary: TransactionSummary,
    /// The partitions that the transaction writes to.
    pub partitions: Vec<TopicPartition>,
    /// The consumer groups whose offsets it commits.
    pub groups: Vec<String>,
}

/// A transaction that has records in a partition, and has not ended there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OpenTransaction {
    /// Its producer.
    pub producer: ProducerIdentity,
    /// The offset of its first record. Read-committed consumers stop there.
    pub first_offset: Offset,
    /// When that record was appended.
    pub started: Timestamp,
}

impl Admin {
    /// Lists all transactional ids, in order.
    ///
    /// # Errors
    /// If a coordinator does not respond in time.
    pub async fn list_transactions(&self) -> Result<Vec<TransactionSummary>, Error> {
        self.list_transaction_pages(false).await
    }

    /// Lists the transactional ids whose transaction is open or still ending, in order.
    ///
    /// # Errors
    /// If a coordinator does not respond in time.
    pub async fn list_unfinished_transactions(&self) -> Result<Vec<TransactionSummary>, Error> {
        self.list_transaction_pages(true).await
    }

    /// Describes a transactional id.
    ///
    /// # Errors
    /// If it does not exist, or its coordinator does not respond in time.
    pub async fn describe_transaction(&self, id: &str) -> Result<TransactionDescription, Error> {
        let call = |channel| async move {
            let request = v1::DescribeTransactionRequest { transactional_id: id.to_owned() };
            client(channel).describe_transaction(request).await
        };
        let response = self.transaction_calls().request(call).await?;
        let partitions = response.partitions.iter().map(|it| partition(&it.topic, it.partition));
        Ok(TransactionDescription {
            summary: summary(response.transaction.unwrap_or_default())?,
            partitions: partitions.collect::<Result<_, _>>()?,
            groups: response.group_ids,
        })
    }

    /// Aborts the open transaction of a transactional id, as its timeout would.
    ///
    /// # Errors
    /// If the id has no open transaction, or its coordinator does not respond in time.
    pub async fn abort_transaction(&self, id: &str) -> Result<(), Error> {
        let call = |channel| async move {
            let request = v1::AbortTransactionRequest { transactional_id: id.to_owned() };
            client(channel).abort_transaction(request).await
        };
        self.transaction_calls().request(call).await.map(drop)
    }

    /// Lists the transactions that hold back a partition's read-committed consumers, oldest first.
    ///
    /// # Errors
    /// If the partition does not exist, or its leader does not respond in time.
    pub async fn list_open_transactions(
        &self,
        at: &TopicPartition,
    ) -> Result<Vec<OpenTransaction>, Error> {
        let call = |channel| async move {
            let request = v1::ListOpenTransactionsRequest {
                topic: at.topic.to_string(),
                partition: at.partition.0,
            };
            client(channel).list_open_transactions(request).await
        };
        let open = |it: v1::OpenTransaction| {
            Ok(OpenTransaction {
                producer: identity(it.producer)?,
                first_offset: offset(ANY_BROKER, it.first_offset)?,
                started: Timestamp(it.start_time_ms),
            })
        };
        self.transaction_calls().request(call).await?.transactions.into_iter().map(open).collect()
    }

    /// Aborts a transaction that is open in a partition although no coordinator knows it, which an
    /// unsafe recovery can cause.
    ///
    /// # Errors
    /// If the producer has no open transaction there, or a coordinator knows it.
    pub async fn abort_orphaned_transaction(
        &self,
        at: &TopicPartition,
        producer: ProducerId,
    ) -> Result<(), Error> {
        let call = |channel| async move {
            let (topic, partition) = (at.topic.to_string(), at.partition.0);
            let request =
                v1::AbortOrphanedTransactionRequest { topic, partition, producer_id: producer.0 };
            client(channel).abort_orphaned_transaction(request).await
        };
        self.transaction_calls().request(call).await.map(drop)
    }

    async fn list_transaction_pages(
        &self,
        unfinished_only: bool,
    ) -> Result<Vec<TransactionSummary>, Error> {
        let (calls, mut after, mut all) = (self.transaction_calls(), String::new(), Vec::new());
        loop {
            let call = |channel| {
                let request = v1::ListTransactionsRequest { after: after.clone(), unfinished_only };
                async move { client(channel).list_transactions(request).await }
            };
            let page = calls.request(call).await?;
            for listing in page.transactions {
                all.push(summary(listing)?);
            }
            if page.next <= after {
                return Ok(all);
            }
            after = page.next;
        }
    }

    fn transaction_calls(&self) -> TransactionClient {
        TransactionClient::new(Arc::clone(&self.cluster))
    }
}

fn summary(listing: v1::TransactionListing) -> Result<TransactionSummary, Error> {
    let state = match listing.state() {
        v1::TransactionState::Unspecified => TransactionState::Unknown,
        v1::TransactionState::Empty => TransactionState::Empty,
        v1::TransactionState::Ongoing => TransactionState::Ongoing,
        v1::TransactionState::PrepareCommit => TransactionState::PrepareCommit,
        v1::TransactionState::PrepareAbort => TransactionState::PrepareAbort,
        v1::TransactionState::CompleteCommit => TransactionState::CompleteCommit,
        v1::TransactionState::CompleteAbort => TransactionState::CompleteAbort,
    };
    Ok(TransactionSummary {
        transactional_id: listing.transactional_id,
        producer: identity(listing.producer)?,
        state,
        timeout: Duration::from_millis(listing.timeout_ms.into()),
        started: listing.start_time_ms.map(Timestamp),
    })
}

fn identity(producer: Option<v1::ProducerIdentity>) -> Result<ProducerIdentity, Error> {
    let identity = producer.and_then(|it| it.checked());
    identity.ok_or_else(|| Error::protocol(ANY_BROKER, "it lacks a producer id or epoch"))
}
