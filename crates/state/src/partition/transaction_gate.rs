//! The leader's checks of transactional batches and markers.

use std::collections::BTreeMap;

use tidelog_types::transaction::{Marker, ProducerIdentity, TransactionNumber};
use tidelog_types::{CollectTree, ErrorCode, Offset, ProducerEpoch, ProducerId, Timestamp, canary};

use super::{Decision, Machine, Ticket};
use crate::transaction::Ended;

/// The maximum number of open transactions per partition.
pub const OPEN_TRANSACTIONS_MAX: usize = 10_000;

/// The state that the partition's transactions will have once all accepted batches are applied. If
/// a batch is not applied, the sequencer builds a new gate from the state machine.
#[derive(Debug)]
pub(super) struct TransactionGate {
    open: BTreeMap<ProducerId, ProducerEpoch>,
    ended: Ended,
    /// Each producer's latest marker, while it is in flight.
    markers: BTreeMap<ProducerId, Ticket>,
}

impl TransactionGate {
    pub(super) fn of(machine: &Machine) -> Self {
        let open =
            machine.transactions.open().iter().map(|(id, open)| (*id, open.epoch)).collect_tree();
        Self { open, ended: machine.ended.clone(), markers: BTreeMap::new() }
    }

    pub(super) fn is_open(&self, producer: ProducerId) -> bool {
        self.open.contains_key(&producer)
    }

    /// Checks a transactional batch. `number` is the transaction for which the coordinator has
    /// admitted this partition, if the leader has asked it.
    pub(super) fn check_batch(
        &self,
        producer: ProducerIdentity,
        number: Option<TransactionNumber>,
    ) -> Result<(), Decision> {
        let open = self.open.get(&producer.id).copied();
        if self.ended.is_fenced(producer) || open > Some(producer.epoch) {
            return Err(Decision::Reject(ErrorCode::InvalidProducerEpoch));
        }
        match (open, number) {
            // A marker has overtaken the batch. A retry asks the coordinator again.
            (_, Some(number))
                if self.ended.contains(producer.id, number) && !canary!(LateWriteAccepted) =>
            {
                Err(Decision::Hold)
            }
            (None, None) => Err(Decision::Hold),
            (Some(epoch), _) if epoch == producer.epoch => Ok(()),
            // The coordinator has lost the transaction that is open here.
            (Some(_), _) => Err(Decision::Reject(ErrorCode::InvalidTxnState)),
            (None, Some(_)) if self.open.len() >= OPEN_TRANSACTIONS_MAX => {
                Err(Decision::Reject(ErrorCode::ResourceExhausted))
            }
            (None, Some(_)) => Ok(()),
        }
    }

    pub(super) fn accept_batch(&mut self, producer: ProducerIdentity) {
        self.open.insert(producer.id, producer.epoch);
    }

    /// Checks whether a marker must be written. A repeat could end the producer's next transaction.
    pub(super) fn check_marker(&self, marker: &Marker) -> Result<(), Decision> {
        let ProducerIdentity { id, epoch, .. } = marker.producer;
        let is_new = match marker.number {
            Some(number) => !self.ended.contains(id, number),
            None => self.open.get(&id) == Some(&epoch),
        };
        match self.markers.get(&id) {
            _ if is_new || canary!(MarkerRepeated) => Ok(()),
            Some(&ticket) => Err(Decision::InFlight { ticket }),
            None => {
                Err(Decision::Duplicate { base_offset: Offset::ZERO, append_time: Timestamp(0) })
            }
        }
    }

    pub(super) fn accept_marker(&mut self, marker: &Marker, ticket: Ticket) {
        self.open.remove(&marker.producer.id);
        self.ended.record(marker);
        self.markers.insert(marker.producer.id, ticket);
    }

    pub(super) fn settle_marker(&mut self, producer: ProducerId, ticket: Ticket) {
        if self.markers.get(&producer) == Some(&ticket) {
            self.markers.remove(&producer);
        }
    }
}
