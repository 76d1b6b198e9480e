//! The transactional producer.
//!
//! It speaks Kafka's transaction protocol V2 (KIP-890): the first write begins a transaction, and
//! ending it raises the producer epoch, which fences any request of it that is still in flight.
//!
//! A [`Transaction`] holds the lock on the producer's state. It is ended by a spawned task that
//! takes over the lock, so dropping a future cannot leave a transaction half done, and the next
//! transaction waits for the previous one.

mod calls;
mod error;
mod scope;
mod state;

use std::marker::PhantomData;
use std::sync::Arc;

use tidelog_types::TransactionalId;
use tokio::runtime::Handle;
use tokio::sync::Mutex;

pub(crate) use calls::{TransactionClient, client};
pub use error::{AbortCause, Recovery, TransactionError};
pub(super) use scope::Scope;

use self::state::{Open, State};
use super::config::Config;
use super::{Delivery, Record};
use crate::cluster::Cluster;
use crate::monitor::Monitor;
use crate::{Consumer, ConsumerHandle, ConsumerRecord, Error};

/// Writes records to several partitions, and commits a consumer's offsets with them, all or nothing.
///
/// Only one producer at a time can use a transactional id. Building a new one fences its
/// predecessor, and aborts the transaction that the predecessor left open.
///
/// ```no_run
/// # async fn example(client: tidelog_client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// use tidelog_client::{Record, Recovery, StartPolicy};
///
/// let consumer = client.consumer("billing").topics(["orders"]).start(StartPolicy::Earliest);
/// let mut consumer = consumer.build().await?;
/// let mut producer = client.producer().build_transactional("billing-1").await?;
/// while let Some(order) = consumer.recv().await? {
///     let mut transaction = producer.begin().await?;
///     transaction.mark(&consumer, &order);
///     let invoice = Record::to("invoices").value(order.offset.to_string());
///     let committed = match transaction.send(invoice).await {
///         Ok(_) => transaction.commit().await,
///         Err(error) => Err(error),
///     };
///     match committed {
///         Err(error) if error.recovery() == Recovery::Stop => return Err(error.into()),
///         // If the transaction aborts, the consumer delivers the order again.
///         Ok(()) | Err(_) => {}
///     }
/// }
/// # Ok(())
/// # }
/// ```
#[derive(derive_more::Debug)]
#[debug("TransactionalProducer {{ id: {id:?}, .. }}")]
pub struct TransactionalProducer {
    id: TransactionalId,
    monitor: Monitor,
    state: Arc<Mutex<State>>,
}

impl TransactionalProducer {
    pub(super) async fn start(
        cluster: Arc<Cluster>,
        config: Config,
        id: TransactionalId,
    ) -> Result<Self, Error> {
        let state = State::init(cluster, config, id.clone()).await?;
        let monitor = Monitor(Arc::clone(&state.reporter));
        Ok(Self { id, monitor, state: Arc::new(Mutex::new(state)) })
    }

    /// Begins a transaction, after the previous one has ended.
    ///
    /// This method is cancel safe.
    ///
    /// # Errors
    /// If the previous transaction cannot be ended. The error's [`Recovery`] is never `Abort`.
    pub async fn begin(&mut self) -> Result<Transaction<'_>, TransactionError> {
        let mut state = Arc::clone(&self.state).lock_owned().await;
        match state.resolve().await {
            Ok(()) | Err(TransactionError::Aborted(_)) => {}
            Err(error) => return Err(error),
        }
        Ok(Transaction { open: Some(Open::new(state)), _producer: PhantomData })
    }

    /// Retries a commit or an abort that failed with [`Recovery::Retry`]. Returns what that call
    /// would have returned.
    ///
    /// This method is cancel safe.
    ///
    /// # Errors
    /// As for [`Transaction::commit`].
    pub async fn resolve(&mut self) -> Result<(), TransactionError> {
        self.state.lock().await.resolve().await
    }

    /// Returns the producer's health, lag, counters and events.
    #[must_use]
    pub fn monitor(&self) -> Monitor {
        self.monitor.clone()
    }

    /// Returns the transactional id.
    #[must_use]
    pub fn transactional_id(&self) -> &str {
        self.id.as_str()
    }
}

/// An open transaction. Dropping it aborts it in the background.
#[derive(derive_more::Debug)]
#[must_use = "a transaction is aborted unless it is committed"]
#[debug("Transaction {{ .. }}")]
pub struct Transaction<'a> {
    /// `None` once the transaction is being ended.
    open: Option<Open>,
    _producer: PhantomData<&'a mut TransactionalProducer>,
}

impl Transaction<'_> {
    /// Adds `record` to the transaction, like [`Producer::enqueue`](super::Producer::enqueue). You
    /// can drop the [`Delivery`]: [`Transaction::commit`] checks every record.
    ///
    /// This method is cancel safe: if the future is dropped, the record is not added.
    ///
    /// # Errors
    /// [`TransactionError::Aborted`] if the record cannot be enqueued. The transaction can then no
    /// longer commit.
    pub async fn send(&mut self, record: Record) -> Result<Delivery, TransactionError> {
        self.open().send(record).await.map_err(TransactionError::Aborted)
    }

    /// Marks a record that `consumer` has delivered as processed by this transaction. Use it instead
    /// of [`Consumer::mark`], and mark each partition's records without leaving any out.
    ///
    /// If the transaction commits, so do the offsets. If it aborts, the consumer goes back to the
    /// first unprocessed record of each of these partitions. A rebalance waits for the transaction.
    pub fn mark(&mut self, consumer: &Consumer, record: &ConsumerRecord) {
        self.mark_for(&consumer.handle(), record);
    }

    /// Like [`Transaction::mark`], for a task that has only the consumer's handle.
    pub fn mark_for(&mut self, consumer: &ConsumerHandle, record: &ConsumerRecord) {
        self.open().inputs.add(consumer, record);
    }

    /// Waits for all records to be acknowledged, and commits. If a record has failed, or a consumer
    /// has lost a partition, aborts instead.
    ///
    /// Dropping the future does not stop the commit.
    ///
    /// # Errors
    /// See [`TransactionError::recovery`] for how to react.
    pub async fn commit(mut self) -> Result<(), TransactionError> {
        let open = self.open.take().expect("a transaction is ended once");
        join(tokio::spawn(open.commit())).await
    }

    /// Aborts the transaction, and waits until the coordinator has recorded that.
    ///
    /// Dropping the future does not stop the abort.
    ///
    /// # Errors
    /// If the coordinator is unavailable, or the producer is fenced. The transaction never commits.
    pub async fn abort(mut self) -> Result<(), TransactionError> {
        let open = self.open.take().expect("a transaction is ended once");
        join(tokio::spawn(open.abort())).await
    }

    fn open(&mut self) -> &mut Open {
        self.open.as_mut().expect("ending a transaction consumes it")
    }
}

impl Drop for Transaction<'_> {
    fn drop(&mut self) {
        if let Some(open) = self.open.take() {
            let abort = open.abort();
            // Without a runtime, the next `begin` or the transaction's timeout completes the abort.
            drop(Handle::try_current().map(|runtime| runtime.spawn(abort)));
        }
    }
}

async fn join<T>(task: tokio::task::JoinHandle<T>) -> T {
    match task.await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(result) => result,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down, and is about to drop this future too.
        Err(Err(_)) => std::future::pending().await,
    }
}
