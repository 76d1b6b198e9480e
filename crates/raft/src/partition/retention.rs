//! Deletes a partition's old records by age and by size.

use tidelog_types::sync::MutexExt;
use tidelog_types::{Offset, Timestamp};
use tokio::sync::oneshot;

use super::Partition;
use super::sequencing::requests::ControlRequest;
use super::settings::{LatestConfigs, PartitionConfig};
use crate::replica::leadership::Role;

impl Partition {
    /// Applies retention. Every replica rolls its active segment once all records in it have
    /// expired at the local time `here`. The leader also trims expired segments. A trim is
    /// irreversible, so the leader checks it against the latest configuration from `latest`.
    pub(crate) async fn retain(&self, latest: &LatestConfigs, here: Timestamp) {
        let (config, log) = (self.config(), &self.replica.log);
        // Mark the active segment to be rolled if it has expired. The roll happens only when the
        // next entry is appended, so in an idle partition the leader must append an entry itself.
        let lag_max = config.compaction.and_then(|policy| policy.lag_max);
        let age = config.retention.into_iter().chain(lag_max).min();
        let lacks_entry = age.is_some_and(|age| log.roll_expired(age, here));
        if !log.has_closed() && config.compaction.is_none() && !lacks_entry {
            return;
        }
        let now = self.time_to_clean().await;
        *self.cleaned_at.locked() = now;
        if self.replica.leadership.borrow().role != Role::Leader {
            return;
        }
        // If the clock has jumped ahead, don't delete by age. Apply only the size limit.
        let by = now.unwrap_or(Timestamp(i64::MIN));
        let due = |config: PartitionConfig| {
            let to = log.retention(by, config.retention, config.retention_bytes);
            to.filter(|to| *to > self.progress.borrow().log_start)
        };
        let to = match due(config) {
            Some(_) => latest.of(self).await.and_then(due),
            None => None,
        };
        // If only a roll is needed, ask to advance the log start offset to 0. That deletes nothing,
        // but appends an entry, which rolls the segment.
        if let Some(to) = to.or((lacks_entry && now.is_some()).then_some(Offset::ZERO))
            && let Err(err) = self.trim(to).await
        {
            // The next retention check retries, here or on the partition's next leader.
            tracing::debug!(group = %self.replica.group, %err, "cannot apply retention");
        }
    }

    /// Returns the wall-clock time that the last [`Partition::retain`] used, or `None` on a
    /// follower. Compaction reuses this time instead of checking the clock for a jump again. Each
    /// such check moves the last trusted time forward, so extra checks would shorten the protection
    /// against a clock that has jumped ahead.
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

    /// Estimates from the log a time that a correct clock has reached or will soon reach. A new
    /// leader compares its clock with this time to detect a forward jump. Returns zero if the log
    /// gives no hint.
    fn earlier(&self) -> Timestamp {
        let (segments, config) = (self.replica.log.segments(), self.config());
        let oldest = segments.first().map_or(0, |segment| segment.append_time.0);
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
            // If the topic has both retention and compaction, the same clock check also expires
            // tombstones. Use the earliest time, because deleting late is safer than deleting
            // early.
            _ => oldest,
        })
    }
}
