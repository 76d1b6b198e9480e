//! A partition's part in transactions: transactional appends, markers, and what readers must skip.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use tidelog_state::partition::{FirstSequence, Transactions};
use tidelog_types::batch::{self, Batch, BatchKind, Info, SharedBatch};
use tidelog_types::transaction::{AbortedSet, Marker, TransactionNumber};
use tidelog_types::{ErrorCode, Offset, Timestamp, Tree, canary};
use tokio::sync::oneshot;

use super::read::ReadError;
use super::sequencing::requests::{Append, AppendKind, ProposeError, Reply};
use super::watermarks::Watermarks;
use super::{Partition, PendingAppend};

/// How many bytes are read at a time while searching the log for markers.
const SEARCH_BYTES: usize = 256 << 10;

impl Partition {
    /// The partition's open and aborted transactions. They are at least as recent as any watermarks
    /// that were read before this call.
    #[must_use]
    pub fn transactions(&self) -> Arc<Transactions> {
        Arc::clone(&self.transactions.borrow())
    }

    /// Whether the applied state tracks this producer. `None` if the replica has stopped.
    pub async fn knows(&self, producer: tidelog_types::ProducerId) -> Option<bool> {
        let is_known = self.replica.raft.with_state_machine(move |applier| {
            let state = applier.machine.partition().expect("a partition has a partition machine");
            Box::pin(std::future::ready(state.knows(producer)))
        });
        is_known.await.ok()
    }

    /// The offset at which read-committed consumers stop, given the earlier `watermarks`.
    #[must_use]
    pub fn last_stable_offset(&self, watermarks: &Watermarks) -> Offset {
        let decided = self.transactions.borrow().decided_end(watermarks.progress.high_watermark);
        decided.max(watermarks.progress.log_start)
    }

    /// Whether a transaction has ever written to the partition.
    ///
    /// # Errors
    /// The replica has stopped.
    pub async fn has_had_transactions(&self) -> Result<bool, ReadError> {
        let found = self.replica.raft.with_state_machine(|applier| {
            let state = applier.machine.partition().expect("a partition has a partition machine");
            Box::pin(std::future::ready(state.has_had_transactions()))
        });
        found.await.map_err(|err| ReadError::Retry(err.to_string()))
    }

    /// Like [`Partition::enqueue`], for a transactional batch. A batch can open a transaction only
    /// with the `number` under which the coordinator has added this partition to it.
    ///
    /// # Errors
    /// As for [`Partition::enqueue`].
    pub fn enqueue_transactional(
        &self,
        batch: Batch,
        number: Option<TransactionNumber>,
        start: FirstSequence,
        reservation: impl fmt::Debug + Send + 'static,
    ) -> Result<PendingAppend, ProposeError> {
        let (kind, info) = (AppendKind::Transactional(number, start), batch.info());
        self.enqueue_as(kind, batch.into_bytes(), info, Box::new(reservation))
    }

    /// Appends a marker with the timestamp `now`, unless the log already has it. Leader only.
    ///
    /// No limit rejects a marker, because readers and retention may be waiting for it.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn append_marker(&self, marker: Marker, now: Timestamp) -> Result<(), ProposeError> {
        let batch = batch::encode_marker(&marker, now);
        let info = Info::read(&batch).expect("a marker has a valid header");
        let (outcome, pending) = oneshot::channel();
        let reply = Reply { outcome, reservation: Box::new(()) };
        let append = Append { batch, info, kind: AppendKind::Marker(marker), reply };
        self.appends.send(append).await.map_err(|_| ProposeError::NotLeader { hint: None })?;
        match PendingAppend(pending).await {
            // The partition is not writable and has no records of the transaction. Only a confirmed
            // leader knows that for certain.
            Err(ProposeError::Rejected(ErrorCode::PolicyViolation)) => self.linearize().await,
            appended => appended.map(drop),
        }
    }

    /// Finds the aborted transactions among consecutive `batches` below the last stable offset.
    ///
    /// # Errors
    /// If the index is incomplete for these batches, and the log after them cannot be read.
    pub async fn aborted_among(&self, batches: &[SharedBatch]) -> Result<AbortedSet, ReadError> {
        let mut aborted = AbortedSet::default();
        if batches.iter().all(|batch| batch.kind() == BatchKind::Plain) {
            return Ok(aborted);
        }
        let (start, end) = (batches[0].base_offset(), batches[batches.len() - 1].next_offset());
        let transactions = self.transactions();
        if transactions.aborted().is_trimmed(batches[0].next_offset()) {
            return Err(ReadError::Retry(format!("offset {start} was deleted during the read")));
        }
        // Leave out the transactions that compaction has removed. A Kafka client would wait for their
        // markers, and skip the producer's later records.
        let transactional = batches.iter().filter(|batch| batch.kind() != BatchKind::Plain);
        let listed = Vec::from_iter(transactions.aborted().overlapping(start, end));
        if !listed.is_empty() {
            let present = BTreeSet::from_items(
                transactional.map(|batch| (batch.producer_id(), batch.base_offset())),
            );
            for listed in listed {
                let span = (listed.producer, listed.first)..=(listed.producer, listed.marker);
                if present.range(span).next().is_some() {
                    aborted.insert(listed);
                }
            }
        }
        let search_end = transactions.aborted().search_end(start, end);
        if let Some(search_end) = search_end.filter(|_| !canary!(AbortForgotten)) {
            for batch in batches {
                aborted.observe(batch.producer_id(), batch.base_offset(), batch.kind());
            }
            self.search_markers(&mut aborted, end, search_end).await?;
        }
        Ok(aborted)
    }

    /// Reads `next..end` until `aborted` has the markers of all its transactions.
    async fn search_markers(
        &self,
        aborted: &mut AbortedSet,
        mut next: Offset,
        end: Offset,
    ) -> Result<(), ReadError> {
        while next < end && !aborted.is_resolved() {
            let batches = self.read_for(None, next, SEARCH_BYTES).await?;
            let unwritten = || ReadError::Retry(format!("offset {next} is not on this disk yet"));
            next = batches.last().ok_or_else(unwritten)?.next_offset();
            for batch in batches {
                aborted.observe_later(batch.producer_id(), batch.base_offset(), batch.kind());
            }
        }
        Ok(())
    }
}
