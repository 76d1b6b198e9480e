//! When a read finds corruption, reports it to the scrubber, the task that verifies and repairs
//! logs.

use tidelog_log as log;
use tidelog_types::{LogIndex, RaftGroupId};
use tokio::sync::mpsc;

/// A segment in which a reader found corruption.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Suspect {
    pub(crate) group: RaftGroupId,
    pub(crate) segment: LogIndex,
}

impl Suspect {
    /// If `err` indicates corruption, asks the scrubber to check that segment immediately.
    pub(crate) fn report(suspects: &mpsc::Sender<Self>, group: RaftGroupId, err: &log::Error) {
        let (log::Error::Corrupt { path, .. } | log::Error::Io { path, .. }) = err else { return };
        if !err.is_damage() {
            return;
        }
        let first = path.file_stem().and_then(|stem| stem.to_str()?.parse().ok());
        if let Some(segment) = first.map(LogIndex) {
            // If the queue is full or the node is stopping, drop the report. The scrubber's next
            // periodic pass finds the corruption anyway.
            let _ = suspects.try_send(Self { group, segment });
        }
    }
}
