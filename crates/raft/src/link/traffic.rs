//! Counts a node's proposals, and the requests that its leaders send for them.

use std::sync::atomic::AtomicU64;

#[derive(Debug, Default)]
pub(crate) struct Traffic {
    pub(crate) proposals: AtomicU64,
    pub(crate) with_entries: AtomicU64,
    pub(crate) commit_only: AtomicU64,
    pub(crate) heartbeats: AtomicU64,
}
