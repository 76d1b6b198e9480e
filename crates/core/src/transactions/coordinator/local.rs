//! The requests for a transactional id whose coordinator this broker leads.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use tidelog_raft::CommandError;
use tidelog_state::transaction::{
    Command, Outcome, Participant, Phase, Protocol, Table, Transaction,
};
use tidelog_types::transaction::{ProducerIdentity, TransactionNumber, TransactionResult};
use tidelog_types::{ErrorCode, ProducerId, TransactionalId};
use tokio::time::timeout;

use crate::cluster::{Cluster, rejected};
use crate::coordinator::LocalCoordinator;
use crate::{Core, Error, Limit, limits};

/// How long a request waits for the coordinator's quorum.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(5);

/// A transactional id on its coordinator's leader. The id does not have to exist.
#[derive(Clone, Debug)]
pub(crate) struct LocalTransaction {
    pub(crate) core: Arc<Core>,
    pub(crate) led: LocalCoordinator,
    pub(crate) id: TransactionalId,
}

impl LocalTransaction {
    /// Fails with `NOT_COORDINATOR` unless this broker leads the id's coordinator.
    pub(crate) fn open(core: &Arc<Core>, id: &TransactionalId) -> Result<Self, Error> {
        let cluster = core.cluster()?;
        let serves = !core.is_stopping();
        let led = cluster.coordinator_for(id.as_str()).and_then(|it| cluster.led_coordinator(it));
        let led = led.filter(|_| serves).ok_or_else(|| not_coordinator(&cluster, id))?;
        Ok(Self { core: Arc::clone(core), led, id: id.clone() })
    }

    /// Calls `read` with the locally applied state, which may be stale.
    pub(crate) fn read<T>(&self, read: impl FnOnce(Option<&Transaction>) -> T) -> T {
        self.led.coordinator.transactions(|table| read(table.get(self.id.as_str())))
    }

    /// Waits until everything that was committed before the call is visible.
    pub(crate) async fn linearize(&self) -> Result<(), Error> {
        self.with_quorum(self.led.coordinator.linearize()).await
    }

    /// Gives the id to a producer. Returns once the id's last transaction has ended everywhere, so
    /// that the producer reads that transaction's offsets and records.
    pub(crate) async fn init(
        &self,
        held: Option<ProducerIdentity>,
        token: u64,
        timeout: Duration,
    ) -> Result<ProducerIdentity, Error> {
        let max = self.core.config.transactions.timeout_max.0;
        if timeout.is_zero() || timeout > max {
            let message = format!(
                "the transaction timeout is {} ms, but must be from 1 to {} ms (transactions.timeout_max)",
                timeout.as_millis(),
                max.as_millis()
            );
            return Err(Error::new(ErrorCode::InvalidTransactionTimeout, message));
        }
        self.await_markers().await?;
        let spare = self.spare(self.read(|it| it.is_none_or(Transaction::needs_spare))).await?;
        let command = Command::Init { id: self.id.clone(), held, token, timeout, spare };
        let producer = self.propose(&command).await?.producer;
        self.await_markers().await.map(|()| producer)
    }

    /// Adds participants to the producer's transaction, and begins one if none is open.
    pub(crate) async fn add(
        &self,
        producer: ProducerIdentity,
        participants: BTreeSet<Participant>,
    ) -> Result<TransactionNumber, Error> {
        let has_all = |it: &&Transaction| {
            it.producer() == producer
                && it.phase() == Phase::Ongoing
                && it.participants().is_superset(&participants)
        };
        if let Some(number) = self.read(|it| it.filter(has_all).map(Transaction::number)) {
            return Ok(number);
        }
        self.await_markers().await?;
        let command = Command::Add { id: self.id.clone(), producer, participants };
        Ok(self.propose(&command).await?.number)
    }

    /// Checks that the producer has added `participant` to its open transaction.
    pub(crate) async fn verify(
        &self,
        producer: ProducerIdentity,
        participant: &Participant,
    ) -> Result<TransactionNumber, Error> {
        let verify = |it: Option<&Transaction>| {
            it.ok_or_else(|| Table::unknown_id(&self.id))?.verify(producer, participant)
        };
        if let Ok(number) = self.read(verify) {
            return Ok(number);
        }
        self.linearize().await?;
        self.read(verify).map_err(rejected)
    }

    /// The protocol for [`LocalTransaction::end`] of a V1 request that has just arrived.
    pub(crate) fn protocol_v1(&self) -> Protocol {
        Protocol::V1 { number: self.read(|it| it.map(Transaction::number)).unwrap_or_default() }
    }

    /// Commits or aborts, and returns the identity for the next transaction.
    pub(crate) async fn end(
        &self,
        producer: ProducerIdentity,
        result: TransactionResult,
        protocol: Protocol,
    ) -> Result<ProducerIdentity, Error> {
        let spare = self.spare(self.read(|it| it.is_some_and(Transaction::needs_spare))).await?;
        let command = Command::End { id: self.id.clone(), producer, result, protocol, spare };
        let next = self.propose(&command).await?.producer;
        // The decision is durable, so the request succeeds even if a participant is unavailable.
        let _ = self.await_markers().await;
        Ok(next)
    }

    /// Aborts the transaction `number` without its producer, unless it is already decided.
    pub(crate) async fn abort(&self, number: TransactionNumber) -> Result<(), Error> {
        let spare = self.spare(self.read(|it| it.is_some_and(Transaction::needs_spare))).await?;
        self.propose(&Command::Abort { id: self.id.clone(), number, spare }).await.map(drop)
    }

    /// Waits a short while until the id's decided transaction, if any, has all its markers.
    pub(crate) async fn await_markers(&self) -> Result<(), Error> {
        let Some(number) = self.decided() else { return Ok(()) };
        let marked = async {
            while self.decided() == Some(number) {
                if !self.is_leader() {
                    return Err(not_coordinator(&self.led.cluster, &self.id));
                }
                if self.core.completions.start(self, number).marked().await {
                    break;
                }
            }
            Ok(())
        };
        timeout(limits::MARKERS_WAIT_MAX, marked).await.unwrap_or_else(|_| {
            let message =
                "the previous transaction is still waiting for a partition or group: retry";
            Err(Error::new(ErrorCode::ConcurrentTransactions, message))
        })
    }

    /// Whether this broker still leads the coordinator in the same term.
    pub(super) fn is_leader(&self) -> bool {
        let now = self.led.cluster.led_coordinator(self.led.coordinator.id());
        now.is_some_and(|now| now.leadership.term == self.led.leadership.term)
            && !self.core.is_stopping()
    }

    /// Commits a command of a producer or an operator.
    ///
    /// If the previous transaction has all its markers but is not recorded as complete, this proposes
    /// `Complete` just before the command, so that both can share a quorum write. Concurrent commands
    /// each do so, because each must follow a `Complete` in the log. A duplicate has no effect.
    async fn propose(&self, command: &Command) -> Result<Outcome, Error> {
        let unrecorded = self.read(|latest| {
            self.core.completions.unrecorded(&self.id, latest?).and(latest.map(Transaction::number))
        });
        let Some(number) = unrecorded else { return self.commit(command).await };
        // If the completion fails, so does any command that depends on it.
        let completion = Command::Complete { id: self.id.clone(), number };
        join(self.commit(&completion), self.commit(command)).await.1
    }

    pub(super) async fn commit(&self, command: &Command) -> Result<Outcome, Error> {
        self.with_quorum(self.led.coordinator.propose_transaction(command)).await.inspect_err(
            |error| {
                if error.error_code() == Ok(ErrorCode::ResourceExhausted) {
                    self.core.limits().report(Limit::Transactions, Some(&error.message));
                }
            },
        )
    }

    /// The number of the id's transaction, if it is decided but not recorded as complete.
    pub(super) fn decided(&self) -> Option<TransactionNumber> {
        self.read(|it| {
            it.filter(|it| matches!(it.phase(), Phase::Prepare(_))).map(Transaction::number)
        })
    }

    async fn spare(&self, is_needed: bool) -> Result<Option<ProducerId>, Error> {
        if !is_needed {
            return Ok(None);
        }
        let cluster = &self.led.cluster;
        cluster.producer_ids.take(cluster, &*self.core.env.node.entropy).await.map(Some)
    }

    async fn with_quorum<T>(
        &self,
        step: impl Future<Output = Result<T, CommandError>>,
    ) -> Result<T, Error> {
        let result = timeout(QUORUM_TIMEOUT, step).await.unwrap_or(Err(CommandError::Unknown));
        result.map_err(|err| match err {
            CommandError::Refused(rejection) => rejected(rejection),
            CommandError::NotLeader { .. } => not_coordinator(&self.led.cluster, &self.id),
            _ => not_coordinator(&self.led.cluster, &self.id).with_maybe_written(true),
        })
    }
}

fn not_coordinator(cluster: &Cluster, id: &TransactionalId) -> Error {
    let me = cluster.me.broker;
    let message = format!("broker {me} does not lead the coordinator of transactional id {id}");
    Error::new(ErrorCode::NotCoordinator, message)
}
