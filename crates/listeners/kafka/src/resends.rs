//! Lets an idempotent producer continue in a partition that does not know it.
//!
//! That happens when the partition has evicted the producer, or when its topic was created again.
//! Kafka then accepts any sequence. But the batch may have overtaken an earlier one that failed, and
//! that one would be lost or reordered (KAFKA-15591).
//!
//! A batch has overtaken nothing if its connection has seen the previous one written. The broker
//! refuses any other batch once, with an error that every client retries. A client
//! always resends from its oldest batch without an ack. So a batch whose sequence is not above the
//! previous one of its connection has overtaken nothing, and the partition may start from it.
//!
//! ```text
//! sequence   5          6         7         5         6         7
//! response   NOT_LEADER refused   refused   written   written   written
//!                                           └ not above 7
//! ```
//!
//! After any error, KafkaJS reuses the sequences of the whole request for other records, which the
//! partitions that wrote them take for duplicates. So the broker refuses a request as a whole, unless
//! the client pipelines its requests, which KafkaJS never does.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use tidelog_kafka_wire::Uuid;
use tidelog_listener::FirstSequence;
use tidelog_types::batch::Info;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// The most refused streams that a connection remembers. It refuses further ones again.
const STREAMS_MAX: usize = 1024;

/// The most written streams that a connection remembers. It then starts again.
const WRITTEN_MAX: usize = 4 * STREAMS_MAX;

/// How many batches a full connection refuses before it forgets its streams. Their partitions may
/// have moved to another broker, so that their producers never resend here.
const OVERFLOWS_MAX: usize = 64 * STREAMS_MAX;

/// An idempotent batch of a request. A request sets either the topic's name or its id.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sequenced<'a> {
    pub(crate) topic: (&'a str, Uuid),
    pub(crate) partition: i32,
    pub(crate) info: &'a Info,
}

/// The batches of one producer epoch to one partition.
type Stream = (String, Uuid, i32, i64, i16);

/// The refused batches of one connection.
#[derive(Debug, Default)]
pub(crate) struct Resends {
    state: watch::Sender<State>,
    /// The number of requests that were admitted.
    admitted: u64,
}

#[derive(Debug, Default)]
struct State {
    /// The sequence of the last answered batch of each stream whose partition does not know it.
    refused: BTreeMap<Stream, i32>,
    overflows: usize,
    /// The sequence after the last written batch, by the hash of its stream.
    written: BTreeMap<u64, i32>,
    /// The number of requests whose batches all have their results.
    answered: u64,
}

/// Records the results of one request's batches, in order. Drop it after the last one.
#[derive(Debug)]
pub(crate) struct Results(watch::Sender<State>);

/// What has become of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Written,
    UnknownProducer,
    Failed,
}

impl Resends {
    /// Decides where the partition may start if it does not know the producer of `batch`.
    pub(crate) async fn first_sequence(
        &self,
        batch: Sequenced<'_>,
        deadline: Instant,
    ) -> FirstSequence {
        if self.state.borrow().continues(batch) {
            return FirstSequence::Any;
        } else if self.state.borrow().refused.is_empty() {
            return FirstSequence::Zero;
        }
        let stream = batch.stream();
        if !self.state.borrow().refused.contains_key(&stream) {
            return FirstSequence::Zero;
        }
        // The previous batch of the stream is known only once the earlier requests have results.
        let mut changes = self.state.subscribe();
        let answered = changes.wait_for(|state| state.answered == self.admitted);
        if timeout_at(deadline, answered).await.is_err() {
            return FirstSequence::Zero;
        }
        let is_resent = self.state.send_if_modified(|state| {
            state.is_resent(batch) && state.refused.remove(&stream).is_some()
        });
        if is_resent { FirstSequence::Any } else { FirstSequence::Zero }
    }

    /// Whether the client waits for each response, as far as the connection can tell.
    pub(crate) fn is_idle(&self) -> bool {
        self.state.borrow().answered == self.admitted
    }

    /// Whether a partition that does not know the producer would refuse `batch`.
    pub(crate) fn is_at_risk(&self, batch: Sequenced<'_>) -> bool {
        let state = self.state.borrow();
        batch.info.base_sequence != 0 && !state.continues(batch) && !state.is_resent(batch)
    }

    /// Whether the connection can remember that many more refusals.
    pub(crate) fn has_room_for(&self, streams: usize) -> bool {
        self.state.borrow().refused.len() + streams <= STREAMS_MAX
    }

    /// Ends the admission of a request.
    pub(crate) fn admitted(&mut self) -> Results {
        self.admitted += 1;
        Results(self.state.clone())
    }
}

impl Results {
    pub(crate) fn record(&self, batch: Sequenced<'_>, outcome: Outcome) {
        // The connection waits only for whole requests.
        self.0.send_if_modified(|state| {
            state.record(batch, outcome);
            false
        });
    }
}

impl Drop for Results {
    fn drop(&mut self) {
        // Waking costs more than counting, and the connection rarely waits.
        let is_awaited = || self.0.receiver_count() > 0;
        self.0.send_if_modified(|state| {
            state.answered += 1;
            is_awaited()
        });
    }
}

impl State {
    fn continues(&self, batch: Sequenced<'_>) -> bool {
        self.written.get(&batch.hash()) == Some(&batch.info.base_sequence)
    }

    fn is_resent(&self, batch: Sequenced<'_>) -> bool {
        let previous = self.refused.get(&batch.stream());
        previous.is_some_and(|previous| !follows(batch.info.base_sequence, *previous))
    }

    fn record(&mut self, batch: Sequenced<'_>, outcome: Outcome) {
        if outcome == Outcome::Written {
            if self.written.len() >= WRITTEN_MAX {
                self.written.clear();
            }
            let next = batch.info.base_sequence.wrapping_add_unsigned(batch.info.count) & i32::MAX;
            self.written.insert(batch.hash(), next);
        }
        if self.refused.is_empty() && outcome != Outcome::UnknownProducer {
            return;
        }
        let stream = batch.stream();
        let sequence = batch.info.base_sequence;
        let is_full = self.refused.len() >= STREAMS_MAX;
        match (outcome, self.refused.get_mut(&stream)) {
            (Outcome::Written, _) => _ = self.refused.remove(&stream),
            (_, Some(previous)) => *previous = sequence,
            (Outcome::Failed, None) => {}
            (Outcome::UnknownProducer, None) if is_full => self.overflow(),
            (Outcome::UnknownProducer, None) => _ = self.refused.insert(stream, sequence),
        }
    }

    fn overflow(&mut self) {
        self.overflows += 1;
        if self.overflows.is_multiple_of(OVERFLOWS_MAX) {
            self.refused.clear();
        }
    }
}

impl Sequenced<'_> {
    fn hash(&self) -> u64 {
        let Self { topic: (name, id), partition, info } = *self;
        let stream = (name, id.0, partition, info.producer_id.0, info.producer_epoch.0);
        BuildHasherDefault::<DefaultHasher>::default().hash_one(stream)
    }

    fn stream(&self) -> Stream {
        let Self { topic: (name, id), partition, info } = *self;
        (format!("{name:.255}"), id, partition, info.producer_id.0, info.producer_epoch.0)
    }
}

/// Whether `sequence` comes after `previous`. Sequences wrap from `i32::MAX` to 0.
fn follows(sequence: i32, previous: i32) -> bool {
    (1..1 << 30).contains(&(sequence.wrapping_sub(previous) & i32::MAX))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tidelog_types::batch::{Builder, Codec, NewRecord};
    use tidelog_types::{ProducerEpoch, ProducerId};

    use super::*;

    fn info(sequence: i32) -> Info {
        let mut builder = Builder::new();
        builder.push(&NewRecord::default()).unwrap();
        let producer = Some((ProducerId(1), ProducerEpoch(0), sequence));
        Info::read(&builder.finish(Codec::None, producer).unwrap()).unwrap()
    }

    fn batch(partition: i32, info: &Info) -> Sequenced<'_> {
        Sequenced { topic: ("orders", Uuid(0)), partition, info }
    }

    async fn may_start(resends: &Resends, partition: i32, sequence: i32) -> bool {
        let deadline = Instant::now() + Duration::from_secs(1);
        resends.first_sequence(batch(partition, &info(sequence)), deadline).await
            == FirstSequence::Any
    }

    #[tokio::test]
    async fn only_the_batch_from_which_the_client_resends_may_start() {
        use Outcome::{Failed, UnknownProducer};
        let mut resends = Resends::default();
        for (sequence, expected, outcome) in [
            (5, false, Failed),
            (6, false, UnknownProducer),
            (7, false, UnknownProducer),
            // The oldest batch fails again, and the next one must not overtake it.
            (5, true, Failed),
            (6, false, UnknownProducer),
            // The client has given up on batch 5.
            (6, true, Failed),
            (i32::MAX, false, UnknownProducer),
            (1, false, UnknownProducer),
            (i32::MAX, true, Failed),
        ] {
            assert_eq!(may_start(&resends, 0, sequence).await, expected, "{sequence}");
            resends.admitted().record(batch(0, &info(sequence)), outcome);
        }
    }

    #[tokio::test]
    async fn the_batch_after_a_written_one_may_start_at_once() {
        let mut resends = Resends::default();
        resends.admitted().record(batch(0, &info(i32::MAX)), Outcome::Written);
        resends.admitted().record(batch(1, &info(5)), Outcome::Written);
        for (partition, sequence, expected) in
            [(0, 0, true), (1, 6, true), (1, 7, false), (2, 6, false)]
        {
            assert_eq!(may_start(&resends, partition, sequence).await, expected);
            assert_eq!(resends.is_at_risk(batch(partition, &info(sequence))), !expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_does_not_overtake_one_without_a_result() {
        let mut resends = Resends::default();
        let (sixth, fifth) = (resends.admitted(), resends.admitted());
        sixth.record(batch(0, &info(6)), Outcome::UnknownProducer);
        drop(sixth);
        assert!(!may_start(&resends, 0, 6).await);
        let answer = async move { fifth.record(batch(0, &info(5)), Outcome::Failed) };
        assert!(!tokio::join!(may_start(&resends, 0, 6), answer).0);
        assert!(may_start(&resends, 0, 5).await);
    }

    #[tokio::test]
    async fn more_streams_than_the_limit_start_one_round_after_the_other() {
        let mut resends = Resends::default();
        let mut waiting = Vec::from_iter(0..3 * STREAMS_MAX as i32);
        for _ in 0..4 {
            let mut refused = Vec::new();
            for partition in waiting {
                if !may_start(&resends, partition, 5).await {
                    refused.push(partition);
                }
            }
            let (results, info) = (resends.admitted(), info(5));
            for partition in &refused {
                results.record(batch(*partition, &info), Outcome::UnknownProducer);
            }
            waiting = refused;
        }
        assert_eq!(waiting, [0; 0]);
    }
}
