//! The consumed records of a transaction, whose offsets commit or abort with it.

use std::collections::BTreeMap;
use std::sync::Arc;

use tidelog_proto::v1::CommitTransactionOffsetsRequest;
use tidelog_types::TopicPartition;

use super::commit::Commit;
use super::core::Core;
use super::cursor::Cursor;
use super::record::Claim;
use super::{CommitError, ConsumerHandle, ConsumerRecord};
use crate::AbortCause;

/// The records that a transaction has processed. The consumer counts them as unprocessed until the
/// transaction has committed, so its own commits never include them earlier.
#[derive(Debug, Default)]
pub(crate) struct Inputs(BTreeMap<TopicPartition, Vec<Input>>);

/// The records that one cursor has delivered.
#[derive(Debug)]
struct Input {
    core: Arc<Core>,
    cursor: Arc<Cursor>,
    /// These keep a rebalance waiting until the transaction has ended.
    claims: Vec<Claim>,
}

impl Inputs {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn add(&mut self, consumer: &ConsumerHandle, record: &ConsumerRecord) {
        let cursor = record.cursor();
        let inputs = self.0.entry(cursor.partition.clone()).or_default();
        match inputs.iter_mut().find(|input| Arc::ptr_eq(&input.cursor, cursor)) {
            Some(input) => input.claims.push(record.claim().clone()),
            None => {
                let (core, cursor) = (Arc::clone(&consumer.core), Arc::clone(cursor));
                inputs.push(Input { core, cursor, claims: vec![record.claim().clone()] });
            }
        }
    }

    /// Adds the offsets to `transaction`, with one request per consumer.
    pub(crate) async fn stage(
        &self,
        transaction: &CommitTransactionOffsetsRequest,
    ) -> Result<(), AbortCause> {
        let mut by_consumer: Vec<(&Arc<Core>, Vec<Commit>)> = Vec::new();
        for input in self.all() {
            let commit = input.to_commit()?;
            match by_consumer.iter_mut().find(|(core, _)| Arc::ptr_eq(core, &input.core)) {
                Some((_, commits)) => commits.push(commit),
                None => by_consumer.push((&input.core, vec![commit])),
            }
        }
        for (core, commits) in by_consumer {
            core.commit_in(Some(transaction), commits, core.cluster.request_timeout()).await?;
        }
        Ok(())
    }

    /// Tells the consumers that the transaction has committed.
    pub(crate) fn commit(&self) {
        for Input { core, cursor, claims } in self.all() {
            let last =
                claims.iter().map(|claim| claim.offset).max().expect("an input has a record");
            cursor.set_committed(cursor.position_at(last.next()));
            claims.iter().for_each(Claim::mark);
            core.carry_over_commit(cursor);
        }
    }

    /// Makes the consumers deliver the records again, and all later ones.
    pub(crate) fn rewind(&self) {
        // Fetching needs a runtime. Without one, the consumers have stopped anyway.
        if tokio::runtime::Handle::try_current().is_err() {
            return;
        }
        for Input { core, cursor, .. } in self.all() {
            // If the consumer has lost the partition, nothing needs rewinding: the next owner starts
            // at the committed offset.
            if let Ok(restarted) = core.restart(cursor) {
                core.start_at(restarted, cursor.first_unmarked(&[]));
            }
        }
    }

    fn all(&self) -> impl Iterator<Item = &Input> {
        self.0.values().flatten()
    }
}

impl Input {
    fn to_commit(&self) -> Result<Commit, AbortCause> {
        let partition = self.cursor.partition.clone();
        if !self.cursor.is_current()
            || !self.core.cursor(&partition).is_some_and(|it| Arc::ptr_eq(&it, &self.cursor))
        {
            return Err(CommitError::NotHeld { partition, maybe_written: false }.into());
        }
        let offsets = Vec::from_iter(self.claims.iter().map(|claim| claim.offset));
        let offset = self.cursor.first_unmarked(&offsets);
        if offsets.iter().any(|marked| *marked >= offset) {
            return Err(AbortCause::Unmarked { partition, offset });
        }
        Ok(Commit::new(Arc::clone(&self.cursor), self.cursor.position_at(offset).into()))
    }
}
