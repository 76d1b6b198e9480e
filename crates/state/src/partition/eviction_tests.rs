//! Tests that evictions from a full producer table never cause duplicate records.

use tidelog_types::{
    ErrorCode, LogIndex, LogPosition, Offset, ProducerEpoch, ProducerId, Term, Timestamp,
};

use super::producers::{Limits, PRODUCER_KEPT_MS_MIN};
use super::test_batch::batch;
use super::{Decision, Event, FirstSequence, Machine, Sequencer, Settlement};

struct Leader {
    machine: Machine,
    sequencer: Sequencer,
}

impl Leader {
    fn with_capacity(producers_max: u32) -> Self {
        Self::with_limits(Limits { producers_max, expiry_ms: i64::MAX })
    }

    fn with_limits(limits: Limits) -> Self {
        let mut machine = Machine::with_limits(limits);
        let position = LogPosition { term: Term(1), index: LogIndex(0) };
        machine.apply(position, Event::Blank);
        let sequencer = Sequencer::start(&machine, Term(1)).unwrap();
        Self { machine, sequencer }
    }

    fn offer(&mut self, producer: i64, now: i64) -> Decision {
        let batch = batch(ProducerId(producer), ProducerEpoch(0), 0, 1);
        self.sequencer.offer(&batch, FirstSequence::Zero, Timestamp(now))
    }

    fn append(&mut self, producer: i64, now: i64) {
        assert!(matches!(self.offer(producer, now), Decision::Append { .. }));
        let sealed = self.sequencer.seal(Timestamp(now)).unwrap();
        let applied = self.machine.applied().unwrap();
        let position = LogPosition { index: applied.index.next(), ..applied };
        let outcome = self.machine.apply(
            position,
            Event::Records {
                ordinal: sealed.ordinal,
                base_offset: self.machine.high_watermark(),
                void: false,
                append_time: sealed.append_time,
                batches: &[batch(ProducerId(producer), ProducerEpoch(0), 0, 1)],
            },
        );
        self.sequencer.settled(sealed.ordinal, Settlement::Applied(outcome));
    }
}

const FULL: Decision = Decision::Reject(ErrorCode::ResourceExhausted);

#[test]
fn a_new_producer_waits_until_the_oldest_can_no_longer_retry() {
    let mut leader = Leader::with_capacity(2);
    leader.append(1, 0);
    leader.append(2, 5);
    assert_eq!(leader.offer(3, PRODUCER_KEPT_MS_MIN - 1), FULL);
    let first = Decision::Duplicate { base_offset: Offset(0), append_time: Timestamp(0) };
    assert_eq!(leader.offer(1, PRODUCER_KEPT_MS_MIN - 1), first);
    leader.append(3, PRODUCER_KEPT_MS_MIN);
    assert_eq!(leader.machine.producers(), 2);
}

#[test]
fn producers_in_flight_count_towards_the_limit() {
    let mut leader = Leader::with_capacity(2);
    leader.append(1, 0);
    assert!(matches!(leader.offer(2, 0), Decision::Append { .. }));
    assert_eq!(leader.offer(3, 0), FULL);
    assert!(matches!(leader.offer(3, PRODUCER_KEPT_MS_MIN), Decision::Append { .. }));
    // Producers 2 and 3 now fill the table, and both are too recent to evict.
    assert_eq!(leader.offer(4, PRODUCER_KEPT_MS_MIN), FULL);
}

/// Otherwise the returning producer would stay in the table, and a recent one would be evicted
/// instead.
#[test]
fn a_producer_that_is_about_to_be_evicted_needs_a_free_slot() {
    let mut leader = Leader::with_capacity(2);
    leader.append(1, 0);
    leader.append(2, PRODUCER_KEPT_MS_MIN - 1);
    assert!(matches!(leader.offer(3, PRODUCER_KEPT_MS_MIN), Decision::Append { .. }));
    let next = batch(ProducerId(1), ProducerEpoch(0), 1, 1);
    assert_eq!(
        leader.sequencer.offer(&next, FirstSequence::Zero, Timestamp(PRODUCER_KEPT_MS_MIN)),
        FULL
    );
}

#[test]
fn the_sequencer_and_the_machine_have_the_same_producer_table() {
    let mut leader = Leader::with_capacity(3);
    (0..9).for_each(|n| leader.append(n, n * PRODUCER_KEPT_MS_MIN));
    let mut restarted = Sequencer::start(&leader.machine, Term(1)).unwrap();
    for producer in 0..9 {
        let now = Timestamp(9 * PRODUCER_KEPT_MS_MIN);
        let retry = batch(ProducerId(producer), ProducerEpoch(0), 0, 1);
        let next = batch(ProducerId(producer), ProducerEpoch(0), 1, 1);
        for batch in [retry, next] {
            let decisions = (
                leader.sequencer.offer(&batch, FirstSequence::Zero, now),
                restarted.offer(&batch, FirstSequence::Zero, now),
            );
            let admits = |d| matches!(d, Decision::Append { .. });
            assert_eq!(admits(decisions.0), admits(decisions.1), "producer {producer}");
        }
    }
}

#[test]
fn idle_producers_expire_only_beyond_a_tenth_of_the_table() {
    const LATER: i64 = 2 * super::PRODUCER_EXPIRY_MS;
    let mut leader = Leader::with_limits(Limits { producers_max: 20, ..Limits::default() });
    (1..=3).for_each(|producer| leader.append(producer, producer));
    leader.append(4, LATER);
    let expected = |producer| leader.sequencer.expected(ProducerId(producer));
    assert_eq!(
        [1, 2, 3].map(expected),
        [None, Some((ProducerEpoch(0), 1)), Some((ProducerEpoch(0), 1))]
    );
}

#[test]
fn a_higher_limit_keeps_every_recent_producer_through_a_snapshot_and_shrinks_later() {
    const MANY: u32 = 100_000;
    let mut leader = Leader::with_limits(Limits::default());
    leader.sequencer.set_producers_max(MANY);
    (0..MANY).for_each(|producer| leader.append(producer.into(), 0));
    assert_eq!(leader.offer(MANY.into(), 1), FULL);

    let restored = Machine::decode(&leader.machine.encode()).unwrap();
    assert!(restored == leader.machine);
    // The next leader has the lower limit.
    leader.sequencer.set_producers_max(0);
    assert!(
        (0..MANY)
            .all(|producer| matches!(leader.offer(producer.into(), 1), Decision::Duplicate { .. }))
    );
    leader.append(MANY.into(), PRODUCER_KEPT_MS_MIN);
    assert_eq!(leader.machine.producers(), super::PRODUCERS_MAX as usize);
}
