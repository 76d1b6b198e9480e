//! A Raft group's storage, as openraft sees it.
//!
//! [`log_store`] stores entries in the Raft group's log and votes in the node's `votes.log`.
//! [`applier`] applies committed entries to one of the three [`machines`], and uses the log's
//! checkpoints as snapshots. [`log_start`] says which records must be on the disk, and
//! [`space_budget`] how much room there is for copies.
//!
//! openraft stops permanently on any storage error. That is right for a failed fsync, but a full
//! disk or a corrupt segment can be fixed, so in those cases the store waits instead of failing.

pub(crate) mod applier;
pub(crate) mod completion;
pub(crate) mod disk_space;
pub(crate) mod entry;
pub(crate) mod group_changes;
pub(crate) mod log_start;
pub(crate) mod log_store;
pub(crate) mod machines;
pub(crate) mod membership_codec;
#[cfg(test)]
mod order;
pub(crate) mod space_budget;
#[cfg(test)]
mod suite;
pub(crate) mod suspect;
pub(crate) mod tier;
