//! Changes to some settings of a queue or a share group, which leave the others as they are when the
//! change is applied. So two concurrent changes of different settings both take effect.

use std::collections::BTreeMap;

use tidelog_state::Rejection;
use tidelog_state::queue::{Delegator, QueueId, QueueSettings};
use tidelog_types::{ErrorCode, GroupName};

use super::QueueTables;
use crate::queues::not_found;

/// A change to the settings that differ between `before` and `after`. Each attribute is a setting.
///
/// The proposer has authorized and checked `after` against `before`. If another change has meanwhile given
/// one of those settings a third value, the proposer must therefore start again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Amendment {
    /// The settings that the proposer has read.
    pub before: QueueSettings,
    /// The same settings with the change.
    pub after: QueueSettings,
    /// The user of the dead-letter target, if that changes.
    pub delegator: Option<Delegator>,
}

impl Amendment {
    /// Returns `current` with the change, or `None` after a conflict.
    fn apply_to(&self, current: &QueueSettings) -> Option<QueueSettings> {
        let Self { before, after, .. } = self;
        let merged = current.with_change(before, after)?;
        (merged == *after || merged.is_consistent()).then_some(merged)
    }
}

impl QueueTables {
    pub(crate) fn amend(&mut self, id: QueueId, amendment: &Amendment) -> Result<(), Rejection> {
        let queue = self.get(id).ok_or_else(|| not_found("the queue was deleted"))?;
        let settings = amendment.apply_to(&queue.settings).ok_or_else(|| {
            let message = format!("queue {} was changed concurrently: try again", queue.name);
            Rejection::new(ErrorCode::ConditionFailed, message)
        })?;
        let is_redirected = settings.dead_letter != queue.settings.dead_letter;
        let queue = self.configure(id, &settings)?;
        if is_redirected {
            queue.delegator.clone_from(&amendment.delegator);
        }
        Ok(())
    }

    pub(crate) fn amend_share_group(
        &mut self,
        group: &GroupName,
        changes: &BTreeMap<String, Option<String>>,
    ) -> Result<(), Rejection> {
        let mut configs = self.share_groups.get(group).cloned().unwrap_or_default();
        for (name, value) in changes {
            match value {
                Some(value) => configs.insert(name.clone(), value.clone()),
                None => configs.remove(name),
            };
        }
        self.configure_share_group(group, &configs)
    }
}
