//! Commits a consumer's offsets. Each commit carries the member epoch (KIP-848), and is retried if
//! a rebalance changes that epoch while the commit is in flight.

use std::sync::Arc;
use std::time::Duration;

use tidelog_proto::v1::CommitTransactionOffsetsRequest;
use tidelog_types::{ErrorCode, TopicPartition};
use tokio::time::{Instant, sleep, timeout_at};

use super::CommitError;
use super::core::{Core, Member};
use super::cursor::Cursor;
use crate::cluster::Backoff;
use crate::{Error, OffsetCommit};

/// An offset to commit. It becomes invalid if the coordinator reassigns the partition after the
/// records were read, even if it assigns the partition back to this consumer.
#[derive(Debug)]
pub(super) struct Commit {
    cursor: Arc<Cursor>,
    offset: OffsetCommit,
    /// Whether an earlier attempt may have committed the offset although its response was lost.
    maybe_written: bool,
}

impl Commit {
    pub(super) fn new(cursor: Arc<Cursor>, offset: OffsetCommit) -> Self {
        Self { cursor, offset, maybe_written: false }
    }

    fn partition(&self) -> TopicPartition {
        self.cursor.partition.clone()
    }

    fn not_owned(&self) -> CommitError {
        CommitError::NotHeld { partition: self.partition(), maybe_written: self.maybe_written }
    }
}

/// The result of one commit attempt: the offsets that must be sent again, and why.
struct Remaining {
    again: Vec<Commit>,
    /// Whether the coordinator rejected the member epoch as stale.
    stale: bool,
    /// The last error.
    last: Option<Error>,
}

impl Core {
    /// Commits the offsets of the records that the application has marked as processed in the given
    /// partitions.
    pub(super) async fn commit_marked(
        &self,
        cursors: &[Arc<Cursor>],
        within: Duration,
    ) -> Result<(), CommitError> {
        let deadline = Instant::now() + within;
        // An earlier commit of the same offset must not arrive later, and clear the finished records.
        let _turn = match self.config.shares_finished {
            true => timeout_at(deadline, self.committing.lock()).await.ok(),
            false => None,
        };
        let commit = |cursor: &Arc<Cursor>| {
            Some(Commit::new(Arc::clone(cursor), self.marked_offset(cursor)?))
        };
        let commits = cursors.iter().filter_map(commit).collect();
        self.commit(commits, deadline.saturating_duration_since(Instant::now())).await
    }

    /// Returns what to commit for a partition's marks, if anything.
    fn marked_offset(&self, cursor: &Cursor) -> Option<OffsetCommit> {
        if let Some((offset, true)) = cursor.abandoned().filter(|_| !cursor.is_stopped()) {
            self.report_blocked(&cursor.partition, offset);
        }
        match self.config.shares_finished.then(|| cursor.finished_behind_gap()).flatten() {
            Some((position, finished)) => {
                let metadata = finished.encode(&self.scope(&cursor.topic_id), position.offset);
                Some(OffsetCommit::from(position).metadata(metadata))
            }
            None => cursor.uncommitted().map(OffsetCommit::from),
        }
    }

    /// Commits offsets of owned partitions, and retries retriable failures for up to `within`.
    pub(super) async fn commit(
        &self,
        commits: Vec<Commit>,
        within: Duration,
    ) -> Result<(), CommitError> {
        self.commit_in(None, commits, within).await
    }

    /// Like [`Core::commit`]. With a `transaction`, the offsets take effect only if it commits.
    pub(super) async fn commit_in(
        &self,
        transaction: Option<&CommitTransactionOffsetsRequest>,
        mut commits: Vec<Commit>,
        within: Duration,
    ) -> Result<(), CommitError> {
        let deadline = Instant::now() + within;
        let mut responses = self.responses.subscribe();
        let mut backoff = Backoff::long();
        let mut outcome = Ok(());
        loop {
            responses.borrow_and_update();
            let member = self.member();
            commits.retain(|commit| {
                let owned = member.is_some() && self.owns(commit);
                if !owned {
                    fail(&mut outcome, commit.not_owned());
                }
                owned
            });
            let Some(member) = member.filter(|_| !commits.is_empty()) else { return outcome };
            let left = deadline.saturating_duration_since(Instant::now());
            let tried = self.try_commit(transaction, &member, commits, left, &mut outcome).await;
            let Some(commit) = tried.again.first() else { return outcome };
            let in_time = if !tried.stale {
                let throttle = tried.last.as_ref().map(Error::retry_after).unwrap_or_default();
                timeout_at(deadline, sleep(backoff.next().max(throttle))).await.is_ok()
            } else if self.member().as_ref() == Some(&member) {
                // Our member epoch is stale. Wait for the heartbeat response that carries the new
                // one.
                timeout_at(deadline, responses.changed()).await.is_ok()
            } else {
                Instant::now() < deadline
            };
            if !in_time {
                let (partition, source) = (commit.partition(), tried.last.map(Box::new));
                fail(&mut outcome, CommitError::TimedOut { partition, after: within, source });
                return outcome;
            }
            commits = tried.again;
        }
    }

    /// Returns whether `commit` is still valid: the consumer owns its partition, and the partition
    /// has not been reassigned or had its offset reset since the records were read.
    fn owns(&self, commit: &Commit) -> bool {
        let Commit { cursor, .. } = commit;
        self.is_assigned(&cursor.partition, cursor.granted_epoch)
    }

    async fn try_commit(
        &self,
        transaction: Option<&CommitTransactionOffsetsRequest>,
        member: &Member,
        commits: Vec<Commit>,
        within: Duration,
        outcome: &mut Result<(), CommitError>,
    ) -> Remaining {
        let offsets = commits.iter().map(|commit| {
            commit.offset.to_proto(&commit.cursor.partition, &commit.cursor.topic_id)
        });
        let identity = Some((member.id.clone(), member.epoch));
        let results =
            match self.calls.commit_in(transaction, identity, offsets.collect(), within).await {
                Ok(results) => results,
                Err(error) => commits.iter().map(|_| Err(error.clone())).collect(),
            };
        let mut left = Remaining { again: Vec::new(), stale: false, last: None };
        for (mut commit, result) in commits.into_iter().zip(results) {
            let error = match result {
                Ok(_) if transaction.is_some() => continue,
                Ok(committed) => {
                    commit.cursor.set_committed(committed.position());
                    continue;
                }
                Err(error) => error,
            };
            commit.maybe_written |= error.maybe_written();
            match error.code() {
                Some(ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch) => {
                    self.heartbeat_now.notify_one();
                    fail(outcome, commit.not_owned());
                    continue;
                }
                Some(ErrorCode::StaleMemberEpoch) => left.stale = true,
                _ if error.is_retriable() => {}
                _ => {
                    let (partition, source) = (commit.partition(), Box::new(error));
                    let maybe_written = commit.maybe_written;
                    fail(outcome, CommitError::Refused { partition, maybe_written, source });
                    continue;
                }
            }
            left.last = Some(error);
            left.again.push(commit);
        }
        left
    }
}

/// Stores `error` in `outcome`, unless `outcome` already holds an earlier error.
fn fail(outcome: &mut Result<(), CommitError>, error: CommitError) {
    if outcome.is_ok() {
        *outcome = Err(error);
    }
}
