//! The state of a transactional producer, and the steps that end a transaction.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tidelog_proto::v1;
use tidelog_types::{ErrorCode, TransactionalId, with_sources};
use tokio::sync::OwnedMutexGuard;

use super::{AbortCause, Scope, TransactionClient, TransactionError};
use crate::Error;
use crate::cluster::Cluster;
use crate::consumer::Inputs;
use crate::monitor::{EventKind, Reporter};
use crate::producer::completion::Completion;
use crate::producer::config::Config;
use crate::producer::window::Identity;
use crate::producer::{Core, Delivery, Producer, Record};

/// What a transactional producer keeps from one transaction to the next.
pub(super) struct State {
    cluster: Arc<Cluster>,
    pub(super) reporter: Arc<Reporter>,
    config: Config,
    calls: TransactionClient,
    id: TransactionalId,
    /// The identity of the current or unresolved transaction.
    identity: Identity,
    /// Sends the records. It is replaced after a transaction that left batches unfinished or failed.
    producer: Option<Producer>,
    /// The decision that the coordinator has yet to confirm.
    unresolved: Option<Unresolved>,
}

enum Unresolved {
    Commit {
        inputs: Inputs,
        attempts: AtomicUsize,
    },
    /// With the reason, if the coordinator has refused to commit.
    Abort(Option<Error>),
}

/// A transaction that has not been decided yet.
pub(super) struct Open {
    state: OwnedMutexGuard<State>,
    producer: Producer,
    /// The batches that may not have been acknowledged yet, roughly oldest first.
    batches: VecDeque<Arc<Completion>>,
    /// Whether any record was enqueued.
    has_records: bool,
    failure: Option<AbortCause>,
    pub(super) inputs: Inputs,
}

impl State {
    pub(super) async fn init(
        cluster: Arc<Cluster>,
        config: Config,
        id: TransactionalId,
    ) -> Result<Self, Error> {
        let calls = TransactionClient::new(Arc::clone(&cluster));
        let identity = calls.init(&id, config.transaction_timeout, None).await?;
        let reporter = cluster.reporter().component(format!("transactional producer {id}"));
        Ok(Self {
            cluster,
            reporter,
            config,
            calls,
            id,
            identity,
            producer: None,
            unresolved: None,
        })
    }

    /// Has the coordinator confirm the last decision, if it has not yet. Cancel safe.
    pub(super) async fn resolve(&mut self) -> Result<(), TransactionError> {
        // Nothing may be waiting for the result, if the transaction or its commit was dropped.
        self.try_resolve().await.inspect_err(|error| self.report(error))
    }

    fn report(&self, error: &TransactionError) {
        match error {
            TransactionError::Stopped { .. } => self.reporter.fail(with_sources(error)),
            _ => self.reporter.report(EventKind::TransactionFailed, with_sources(error)),
        }
    }

    async fn try_resolve(&mut self) -> Result<(), TransactionError> {
        self.resolve_commit().await?;
        let Some(Unresolved::Abort(refusal)) = &self.unresolved else { return Ok(()) };
        let refusal = refusal.clone();
        let next = match self.calls.end(&self.id, self.identity, false, &AtomicUsize::new(0)).await
        {
            Err(error) if error.code() == Some(ErrorCode::InvalidProducerIdMapping) => {
                self.calls
                    .init(&self.id, self.config.transaction_timeout, Some(self.identity))
                    .await
            }
            ended => ended,
        };
        self.advance(next.map_err(|source| match source.is_retriable() {
            true => TransactionError::Unavailable(source),
            false => TransactionError::Stopped { maybe_committed: false, source },
        })?);
        refusal
            .map_or(Ok(()), |error| Err(TransactionError::Aborted(AbortCause::Coordinator(error))))
    }

    /// Sends an unresolved commit. If the coordinator has aborted the transaction, it becomes an
    /// unresolved abort, which gets the producer its next epoch.
    async fn resolve_commit(&mut self) -> Result<(), TransactionError> {
        let Some(Unresolved::Commit { inputs, attempts }) = &self.unresolved else { return Ok(()) };
        let source = match self.calls.end(&self.id, self.identity, true, attempts).await {
            Ok(next) => {
                inputs.commit();
                self.advance(next);
                return Ok(());
            }
            Err(source) if source.is_retriable() => return Err(TransactionError::InDoubt(source)),
            Err(source) => source,
        };
        let maybe_committed = attempts.load(Ordering::Relaxed) > 1 || source.maybe_written();
        match source.code() {
            Some(ErrorCode::TransactionAbortable) => {}
            Some(ErrorCode::InvalidProducerIdMapping) if !maybe_committed => {}
            _ => return Err(TransactionError::Stopped { maybe_committed, source }),
        }
        inputs.rewind();
        self.unresolved = Some(Unresolved::Abort(Some(source)));
        Ok(())
    }

    fn advance(&mut self, next: Identity) {
        (self.identity, self.unresolved) = (next, None);
        if let Some(scope) = self.producer.as_ref().and_then(|it| it.core().scope.as_ref()) {
            scope.advance(next);
        }
    }

    fn producer(&mut self) -> Producer {
        let start = || {
            let scope = Some(Scope::new(self.id.clone(), self.identity));
            Producer::new(Core::start(
                Arc::clone(&self.cluster),
                self.config.clone(),
                self.identity,
                scope,
                Arc::clone(&self.reporter),
            ))
        };
        let producer = self.producer.clone().unwrap_or_else(start);
        self.producer.insert(producer).clone()
    }
}

impl Drop for State {
    fn drop(&mut self) {
        self.reporter.stop();
    }
}

impl Open {
    pub(super) fn new(mut state: OwnedMutexGuard<State>) -> Self {
        let (producer, batches, inputs) = (state.producer(), VecDeque::new(), Inputs::default());
        Self { state, producer, batches, has_records: false, failure: None, inputs }
    }

    pub(super) async fn send(&mut self, record: Record) -> Result<Delivery, AbortCause> {
        self.check()?;
        let enqueued = self.producer.enqueue(record).await;
        let delivery = enqueued.map_err(|error| self.failure.insert(error.into()).clone())?;
        self.has_records = true;
        self.batches.extend(delivery.new_batch());
        Ok(delivery)
    }

    pub(super) async fn commit(mut self) -> Result<(), TransactionError> {
        if let Err(cause) = self.prepare().await {
            self.state.report(&TransactionError::Aborted(cause.clone()));
            return match self.abort().await {
                Err(stopped @ TransactionError::Stopped { .. }) => Err(stopped),
                _ => Err(TransactionError::Aborted(cause)),
            };
        }
        if self.is_empty() {
            return Ok(());
        }
        let Self { mut state, inputs, .. } = self;
        state.unresolved = Some(Unresolved::Commit { inputs, attempts: AtomicUsize::new(0) });
        state.resolve().await
    }

    /// Discards the unsent records and rewinds the consumers at once. The future tells the
    /// coordinator.
    pub(super) fn abort(mut self) -> impl Future<Output = Result<(), TransactionError>> + Send {
        if self.check().is_err() || !self.batches.is_empty() {
            self.producer.core().stop();
            self.state.producer = None;
        }
        if !self.is_empty() {
            self.state.unresolved = Some(Unresolved::Abort(None));
        }
        self.inputs.rewind();
        let mut state = self.state;
        async move { state.resolve().await }
    }

    /// Gets every record and offset to its partition or group.
    async fn prepare(&mut self) -> Result<(), AbortCause> {
        self.check()?;
        let transaction = v1::CommitTransactionOffsetsRequest {
            transactional_id: self.state.id.to_string(),
            producer: Some((self.state.identity.id, self.state.identity.epoch).into()),
            commit: None,
        };
        let (flushed, staged) =
            tokio::join!(self.producer.flush(), self.inputs.stage(&transaction));
        flushed?;
        self.check()?;
        assert!(self.batches.is_empty(), "a flush finishes every batch");
        staged
    }

    /// Forgets the oldest batches that are finished, and fails if any record has failed.
    fn check(&mut self) -> Result<(), AbortCause> {
        while let Some(batch) = self.batches.front().filter(|batch| batch.is_done()) {
            self.failure = self.failure.take().or(batch.error().map(AbortCause::from));
            self.batches.pop_front();
        }
        self.failure.clone().map_or(Ok(()), Err)
    }

    fn is_empty(&self) -> bool {
        !self.has_records && self.inputs.is_empty()
    }
}
