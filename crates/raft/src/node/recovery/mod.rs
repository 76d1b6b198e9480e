//! Detects and recovers from data loss, from the mildest case to the worst:
//!
//! - [`scrub`] finds corruption, and [`repair`] restores the data from other replicas.
//! - [`prefix_repair`] restores lost first segments, and [`rebuild`] an only replica's checkpoint.
//! - [`power_loss`] catches up replicas that acked entries before syncing them.
//! - [`divergence`] replaces committed entries that an operator has given up.
//! - [`unsafe_recovery`] continues from one replica after a majority is permanently lost.
//!
//! A replica that is being recovered stays out of its Raft group until its log is complete, so that
//! it cannot elect a leader that lacks committed entries.

pub(super) mod divergence;
pub(super) mod power_loss;
pub(super) mod prefix_repair;
mod rebuild;
pub(crate) mod repair;
pub(crate) mod scrub;
mod segment_repair;
pub(crate) mod unsafe_recovery;
