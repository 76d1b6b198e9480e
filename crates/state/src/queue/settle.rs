//! The ways in which a lease ends: a worker settles the record, or the lease times out.

use tidelog_types::queue::ERROR_BYTES_MAX;
use tidelog_types::{Offset, Timestamp, canary};

use super::backlog::after;
use super::{Backlog, DeathReason, Entry, EntryState, LeaseId, Overflow, RecordInfo};

/// The number of deliveries after which immediate retries slow down. Each one is a Raft entry, so
/// a worker that requeues in a loop would otherwise fill the disk.
const FREE_RETRIES: u32 = 10;

/// The longest delay that such a loop gets.
const LOOP_DELAY_MS_MAX: u64 = 1_000;

/// The most dying records that keep their error text. This bounds the table while the dead-letter
/// target refuses writes.
const ERROR_TEXTS_MAX: usize = 4_096;

/// What a worker does with a leased record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Finishes the record.
    Ack,
    /// Gives the record back after a failure, which counts against the delivery limit.
    Retry {
        /// The delay before the next delivery. The default is the queue's backoff.
        delay_ms: Option<u64>,
        /// The error, for the dead letter.
        error: String,
    },
    /// Gives the record back without counting a failure.
    Release {
        /// The delay before the next delivery.
        delay_ms: u64,
    },
    /// Gives back a record that never reached a worker. It does not count as delivered.
    Return,
    /// Dead-letters the record.
    Reject {
        /// The error, for the dead letter.
        error: String,
    },
    /// Makes the lease end this long from now.
    Renew {
        /// The new duration.
        lease_ms: u64,
    },
    /// Like [`Action::Renew`], but also resumes a lease that has ended in a failure, wherever a late
    /// ack would be accepted. That failure no longer counts, because its delivery continues.
    Reclaim {
        /// The new duration.
        lease_ms: u64,
    },
}

/// The result of an [`Action`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettleOutcome {
    /// The action took effect.
    Applied,
    /// The record was already finished, perhaps by an earlier attempt of the same call.
    Finished,
    /// The lease has ended, and the action had no effect.
    LeaseLost,
}

impl Backlog {
    /// Applies a worker's action to the record that it leased under `lease`.
    pub fn settle(
        &mut self,
        offset: Offset,
        lease: LeaseId,
        action: &Action,
        now: Timestamp,
    ) -> SettleOutcome {
        let Some(entry) = self.table.entries.get(&offset) else {
            let is_finished = offset < self.table.cursor;
            return if is_finished { SettleOutcome::Finished } else { SettleOutcome::LeaseLost };
        };
        if !self.accepts(entry, lease, action) {
            return SettleOutcome::LeaseLost;
        }
        let mut entry = entry.clone();
        match action {
            Action::Ack => self.set(offset, None),
            Action::Retry { delay_ms, error } => self.fail(offset, entry, *delay_ms, error, now),
            Action::Release { delay_ms } => self.release(offset, entry, *delay_ms, now),
            Action::Return => {
                entry.deliveries = entry.deliveries.saturating_sub(1);
                (entry.lease, entry.state) = (LeaseId(0), EntryState::Available);
                self.set(offset, Some(entry));
            }
            Action::Reject { error } => {
                entry.failures = entry.failures.saturating_add(1);
                self.kill(offset, entry, DeathReason::Rejected, error, now);
            }
            Action::Renew { lease_ms } | Action::Reclaim { lease_ms } => {
                entry.failures = entry.failures.saturating_sub((!entry.is_leased()).into());
                entry.state = EntryState::Leased(after(now, *lease_ms));
                self.set(offset, Some(entry));
            }
        }
        SettleOutcome::Applied
    }

    /// An ack or a reclaim may come after its lease has timed out, as long as the record was not
    /// leased again. An ordered queue refuses even that, because the record could overtake an
    /// earlier one of the same lease. A share group refuses it because KIP-932 does.
    fn accepts(&self, entry: &Entry, lease: LeaseId, action: &Action) -> bool {
        let may_be_late = matches!(action, Action::Ack | Action::Reclaim { .. })
            && entry.deliveries > 0
            && !self.queue.settings.ordered
            && !self.queue.is_of_share_group()
            && !matches!(entry.state, EntryState::Dying { .. });
        (entry.lease == lease || canary!(StaleLeaseAccepted)) && (entry.is_leased() || may_be_late)
    }

    pub(super) fn time_out(&mut self, offset: Offset, now: Timestamp) {
        self.fail(offset, self.table.entries[&offset].clone(), Some(0), "the lease timed out", now);
    }

    /// Decides on a dying record again, under the current settings. It becomes available if the limit
    /// that it exceeded is gone, and is dropped if the queue now discards it. Returns whether it still
    /// needs a dead letter.
    pub fn reconsider(&mut self, record: &RecordInfo) -> bool {
        let Some(entry) = self.table.entries.get(&record.offset) else { return false };
        let EntryState::Dying { reason, since, .. } = entry.state else { return false };
        let settings = &self.queue.settings;
        let expires = self.expiry_of(&RecordInfo { timestamp: entry.timestamp, ..*record });
        let is_spared = match reason {
            DeathReason::Rejected => false,
            DeathReason::DeliveryLimit => {
                settings.delivery_limit.is_none_or(|limit| u64::from(entry.failures) < limit)
            }
            DeathReason::Expired => {
                expires != entry.expires && expires.is_none_or(|time| time > since)
            }
            DeathReason::MaxLength => {
                settings.overflow == Overflow::Reject
                    || settings.length_max.or(settings.length_bytes_max).is_none()
            }
        };
        if is_spared {
            let key = record.key.filter(|_| settings.ordered);
            let entry = Entry {
                state: EntryState::Available,
                lease: LeaseId(0),
                expires,
                key,
                ..entry.clone()
            };
            self.set(record.offset, Some(entry));
        } else if settings.discards(reason) {
            self.drop_record(record.offset, reason.into());
        } else {
            return true;
        }
        false
    }

    /// Dead-letters a record that no worker has.
    pub(super) fn give_up(&mut self, offset: Offset, reason: DeathReason, now: Timestamp) {
        self.kill(offset, self.table.entries[&offset].clone(), reason, "", now);
    }

    fn fail(
        &mut self,
        offset: Offset,
        mut entry: Entry,
        delay_ms: Option<u64>,
        error: &str,
        now: Timestamp,
    ) {
        entry.failures = entry.failures.saturating_add(1);
        let settings = &self.queue.settings;
        if settings.delivery_limit.is_some_and(|limit| u64::from(entry.failures) >= limit) {
            return self.kill(offset, entry, DeathReason::DeliveryLimit, error, now);
        }
        let delay_ms = delay_ms.unwrap_or_else(|| settings.backoff_ms(entry.failures));
        self.release(offset, entry, delay_ms, now);
    }

    fn release(&mut self, offset: Offset, mut entry: Entry, delay_ms: u64, now: Timestamp) {
        let loops = entry.deliveries.checked_sub(FREE_RETRIES);
        let loop_delay_ms = loops.map_or(0, |loops| (1 << loops.min(10)).min(LOOP_DELAY_MS_MAX));
        entry.state = match delay_ms.max(loop_delay_ms) {
            0 => EntryState::Available,
            delay_ms => EntryState::Waiting(after(now, delay_ms)),
        };
        self.set(offset, Some(entry));
    }

    fn kill(
        &mut self,
        offset: Offset,
        mut entry: Entry,
        reason: DeathReason,
        error: &str,
        now: Timestamp,
    ) {
        if self.queue.settings.discards(reason) || canary!(DeadLetterDropped) {
            return self.drop_record(offset, reason.into());
        }
        let bytes_max = if self.index.dying.len() < ERROR_TEXTS_MAX { ERROR_BYTES_MAX } else { 0 };
        let end = (0..=bytes_max.min(error.len())).rfind(|end| error.is_char_boundary(*end));
        let error = error[..end.unwrap_or_default()].into();
        entry.state = EntryState::Dying { reason, since: now, error };
        self.set(offset, Some(entry));
    }
}
