//! Finds and commits the initial position in partitions that have no committed offset.

use std::sync::Arc;
use std::time::Duration;

use tidelog_types::{ErrorCode, Offset, Timestamp};
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::commit::Commit;
use super::core::Core;
use super::reading::Reading;
use super::{CommitError, ConsumeError};
use crate::admin::OffsetAt;
use crate::cluster::Backoff;
use crate::{Admin, Error, OffsetCommit};

/// The timeout of one offset lookup. It is short so that a leaderless partition does not delay the
/// others.
const LOOK_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// Where a group starts in a partition that has no committed offset, like Kafka's
/// `auto.offset.reset`.
///
/// There is no default, because `Latest` silently skips existing records and `Earliest` may replay
/// years of them.
///
/// The policy applies to partitions that exist when the group subscribes. A newer partition, whether it
/// was added to a topic or belongs to a topic created later, always starts at its beginning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StartPolicy {
    /// Start at the oldest retained record.
    Earliest,
    /// Start at the next record that is written.
    Latest,
    /// Start at the first record with this timestamp or a later one.
    Timestamp(Timestamp),
    /// Report [`ConsumeError::NoOffset`] instead of starting.
    Error,
}

impl StartPolicy {
    fn offset_at(self) -> Option<OffsetAt> {
        match self {
            Self::Earliest => Some(OffsetAt::Earliest),
            Self::Latest => Some(OffsetAt::Latest),
            Self::Timestamp(time) => Some(OffsetAt::Timestamp(time)),
            Self::Error => None,
        }
    }
}

/// The initial position in a partition: `group` is the offset to commit, and `begin` the offset to
/// read from. They differ only after a seek.
struct First {
    reading: Arc<Reading>,
    group: Offset,
    begin: Offset,
}

impl Core {
    /// Starts each partition at its committed offset, or else according to the start policy.
    pub(super) fn start(self: &Arc<Self>, readings: Vec<Arc<Reading>>) {
        let mut without = Vec::new();
        for reading in readings {
            match (reading.committed(), self.config.start.offset_at()) {
                (Some(committed), _) => self.begin(&reading, committed),
                (None, Some(_)) => without.push((reading, None)),
                (None, None) => {
                    let (group, partition) =
                        (self.calls.group().clone(), reading.partition.clone());
                    reading.fail(ConsumeError::NoOffset { group, partition });
                }
            }
        }
        if let Some(at) = self.config.start.offset_at().filter(|_| !without.is_empty()) {
            tokio::spawn(Arc::clone(self).find_starts(without, at));
        }
    }

    /// Starts a partition at `offset` after a seek. If it has no committed offset, commits an
    /// initial one first, so that the next owner starts at the same place. That is the start
    /// policy's offset if it is lower, because seeking ahead does not process the records in
    /// between.
    pub(super) fn start_at(self: &Arc<Self>, reading: Arc<Reading>, offset: Offset) {
        if reading.committed().is_some() {
            self.begin(&reading, offset.into());
            return;
        }
        match self.config.start.offset_at() {
            Some(at) => {
                tokio::spawn(Arc::clone(self).find_starts(vec![(reading, Some(offset))], at));
            }
            None => {
                let first = First { reading, group: offset, begin: offset };
                tokio::spawn(Arc::clone(self).settle(vec![first]));
            }
        }
    }

    /// Commits the first position of partitions that are closed before they began. Otherwise the next
    /// member would apply the start policy again and skip the records that were written in between.
    pub(super) async fn commit_first_positions(
        &self,
        readings: &[Arc<Reading>],
        within: Duration,
    ) -> Result<(), CommitError> {
        let skips_records = |at: &OffsetAt| !matches!(at, OffsetAt::Earliest);
        let Some(at) = self.config.start.offset_at().filter(skips_records) else { return Ok(()) };
        let lacks_start =
            |reading: &&Arc<Reading>| reading.committed().is_none() && !reading.is_sought();
        let readings: Vec<_> = readings.iter().filter(lacks_start).collect();
        if readings.is_empty() {
            return Ok(());
        }
        let items = readings.iter().map(|reading| (reading.partition.clone(), at)).collect();
        let listed = Admin::new(Arc::clone(&self.cluster)).look_up(items, LOOK_UP_TIMEOUT).await;
        let (group, mut commits) = (self.calls.group(), Vec::new());
        for (reading, (partition, listed)) in readings.into_iter().zip(listed) {
            match listed {
                // The lookup that began when the partition was assigned may have finished first.
                Ok(_) if reading.committed().is_some() => {}
                Ok(listed) => commits.push(Commit::new(Arc::clone(reading), listed.offset.into())),
                Err(err) => warn!(%group, %partition, %err, "first position was not committed"),
            }
        }
        self.commit(commits, within).await
    }

    /// Looks up the start policy's offset for each partition, and retries until it succeeds or the
    /// partition is revoked. The optional offset is the target of a seek.
    async fn find_starts(
        self: Arc<Self>,
        mut readings: Vec<(Arc<Reading>, Option<Offset>)>,
        at: OffsetAt,
    ) {
        let admin = Admin::new(Arc::clone(&self.cluster));
        let mut trouble = Trouble::new();
        loop {
            readings.retain(|(reading, _)| reading.is_starting());
            if readings.is_empty() {
                return;
            }
            let items = readings.iter().map(|(reading, _)| (reading.partition.clone(), at));
            let items = items.collect();
            let listed = admin.look_up(items, LOOK_UP_TIMEOUT).await;
            let (mut found, mut missing, mut problem) = (Vec::new(), Vec::new(), None);
            for ((reading, sought), (_, listed)) in readings.into_iter().zip(listed) {
                match listed {
                    Ok(listed) => {
                        let begin = sought.unwrap_or(listed.offset);
                        found.push(First { reading, group: listed.offset.min(begin), begin });
                    }
                    Err(error) if may_pass(&error) => {
                        problem = Some(error);
                        missing.push((reading, sought));
                    }
                    Err(error) => reading.fail(start_error(&reading, error)),
                }
            }
            if !found.is_empty() {
                tokio::spawn(Arc::clone(&self).settle(found));
            }
            readings = missing;
            if let Some(error) = problem {
                let readings: Vec<_> =
                    readings.iter().map(|(reading, _)| Arc::clone(reading)).collect();
                trouble.pause(&self, &readings, error).await;
            }
        }
    }

    /// Commits the initial positions, and then starts delivery. If another commit got there first,
    /// starts at that offset instead.
    async fn settle(self: Arc<Self>, mut found: Vec<First>) {
        let mut trouble = Trouble::new();
        loop {
            // The application may have committed an offset during the lookup.
            self.begin_committed(&mut found);
            let commits = found.iter().map(|first| {
                Commit::new(Arc::clone(&first.reading), OffsetCommit::new(first.group))
            });
            let outcome = self.commit(commits.collect(), self.cluster.request_timeout()).await;
            self.begin_committed(&mut found);
            let Err(error) = outcome else { return };
            if found.is_empty() {
                return;
            }
            let readings: Vec<_> = found.iter().map(|first| Arc::clone(&first.reading)).collect();
            let error = Error::Unavailable {
                address: "any".to_owned(),
                reason: format!("cannot commit the initial position: {error}"),
            };
            trouble.pause(&self, &readings, error).await;
        }
    }

    /// Starts the partitions that now have a committed offset, and leaves the others in `found`.
    fn begin_committed(self: &Arc<Self>, found: &mut Vec<First>) {
        found.retain(|First { reading, begin, .. }| {
            match reading.committed() {
                // The application's seek takes precedence over the committed offset.
                Some(_) if reading.is_sought() => self.begin(reading, (*begin).into()),
                // Nothing was delivered yet, so it is safe to skip ahead if the log start has just
                // moved.
                Some(committed)
                    if committed.offset == *begin && self.config.start == StartPolicy::Earliest =>
                {
                    self.begin_from(reading, committed, true);
                }
                Some(committed) => self.begin(reading, committed),
                None => {}
            }
            reading.is_starting()
        });
    }
}

/// Returns whether to retry a start offset lookup. An unknown partition is retried because the
/// coordinator assigned it: either the brokers are lagging, or it is being deleted and will be
/// revoked.
fn may_pass(error: &Error) -> bool {
    error.is_retriable() || error.code() == Some(ErrorCode::UnknownTopicOrPartition)
}

fn start_error(reading: &Reading, error: Error) -> ConsumeError {
    ConsumeError::Start { partition: reading.partition.clone(), source: Box::new(error) }
}

/// Backs off between retries, and reports an error each time the unavailable timeout expires.
struct Trouble {
    since: Instant,
    backoff: Backoff,
}

impl Trouble {
    fn new() -> Self {
        Self { since: Instant::now(), backoff: Backoff::long() }
    }

    async fn pause(&mut self, core: &Core, readings: &[Arc<Reading>], error: Error) {
        if self.since.elapsed() >= core.config.fetch.unavailable_timeout {
            self.since = Instant::now();
            readings.iter().for_each(|reading| reading.fail(start_error(reading, error.clone())));
        }
        sleep(self.backoff.next()).await;
    }
}
