//! Finds and commits the initial position in partitions that have no committed offset.

use std::sync::Arc;
use std::time::Duration;

use tidelog_types::{ErrorCode, Offset, Timestamp};
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::commit::Commit;
use super::core::Core;
use super::cursor::Cursor;
use super::{CommitError, ConsumeError};
use crate::admin::OffsetAt;
use crate::cluster::{ANY_BROKER, Backoff};
use crate::monitor::Stall;
use crate::{Error, OffsetCommit};

/// The timeout of one offset lookup. It is short so that a leaderless partition does not delay the
/// others.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// Where a group starts in a partition that has no committed offset, like Kafka's
/// `auto.offset.reset`.
///
/// There is no default, because `Latest` silently skips existing records and `Earliest` may replay
/// years of them.
///
/// The policy applies only to partitions that exist when the group subscribes. The group always
/// reads newer partitions from their beginning. This covers partitions added to a topic, and those
/// of topics created later.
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

/// The initial position in a partition that has no committed offset. `group` is the offset to
/// commit for the group, and `begin` is the offset that this consumer reads from. They differ only
/// if the application has called `seek`.
struct Initial {
    cursor: Arc<Cursor>,
    group: Offset,
    begin: Offset,
}

impl Core {
    /// Starts reading each partition at the group's committed offset. Without one, the start policy
    /// (like Kafka's `auto.offset.reset`) decides where to start.
    pub(super) fn start(self: &Arc<Self>, cursors: Vec<Arc<Cursor>>) {
        let mut without = Vec::new();
        for cursor in cursors {
            match (cursor.committed(), self.config.start.offset_at()) {
                (Some(committed), _) => self.begin(&cursor, committed),
                (None, Some(_)) => without.push((cursor, None)),
                (None, None) => {
                    let (group, partition) = (self.calls.group().clone(), cursor.partition.clone());
                    cursor.fail(ConsumeError::NoOffset { group, partition });
                }
            }
        }
        if let Some(at) = self.config.start.offset_at().filter(|_| !without.is_empty()) {
            tokio::spawn(Arc::clone(self).find_starts(without, at));
        }
    }

    /// Starts reading a partition at `offset` after a seek.
    ///
    /// If the group has no committed offset for the partition, this first commits one, so that the
    /// partition's next owner knows where to start. It commits the offset that `StartPolicy`
    /// selects, or `offset` if that is lower. Seeking ahead thus does not count as processing the
    /// skipped records.
    pub(super) fn start_at(self: &Arc<Self>, cursor: Arc<Cursor>, offset: Offset) {
        if cursor.committed().is_some() {
            self.begin(&cursor, offset.into());
            return;
        }
        match self.config.start.offset_at() {
            Some(at) => {
                tokio::spawn(Arc::clone(self).find_starts(vec![(cursor, Some(offset))], at));
            }
            None => {
                let first = Initial { cursor, group: offset, begin: offset };
                tokio::spawn(Arc::clone(self).commit_and_start(vec![first]));
            }
        }
    }

    /// Commits a start offset for each partition that has no committed offset when the consumer
    /// closes. Otherwise, the partition's next owner would apply the `StartPolicy` again. With
    /// `Latest`, for example, it would skip the records written in between.
    pub(super) async fn commit_initial_positions(
        &self,
        cursors: &[Arc<Cursor>],
        within: Duration,
    ) -> Result<(), CommitError> {
        let skips_records = |at: &OffsetAt| !matches!(at, OffsetAt::Earliest);
        let Some(at) = self.config.start.offset_at().filter(skips_records) else { return Ok(()) };
        let lacks_start =
            |cursor: &&Arc<Cursor>| cursor.committed().is_none() && !cursor.is_after_seek();
        let cursors: Vec<_> = cursors.iter().filter(lacks_start).collect();
        if cursors.is_empty() {
            return Ok(());
        }
        let items = cursors.iter().map(|cursor| (cursor.partition.clone(), at)).collect();
        let listed = self
            .admin()
            .list_offsets_within(items, LOOKUP_TIMEOUT + self.cluster.slack() * 2)
            .await;
        let (group, mut commits) = (self.calls.group(), Vec::new());
        for (cursor, (partition, listed)) in cursors.into_iter().zip(listed) {
            match listed {
                // During the lookup above, a background task committed this partition's start
                // offset, so there is nothing left to commit.
                Ok(_) if cursor.committed().is_some() => {}
                Ok(listed) => {
                    let initial = cursor.select_initial(listed.offset);
                    commits.push(Commit::new(Arc::clone(cursor), initial.into()));
                }
                Err(err) => {
                    warn!(%group, %partition, %err, "cannot commit the start offset")
                }
            }
        }
        self.commit(commits, within).await
    }

    /// Looks up the start offset of each partition at position `at`, and then starts the partition.
    /// Retries each lookup until it succeeds or the partition is revoked. `cursors` pairs each
    /// partition with the offset that the application passed to `seek`, if any.
    async fn find_starts(
        self: Arc<Self>,
        mut cursors: Vec<(Arc<Cursor>, Option<Offset>)>,
        at: OffsetAt,
    ) {
        let admin = self.admin();
        let mut retry = StartRetry::new();
        loop {
            cursors.retain(|(cursor, _)| cursor.is_starting());
            if cursors.is_empty() {
                return;
            }
            let items = cursors.iter().map(|(cursor, _)| (cursor.partition.clone(), at)).collect();
            let listed =
                admin.list_offsets_within(items, LOOKUP_TIMEOUT + self.cluster.slack() * 2).await;
            let (mut found, mut missing, mut problem) = (Vec::new(), Vec::new(), None);
            for ((cursor, after_seek), (_, listed)) in cursors.into_iter().zip(listed) {
                match listed {
                    Ok(listed) => {
                        let initial = cursor.select_initial(listed.offset);
                        let begin = after_seek.unwrap_or(initial);
                        found.push(Initial { cursor, group: initial.min(begin), begin });
                    }
                    Err(error) if should_retry(&error) => {
                        problem = Some(error);
                        missing.push((cursor, after_seek));
                    }
                    Err(error) => cursor.fail(start_error(&cursor, error)),
                }
            }
            if !found.is_empty() {
                tokio::spawn(Arc::clone(&self).commit_and_start(found));
            }
            cursors = missing;
            if let Some(error) = problem {
                let cursors: Vec<_> =
                    cursors.iter().map(|(cursor, _)| Arc::clone(cursor)).collect();
                retry.pause(&self, &cursors, error).await;
            }
        }
    }

    /// Commits the start offsets in `found` for the group, and then starts delivering records. If
    /// another offset is committed for a partition first, for example by the application, delivery
    /// starts at that offset instead.
    async fn commit_and_start(self: Arc<Self>, mut found: Vec<Initial>) {
        let mut retry = StartRetry::new();
        loop {
            // While the start offsets were being looked up, the application may have committed an
            // offset itself. Don't overwrite it.
            self.begin_committed(&mut found);
            let commits = found.iter().map(|first| {
                Commit::new(Arc::clone(&first.cursor), OffsetCommit::new(first.group))
            });
            let outcome = self.commit(commits.collect(), self.cluster.request_timeout()).await;
            self.begin_committed(&mut found);
            let Err(error) = outcome else { return };
            if let CommitError::Refused { partition, source, .. } = &error
                && source.is_access_denied()
            {
                // Permissions apply to whole topics, so stop all of this topic's partitions.
                let is_denied = |first: &Initial| first.cursor.partition.topic == partition.topic;
                for Initial { cursor, .. } in found.iter().filter(|first| is_denied(first)) {
                    cursor.fail(start_error(cursor, Error::clone(source)));
                }
                found.retain(|first| !is_denied(first));
            }
            if found.is_empty() {
                return;
            }
            let cursors: Vec<_> = found.iter().map(|first| Arc::clone(&first.cursor)).collect();
            let reason = format!("cannot commit the group's start offset: {error}");
            retry.pause(&self, &cursors, Error::unavailable(ANY_BROKER, reason)).await;
        }
    }

    /// Starts reading each partition in `found` that now has a committed offset, and removes it
    /// from `found`.
    fn begin_committed(self: &Arc<Self>, found: &mut Vec<Initial>) {
        found.retain(|Initial { cursor, begin, .. }| {
            match cursor.committed() {
                // The application's seek takes precedence over the committed offset.
                Some(_) if cursor.is_after_seek() => self.begin(cursor, (*begin).into()),
                // The start policy is `Earliest`, and no record has been delivered yet. If
                // retention has just deleted the committed offset, the consumer can safely start at
                // the new log start offset.
                Some(committed)
                    if committed.offset == *begin && self.config.start == StartPolicy::Earliest =>
                {
                    self.begin_from(cursor, committed, true);
                }
                Some(committed) => self.begin(cursor, committed),
                None => {}
            }
            cursor.is_starting()
        });
    }
}

/// Returns whether to retry a failed lookup of a partition's start offset.
///
/// An "unknown partition" error is retried too, because the coordinator has just assigned that
/// partition. Either the brokers' metadata is stale, or the topic is being deleted and the
/// coordinator will revoke the partition.
fn should_retry(error: &Error) -> bool {
    error.is_retriable() || error.code() == Some(ErrorCode::UnknownTopicOrPartition)
}

fn start_error(cursor: &Cursor, error: Error) -> ConsumeError {
    ConsumeError::Start { partition: cursor.partition.clone(), source: Box::new(error) }
}

/// Backs off between attempts to find a partition's start offset. While the attempts keep failing,
/// reports an error to the application once per `unavailable_timeout`.
struct StartRetry {
    since: Instant,
    backoff: Backoff,
    stall: Stall,
}

impl StartRetry {
    fn new() -> Self {
        Self { since: Instant::now(), backoff: Backoff::long(), stall: Stall::default() }
    }

    async fn pause(&mut self, core: &Core, cursors: &[Arc<Cursor>], error: Error) {
        if let Some(cursor) = cursors.first() {
            self.stall
                .fail(&core.session.reporter, &cursor.partition, || core.cluster.explain(&error));
        }
        if self.since.elapsed() >= core.config.fetch.unavailable_timeout {
            self.since = Instant::now();
            cursors.iter().for_each(|cursor| cursor.fail(start_error(cursor, error.clone())));
        }
        sleep(self.backoff.next()).await;
    }
}
