//! The rules, one per file.

pub(crate) mod aborted_read;
pub(crate) mod at_least_once;
pub(crate) mod committed_offset;
pub(crate) mod duplicate_write;
pub(crate) mod fenced_commit;
pub(crate) mod lost_write;
pub(crate) mod offset_identity;
pub(crate) mod one_owner;
pub(crate) mod poll_order;
pub(crate) mod torn_transaction;
