//! Accounts for the records that leave a backlog without an ack: as drops, or as dead letters.

use tidelog_types::queue::DropReason;
use tidelog_types::{CollectTree, Offset};

use super::{Backlog, DEAD_LETTERED_MAX, History, TableChange};

impl Backlog {
    /// Adds `count` dropped records to the counter of `reason`.
    pub fn count_drops(&mut self, reason: DropReason, count: u64) {
        if count > 0 {
            let total = self.history_mut().drops.entry(reason).or_default();
            *total = total.saturating_add(count);
        }
    }

    /// Counts a record whose key belongs in another partition.
    pub fn count_misplaced(&mut self) {
        self.history_mut().misplaced += 1;
    }

    /// Finishes an unfinished record, and counts it as dropped.
    pub fn drop_record(&mut self, offset: Offset, reason: DropReason) {
        if self.table.entries.contains_key(&offset) {
            self.set(offset, None);
            self.count_drops(reason, 1);
        }
    }

    /// Whether the queue knows that it has dead-lettered a record, and no worker has finished that
    /// record since.
    #[must_use]
    pub fn has_dead_lettered(&self, offset: Offset) -> bool {
        self.table.dead_lettered.contains(&offset) || self.index.dying.contains(&offset)
    }

    /// Returns the changes to the history since the last call. With `always`, returns the history
    /// even if it has not changed. The change needs the feature level `protection`, and must follow
    /// that of [`Backlog::take_change`].
    pub fn take_history_change(&mut self, always: bool) -> Option<TableChange> {
        let is_changed =
            std::mem::take(&mut self.is_history_changed) || !self.changed_dead_lettered.is_empty();
        (is_changed || always).then(|| TableChange::UpdateHistory {
            queue: self.queue.id,
            history: Box::new(self.table.history.clone()),
            dead_lettered: std::mem::take(&mut self.changed_dead_lettered)
                .into_iter()
                .map(|offset| (offset, self.table.dead_lettered.contains(&offset)))
                .collect_tree(),
        })
    }

    pub(super) fn history_mut(&mut self) -> &mut History {
        self.is_history_changed = true;
        &mut self.table.history
    }

    pub(super) fn remember_dead_letter(&mut self, offset: Offset) {
        if self.table.dead_lettered.insert(offset) {
            self.toggle_dead_lettered(offset);
        }
        if self.table.dead_lettered.len() > DEAD_LETTERED_MAX
            && let Some(oldest) = self.table.dead_lettered.first()
        {
            self.forget_dead_letter(*oldest);
        }
    }

    pub(super) fn forget_dead_letter(&mut self, offset: Offset) {
        if self.table.dead_lettered.remove(&offset) {
            self.toggle_dead_lettered(offset);
        }
    }

    /// Two changes of an offset cancel out. That bounds the set while it is not replicated.
    fn toggle_dead_lettered(&mut self, offset: Offset) {
        if !self.changed_dead_lettered.remove(&offset) {
            self.changed_dead_lettered.insert(offset);
        }
    }
}
