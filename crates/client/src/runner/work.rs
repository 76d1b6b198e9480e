//! Processes one record or batch: calls the handler, then marks the records as processed or sends
//! them to the dead-letter topic.

use std::sync::Arc;

use tidelog_types::TopicPartition;
use tracing::Instrument;

use super::RunError;
use super::attempts::{CallPolicy, Failure, Outcome};
use super::dead_letter::DeadLetterWriter;
use super::handler::Call;
use super::in_flight::{CallGuard, InFlight};
use super::outbox::Outbox;
use crate::trace::process;
use crate::{Clock, ConsumerRecord};

/// One or more records from one partition that are passed to the handler together.
#[derive(Debug)]
pub(super) struct Work {
    records: Vec<ConsumerRecord>,
    pub(super) bytes: usize,
}

impl Work {
    pub(super) fn new(records: Vec<ConsumerRecord>) -> Self {
        assert!(!records.is_empty(), "work without records");
        let bytes = records.iter().map(|record| {
            let length = |bytes: &Option<bytes::Bytes>| bytes.as_ref().map_or(0, bytes::Bytes::len);
            length(&record.key) + length(&record.value)
        });
        Self { bytes: bytes.sum(), records }
    }

    pub(super) fn partition(&self) -> TopicPartition {
        let first = &self.records[0];
        TopicPartition { topic: first.topic.clone(), partition: first.partition }
    }

    pub(super) fn len(&self) -> usize {
        self.records.len()
    }
}

/// The state shared by all workers of a runner.
pub(super) struct Shared {
    pub(super) policy: CallPolicy,
    pub(super) in_flight: InFlight,
    pub(super) call: Call,
    pub(super) dlq: DeadLetterWriter,
    /// Takes the handled records in exactly-once mode, in which each call has one record.
    pub(super) outbox: Option<Outbox>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) group: String,
}

impl Shared {
    /// Passes the records to the handler, and dead-letters those that fail permanently.
    pub(super) async fn work(&self, work: &Work) -> Result<(), RunError> {
        let failure = match self.attempt(&work.records).await {
            Outcome::Failed(failure) => failure,
            Outcome::Done | Outcome::Cancelled => return Ok(()),
        };
        if let [record] = &work.records[..] {
            return self.dead_letter(record, &failure).await;
        }
        // The handler failed on the batch as a whole. Pass it the records one by one, so that only
        // the records that fail go to the dead-letter topic.
        for record in &work.records {
            match self.attempt(std::slice::from_ref(record)).await {
                Outcome::Done => {}
                Outcome::Cancelled => return Ok(()),
                Outcome::Failed(failure) => self.dead_letter(record, &failure).await?,
            }
        }
        Ok(())
    }

    async fn attempt(&self, records: &[ConsumerRecord]) -> Outcome {
        let call = || async {
            let copies = records.iter().map(|record| ConsumerRecord::clone(record).into_record());
            let copies = copies.collect::<Vec<_>>();
            let span = process(&self.group, &copies);
            let outputs = self.call.call(copies).instrument(span).await?;
            // Mark the records as processed before this call stops counting as running. If the
            // partition is being revoked, the consumer waits for running calls, so its final commit
            // includes these records.
            match &self.outbox {
                Some(outbox) => outbox.push(records[0].clone(), outputs),
                None => records.iter().for_each(ConsumerRecord::mark),
            }
            self.policy.counters.handled(records.len());
            Ok(())
        };
        self.policy.attempt(&*self.clock, || self.enter(&records[0]), call).await
    }

    async fn dead_letter(
        &self,
        record: &ConsumerRecord,
        failure: &Failure,
    ) -> Result<(), RunError> {
        let Some(_guard) = self.enter(record) else { return Ok(()) };
        let letter = self.dlq.letter(record, failure).await?;
        if let Some(outbox) = &self.outbox {
            outbox.push(record.clone(), letter.into_iter().map(|(_, letter)| letter).collect());
        } else {
            if let Some((target, letter)) = letter {
                self.dlq.write(&record.topic, &target, letter).await?;
            }
            record.mark();
        }
        self.policy.counters.dead_lettered();
        Ok(())
    }

    /// Counts a handler call for the record as running, until the returned guard is dropped.
    /// Returns `None` if the record's partition is revoked or lost, or the runner is stopping.
    fn enter(&self, record: &ConsumerRecord) -> Option<CallGuard> {
        let (topic, partition) = (record.topic.clone(), record.partition);
        let guard = self.in_flight.enter(&TopicPartition { topic, partition })?;
        record.is_owned().then_some(guard)
    }
}
