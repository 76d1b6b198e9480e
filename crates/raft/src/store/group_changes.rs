//! Records which consumer groups of a coordinator change, so that no task has to scan them all.

use std::collections::BTreeMap;
use std::sync::Mutex;

use tidelog_state::group::GROUPS_MAX;
use tidelog_types::GroupName;
use tidelog_types::sync::MutexExt;

use crate::Signals;

/// What has changed in a consumer group. A later variant includes the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GroupChange {
    /// Its committed or staged offsets.
    Offsets,
    /// Its members, their subscriptions or their assignment.
    Members,
}

#[derive(Debug, Default)]
pub(crate) struct GroupChanges {
    /// Wakes the members that wait for their group.
    pub(crate) signals: Signals<GroupName>,
    /// The changes that the leader has not taken yet. `None` stands for all groups.
    untaken: Mutex<Option<BTreeMap<GroupName, GroupChange>>>,
}

impl GroupChanges {
    pub(crate) fn record(&self, group: &GroupName, change: GroupChange) {
        let mut untaken = self.untaken.locked();
        // A former leader no longer takes the changes.
        untaken.take_if(|groups| groups.len() >= GROUPS_MAX);
        if let Some(groups) = &mut *untaken {
            let known = groups.entry(group.clone()).or_insert(change);
            *known = change.max(*known);
        }
    }

    pub(crate) fn record_all(&self) {
        *self.untaken.locked() = None;
        self.signals.notify_all();
    }

    pub(crate) fn take(&self) -> Option<BTreeMap<GroupName, GroupChange>> {
        self.untaken.locked().replace(BTreeMap::new())
    }
}
