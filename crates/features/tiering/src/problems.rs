//! The problems that the background tasks find, which health reports.

use std::collections::BTreeMap;
use std::sync::Mutex;

use tidelog_raft::Partition;
use tidelog_types::RaftGroupId;
use tidelog_types::sync::MutexExt;
use tracing::field::display;
use tracing::{error, info, warn};

use crate::StoreError;

/// The last error of each failing task. The first and the recovery are logged.
#[derive(Debug, Default)]
pub(crate) struct Problems {
    group: Option<RaftGroupId>,
    pub(crate) errors: Mutex<BTreeMap<&'static str, StoreError>>,
}

impl Problems {
    pub(crate) fn of(group: RaftGroupId) -> Self {
        Self { group: Some(group), ..Self::default() }
    }

    pub(crate) fn record<T>(&self, task: &'static str, result: Result<T, StoreError>) -> Option<T> {
        self.set(task, result.as_ref().err());
        result.ok()
    }

    pub(crate) fn clear(&self) {
        self.errors.locked().clear();
    }

    pub(crate) fn all(&self) -> Vec<String> {
        self.errors.locked().iter().map(|(task, err)| line(task, err)).collect()
    }

    fn set(&self, task: &'static str, err: Option<&StoreError>) {
        let before = match err {
            Some(err) => self.errors.locked().insert(task, err.clone()),
            None => self.errors.locked().remove(task),
        };
        let group = self.group.map(display);
        match err {
            _ if before.map(|err| err.is_damage()) == err.map(StoreError::is_damage) => {}
            Some(err) if err.is_damage() => {
                error!(group, task, %err, "an object is damaged: run `tidelog remote check`")
            }
            Some(err) => warn!(group, task, %err, "a task of tiered storage has failed, retrying"),
            None => info!(group, task, "a task of tiered storage works again"),
        }
    }
}

/// Describes the records that a replica has lost from its disk, and may still restore.
pub(crate) fn missing_records(partition: &Partition) -> Option<String> {
    let offsets = partition.restorable_offsets()?;
    Some(format!(
        "the local records at offsets {} to {} are missing, and another replica may have them: see `tidelog cluster health`",
        offsets.start,
        offsets.end.0 - 1
    ))
}

pub(crate) fn line(task: &str, err: &StoreError) -> String {
    let advice = if err.is_damage() { "; run `tidelog remote check --repair`" } else { "" };
    format!("{task} fails: {err}{advice}")
}
