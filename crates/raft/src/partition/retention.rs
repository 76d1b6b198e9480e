//! Deletes a partition's old records by age and by size.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use tidelog_state::archive::Archive;
use tidelog_types::sync::MutexExt;
use tidelog_types::{Offset, Timestamp};
use tokio::sync::oneshot;

use super::Partition;
use super::read::ReadError;
use super::sequencing::requests::ControlRequest;
use super::settings::{LatestConfigs, PartitionConfig};
use crate::environment::executor;
use crate::replica::leadership::Role;

impl Partition {
    /// Applies retention. `here` is this node's wall-clock time. Every replica rolls its active
    /// segment once all records in that segment have expired. The leader also advances the log
    /// start offset past the expired segments. That is irreversible, so the leader first rechecks
    /// its decision against the up-to-date configuration in `latest`.
    pub(crate) async fn retain(&self, latest: &LatestConfigs, here: Timestamp) {
        let (config, log) = (self.config(), &self.replica.log);
        // Mark the active segment to be rolled if it has expired. The roll happens only when the
        // next entry is appended, so in an idle partition the leader must append an entry itself.
        let lag_max = config.compaction.and_then(|policy| policy.lag_max);
        // A full partition rolls at once, because only closed segments are compacted, evicted or deleted.
        let is_full = self.reached_size_limit().is_some();
        let age = config
            .retention
            .into_iter()
            .chain(lag_max)
            .chain(is_full.then_some(Duration::ZERO))
            .min();
        let lacks_entry = age.is_some_and(|age| log.roll_expired(age, here));
        if !log.has_closed()
            && config.compaction.is_none()
            && !lacks_entry
            && self.archived().is_none()
        {
            return;
        }
        let now = self.time_to_clean().await;
        *self.cleaned_at.locked() = now;
        if self.replica.leadership.borrow().role != Role::Leader {
            return;
        }
        // If the clock has jumped ahead, don't delete by age. The size limit still applies, unless
        // the partition has a minimum age.
        let by = now.unwrap_or(Timestamp(i64::MIN));
        let kept_bytes = config.retention_bytes.filter(|_| is_full);
        let excess_end = self.excess_end(kept_bytes).await;
        let due = |config: PartitionConfig| {
            let mut to = self.expired(by, config.retention, config.retention_bytes);
            to = to.max(excess_end.filter(|_| config.retention_bytes == kept_bytes));
            if let Some(age) = latest.age_min(self) {
                to = to.min(self.expired(by, Some(age), None));
            }
            to.map(|to| latest.cleanable(self, to))
                .filter(|to| *to > self.progress.borrow().log_start)
        };
        let to = match due(config) {
            Some(_) => latest.of(self).await.and_then(due),
            None => None,
        };
        // If nothing is due for deletion but the active segment must roll, trim the log to offset
        // 0. That deletes nothing, but it appends an entry, and the append rolls the segment.
        if let Some(to) = to.or((lacks_entry && now.is_some()).then_some(Offset::ZERO))
            && let Err(err) = self.trim_finished(to, latest).await
        {
            // The next retention check retries, here or on the partition's next leader.
            tracing::debug!(group = %self.replica.group, %err, "cannot apply retention");
        }
    }

    /// The end of the records that exceed `retention_bytes`, even within a segment. A full partition
    /// could otherwise wait for ever for the writes that would push a whole segment beyond that size.
    async fn excess_end(&self, retention_bytes: Option<u64>) -> Option<Offset> {
        let bytes = retention_bytes.filter(|_| self.archived().is_none())?;
        let log = Arc::clone(&self.replica.log);
        // After a failed read, the next check tries again.
        let end = executor::run(&*self.executor, move || log.offset_keeping(bytes))
            .await
            .ok()?
            .ok()??;
        Some(end.min(self.progress.borrow().high_watermark))
    }

    /// The first offset that retention would keep if it deleted the records that were appended before
    /// `oldest`, and those beyond `bytes`. Protected queues may keep more.
    ///
    /// # Errors
    /// If the object store fails.
    pub async fn first_retained(
        &self,
        oldest: Option<Timestamp>,
        bytes: Option<u64>,
    ) -> Result<Offset, ReadError> {
        let (now, age) = (oldest.unwrap_or(Timestamp(i64::MIN)), oldest.map(|_| Duration::ZERO));
        let remote = self.expired_remotely(now, age, bytes).await;
        let remote = remote.map_err(|err| ReadError::Storage(err.to_string()))?;
        // Retention closes the active segment once all its records have expired.
        let active = self.replica.log.segments().pop().filter(|active| active.append_time < now);
        let closed = self.expired_in_both_tiers(remote, now, age, bytes);
        Ok(closed.max(active.map(|active| active.end_offset)).unwrap_or_default())
    }

    /// The offset below which the limits allow records to be deleted.
    fn expired(&self, now: Timestamp, age: Option<Duration>, bytes: Option<u64>) -> Option<Offset> {
        // Other partitions must not wait for the store. The next check finds the download done.
        let remote = self.expired_remotely(now, age, bytes).now_or_never();
        self.expired_in_both_tiers(remote.and_then(Result::ok).flatten(), now, age, bytes)
    }

    /// The end of the uploaded records that are beyond the limits. Each offset counts once towards
    /// `bytes`.
    async fn expired_remotely(
        &self,
        now: Timestamp,
        age: Option<Duration>,
        bytes: Option<u64>,
    ) -> Result<Option<Offset>, tidelog_remote::Error> {
        let Some((remote, archive)) = self.remote.as_ref().zip(self.archived()) else {
            return Ok(None);
        };
        // A segment that is partly uploaded is left out, because its share is only an estimate.
        let segments = self.replica.log.segments().into_iter();
        let later = segments.filter(|segment| segment.base_offset >= archive.extent.end);
        let total = archive.extent.bytes + later.map(|segment| segment.bytes).sum::<u64>();
        let excess = bytes.map_or(0, |bytes| total.saturating_sub(bytes));
        remote.expired(&archive, age.map(|age| now.saturating_sub(age)), excess).await
    }

    /// Adds the local segments that are beyond the limits to `remote`, the end of such uploads.
    fn expired_in_both_tiers(
        &self,
        remote: Option<Offset>,
        now: Timestamp,
        age: Option<Duration>,
        bytes: Option<u64>,
    ) -> Option<Offset> {
        // Placeholders have the time of their restore, so only the archive knows the age of their records.
        let restored_end = self.archive().adopted.map(|(end, _)| end);
        if remote.max(Some(self.progress.borrow().log_start)) < restored_end {
            return remote;
        }
        self.replica.log.retention(now, age, bytes).max(remote)
    }

    /// The archive, if it may have records that the local log lacks.
    fn archived(&self) -> Option<Archive> {
        self.tier
            .archive()
            .filter(|archive| archive.may_be_only_copy(self.progress.borrow().log_start))
    }

    /// Returns the wall-clock time that the last [`Partition::retain`] used, or `None` on a
    /// follower.
    ///
    /// Compaction uses this time, which has already been checked for a forward clock jump. It must
    /// not run that check again: each check advances the time that the leader trusts, so extra
    /// checks would make the leader accept a wrong clock sooner.
    pub(crate) fn cleaned_at(&self) -> Option<Timestamp> {
        let leads = self.replica.leadership.borrow().role == Role::Leader;
        self.cleaned_at.locked().filter(|_| leads)
    }

    /// Returns the current time for retention, or `None` if this replica is not the leader or its
    /// clock has jumped.
    async fn time_to_clean(&self) -> Option<Timestamp> {
        if self.replica.leadership.borrow().role != Role::Leader {
            return None;
        }
        let (reply, admitted) = oneshot::channel();
        let earlier = self.earlier();
        self.controls.send(ControlRequest::Retain { earlier, reply }).await.ok()?;
        admitted.await.ok().flatten()
    }

    /// Returns a reference time, derived from the log's timestamps, for detecting a forward clock
    /// jump. A correct clock has reached this time or soon will, so a new leader distrusts its
    /// clock if that is far ahead. Returns zero if the log has no usable timestamp.
    fn earlier(&self) -> Timestamp {
        let (segments, config) = (self.replica.log.segments(), self.config());
        let oldest = segments.first().map_or(0, |segment| segment.append_time.0);
        let oldest = self.archived().map_or(oldest, |archive| archive.extent.first_append.0);
        Timestamp(match (config.retention, config.compaction) {
            // The time when the oldest segment expires.
            (Some(retention), None) if oldest != 0 => {
                oldest.saturating_add(i64::try_from(retention.as_millis()).unwrap_or(i64::MAX))
            }
            // A compacted log keeps old segments forever, so the oldest one says little about the
            // current time. Use the append time of the newest closed segment.
            (None, Some(_)) => {
                let latest = segments.iter().rev().nth(1).or(segments.last());
                latest.map_or(0, |segment| segment.append_time.0)
            }
            // If the topic has both retention and compaction, a wrong clock could expire tombstones
            // as well as segments. Use the oldest segment's append time, the most cautious choice,
            // because deleting late is safer than deleting early.
            _ => oldest,
        })
    }
}
