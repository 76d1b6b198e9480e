//! Processes one record or batch: calls the handler, then marks the records as processed or sends
//! them to the dead-letter topic.

use std::sync::Arc;

use tokio::sync::OwnedSemaphorePermit;
use tracing::Instrument;

use super::RunError;
use super::attempts::{CallPolicy, Failure, Gate, Outcome};
use super::call::Call;
use super::dead_letter::DeadLetterWriter;
use super::outbox::Outbox;
use crate::consumer::Cursor;
use crate::monitor::EventKind;
use crate::trace::process;
use crate::{Clock, ConsumerHandle, ConsumerRecord, ReadRecord};

/// The state shared by all workers of a runner.
pub(super) struct Shared {
    pub(super) consumer: ConsumerHandle,
    pub(super) policy: CallPolicy,
    pub(super) call: Call,
    pub(super) dlq: DeadLetterWriter,
    /// Takes the handled records in exactly-once mode, in which each call has one record.
    pub(super) outbox: Option<Outbox>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) group: String,
}

impl Shared {
    /// Passes records of one partition to the handler, and dead-letters those that fail permanently.
    /// The first call runs in `slot`.
    pub(super) async fn work(
        &self,
        records: &[ConsumerRecord],
        slot: OwnedSemaphorePermit,
    ) -> Result<(), RunError> {
        let failure = match self.attempt(records, Some(slot)).await {
            Outcome::Failed(failure) => failure,
            Outcome::Done | Outcome::Cancelled => return Ok(()),
        };
        if let [record] = records {
            return self.dead_letter(record, &failure).await;
        }
        // The handler failed on the batch as a whole. Pass it the records one by one, so that only
        // the records that fail go to the dead-letter topic.
        for record in records {
            match self.attempt(std::slice::from_ref(record), None).await {
                Outcome::Done => {}
                Outcome::Cancelled => return Ok(()),
                Outcome::Failed(failure) => self.dead_letter(record, &failure).await?,
            }
        }
        Ok(())
    }

    async fn attempt(
        &self,
        records: &[ConsumerRecord],
        slot: Option<OwnedSemaphorePermit>,
    ) -> Outcome {
        let call = || async {
            let copies = Vec::from_iter(records.iter().map(|record| ReadRecord::clone(record)));
            let span = process(&self.group, &copies);
            let outputs = self.call.call(self.consumer.reporter(), copies).instrument(span).await?;
            match &self.outbox {
                Some(outbox) => outbox.push(records[0].clone(), outputs),
                None => records.iter().for_each(ConsumerRecord::mark),
            }
            self.policy.counters.handled(records.len());
            Ok(())
        };
        let gate = Ownership { consumer: &self.consumer, cursor: records[0].cursor() };
        self.policy.attempt(&*self.clock, &gate, slot, call).await
    }

    async fn dead_letter(
        &self,
        record: &ConsumerRecord,
        failure: &Failure,
    ) -> Result<(), RunError> {
        if !record.cursor().is_current() {
            return Ok(());
        }
        let reporter = self.consumer.reporter();
        let letter = self.dlq.letter(reporter, record, failure).await?;
        let detail = format!(
            "offset {}, after {}: {}",
            record.offset,
            tidelog_types::plural(failure.attempts, "attempt"),
            failure.error
        );
        if let Some(outbox) = &self.outbox {
            outbox.push(record.clone(), letter.into_iter().map(|(_, letter)| letter).collect());
        } else {
            if let Some((target, letter)) = letter {
                self.dlq.write(reporter, &record.topic, &target, letter).await?;
            }
            record.mark();
        }
        reporter.report_in(&record.cursor().partition, EventKind::DeadLettered, detail);
        reporter.count_failed(1);
        self.policy.counters.dead_lettered();
        Ok(())
    }
}

/// Allows calls while the consumer is delivering the records' partition.
struct Ownership<'a> {
    consumer: &'a ConsumerHandle,
    cursor: &'a Cursor,
}

impl Ownership<'_> {
    async fn wait_until(&self, is_met: impl Fn() -> bool) {
        let mut changes = self.consumer.changes();
        // `changed` cannot fail, because the handle keeps the sender alive.
        while !is_met() && changes.changed().await.is_ok() {}
    }
}

impl Gate for Ownership<'_> {
    fn is_open(&self) -> bool {
        !self.cursor.is_stopped() && !self.cursor.is_suspended()
    }

    async fn opened(&self) {
        self.wait_until(|| self.is_open()).await;
    }

    async fn cancelled(&self) {
        self.wait_until(|| self.cursor.is_stopped()).await;
    }
}
