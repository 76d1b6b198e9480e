//! Transactional batches and markers in a partition.

use tidelog_state::partition::FirstSequence;
use tidelog_state::partition::{
    Command, Decision, Event, Machine, OPEN_TRANSACTIONS_MAX, Sequencer, Settlement,
};
use tidelog_types::batch::{BatchKind, Codec, Info};
use tidelog_types::transaction::TransactionResult::{Abort, Commit};
use tidelog_types::transaction::{Marker, ProducerIdentity, TransactionNumber};
use tidelog_types::{ErrorCode, Offset, Term, Timestamp};

use super::{identity, marker, next_position, pin};

const NOW: Timestamp = Timestamp(1_000);

/// The header of a batch with one record.
fn batch(producer: ProducerIdentity, base_sequence: i32) -> Info {
    Info {
        base_offset: Offset::ZERO,
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        base_sequence,
        count: 1,
        last_offset_delta: 0,
        base_timestamp: NOW,
        max_timestamp: NOW,
        crc: 0,
        bytes: 70,
        codec: Codec::None,
    }
}

/// A partition's leader. Accepted batches stay in flight until [`Leader::commit`].
struct Leader {
    machine: Machine,
    sequencer: Sequencer,
    accepted: Vec<(Info, BatchKind)>,
}

impl Leader {
    fn new() -> Self {
        let mut machine = Machine::new();
        machine.apply(next_position(None), Event::Blank);
        Self::of(machine)
    }

    fn of(machine: Machine) -> Self {
        Self {
            sequencer: Sequencer::start(&machine, Term(1)).unwrap(),
            machine,
            accepted: Vec::new(),
        }
    }

    /// Offers a batch, for which the coordinator has returned the transaction `number`.
    fn write(
        &mut self,
        producer: ProducerIdentity,
        sequence: i32,
        number: Option<u32>,
    ) -> Result<(), Decision> {
        let (batch, number) = (batch(producer, sequence), number.map(TransactionNumber::new));
        let decision = self.sequencer.offer_transactional(&batch, number, FirstSequence::Zero, NOW);
        self.accept(decision, batch, BatchKind::Transactional)
    }

    fn mark(&mut self, marker: Marker) -> Result<(), Decision> {
        let decision = self.sequencer.offer_marker(&marker);
        let kind = BatchKind::Marker { result: marker.result, number: marker.number };
        self.accept(decision, batch(marker.producer, -1), kind)
    }

    fn accept(&mut self, decision: Decision, batch: Info, kind: BatchKind) -> Result<(), Decision> {
        let Decision::Append { .. } = decision else { return Err(decision) };
        self.accepted.push((batch, kind));
        Ok(())
    }

    /// Commits the accepted batches, and returns the last stable offset.
    fn commit(&mut self) -> u64 {
        let sealed = self.sequencer.seal(NOW).unwrap();
        let (batches, kinds): (Vec<_>, Vec<_>) = self.accepted.drain(..).unzip();
        let event = Event::Records {
            ordinal: sealed.ordinal,
            base_offset: self.machine.high_watermark(),
            void: false,
            append_time: sealed.append_time,
            batches: &batches,
        };
        let position = next_position(self.machine.applied());
        let outcome = self.machine.apply_with_kinds(position, event, &kinds);
        self.sequencer.settled(sealed.ordinal, Settlement::Applied(outcome));
        self.machine.transactions().decided_end(self.machine.high_watermark()).0
    }

    /// The first offset and the marker offset of each aborted transaction.
    fn aborted(&self) -> Vec<(u64, u64)> {
        let all = self.machine.transactions().aborted().overlapping(Offset::ZERO, Offset(u64::MAX));
        all.map(|aborted| (aborted.first.0, aborted.marker.0)).collect()
    }
}

#[test]
fn the_oldest_open_transaction_holds_back_the_last_stable_offset() {
    let (mut leader, first, second) = (Leader::new(), identity(1, 0), identity(2, 0));
    leader.write(first, 0, Some(1)).unwrap();
    leader.write(second, 0, Some(1)).unwrap();
    assert_eq!(leader.commit(), 0);
    leader.mark(marker(first, 1, Commit)).unwrap();
    assert_eq!(leader.commit(), 1);
    leader.mark(marker(second, 1, Abort)).unwrap();
    assert_eq!(leader.commit(), 4);
    assert_eq!(leader.aborted(), [(1, 3)]);
    assert_eq!(leader.machine.transactions().records_end(Offset(4)), Offset(1));
}

#[test]
fn only_the_first_batch_of_a_transaction_needs_the_coordinator() {
    let (mut leader, producer) = (Leader::new(), identity(1, 0));
    assert_eq!(leader.write(producer, 0, None), Err(Decision::Hold));
    leader.write(producer, 0, Some(1)).unwrap();
    leader.write(producer, 1, None).unwrap();
    let plain = leader.sequencer.offer(&batch(producer, 2), FirstSequence::Zero, NOW);
    assert_eq!(plain, Decision::Reject(ErrorCode::InvalidTxnState));
}

#[test]
fn a_batch_that_its_marker_overtook_opens_no_transaction() {
    let (mut leader, producer) = (Leader::new(), identity(1, 0));
    leader.mark(marker(producer, 1, Abort)).unwrap();
    assert_eq!(leader.write(producer, 0, Some(1)), Err(Decision::Hold), "the marker is in flight");
    leader.commit();
    let mut successor = Leader::of(Machine::decode(&leader.machine.encode()).unwrap());
    assert_eq!(successor.write(producer, 0, Some(1)), Err(Decision::Hold));
    successor.write(producer, 0, Some(2)).unwrap();
}

#[test]
fn a_repeated_marker_does_not_end_the_next_transaction() {
    let (mut leader, producer) = (Leader::new(), identity(1, 0));
    leader.write(producer, 0, Some(1)).unwrap();
    leader.mark(marker(producer, 1, Commit)).unwrap();
    assert!(matches!(leader.mark(marker(producer, 1, Commit)), Err(Decision::InFlight { .. })));
    leader.write(producer, 1, Some(2)).unwrap();
    assert_eq!(leader.commit(), 2);
    assert!(matches!(leader.mark(marker(producer, 1, Commit)), Err(Decision::Duplicate { .. })));
}

#[test]
fn a_retried_batch_is_a_duplicate_even_after_its_transaction() {
    let (mut leader, producer) = (Leader::new(), identity(1, 0));
    leader.write(producer, 0, Some(1)).unwrap();
    leader.mark(marker(producer, 1, Commit)).unwrap();
    leader.commit();
    let retried = leader.write(producer, 0, Some(2));
    assert!(matches!(retried, Err(Decision::Duplicate { base_offset: Offset::ZERO, .. })));
}

#[test]
fn a_marker_with_a_raised_epoch_fences_the_old_one() {
    let (mut leader, old, new) = (Leader::new(), identity(1, 0), identity(1, 1));
    leader.write(old, 0, Some(1)).unwrap();
    leader.mark(marker(new, 1, Abort)).unwrap();
    let fenced = Decision::Reject(ErrorCode::InvalidProducerEpoch);
    assert_eq!(leader.write(old, 1, Some(2)), Err(fenced));
    leader.write(new, 0, Some(2)).unwrap();
}

#[test]
fn an_operator_aborts_an_orphaned_transaction_once() {
    let (mut leader, producer) = (Leader::new(), identity(1, 0));
    leader.write(producer, 0, Some(1)).unwrap();
    leader.mark(Marker::new(producer, None, Abort)).unwrap();
    assert_eq!((leader.commit(), leader.aborted()), (2, vec![(0, 1)]));
    assert!(leader.mark(Marker::new(producer, None, Abort)).is_err());
}

#[test]
fn a_partition_limits_its_open_transactions() {
    let mut leader = Leader::new();
    for id in 0..OPEN_TRANSACTIONS_MAX as i64 {
        leader.write(identity(id + 1, 0), 0, Some(1)).unwrap();
    }
    let refused = leader.write(identity(i64::MAX, 0), 0, Some(1));
    assert_eq!(refused, Err(Decision::Reject(ErrorCode::ResourceExhausted)));
}

#[test]
fn a_trim_drops_the_aborted_transactions_whose_markers_it_deletes() {
    let (mut leader, producer) = (Leader::new(), identity(1, 0));
    for number in 1..=2 {
        leader.write(producer, number - 1, Some(number as u32)).unwrap();
        leader.mark(marker(producer, number as u32, Abort)).unwrap();
    }
    leader.commit();
    let trim = Event::Command { append_time: NOW, command: Command::Trim { to: Offset(3) } };
    leader.machine.apply(next_position(leader.machine.applied()), trim);
    assert_eq!(leader.aborted(), [(2, 3)]);
}

#[test]
fn snapshots_keep_their_encoding() {
    let mut leader = Leader::new();
    leader.write(identity(1, 0), 0, Some(1)).unwrap();
    leader.mark(marker(identity(1, 1), 1, Abort)).unwrap();
    leader.write(identity(2, 0), 0, Some(7)).unwrap();
    leader.commit();
    pin("partition_snapshot_v3.hex", &[leader.machine], Machine::encode, Machine::decode);
}
