//! The APIs of share groups (KIP-932). `tidelog_queues::share_groups` maps them to queues.
//!
//! Any broker serves `ShareFetch` for any partition, so a client is never redirected. A share
//! session belongs to its connection, and remembers the receipts of the records that it has
//! acquired.

mod fetch;
mod groups;
mod offsets;
mod session;

pub(crate) use fetch::{share_acknowledge, share_fetch};
pub(crate) use groups::{share_group_describe, share_group_heartbeat};
pub(crate) use offsets::{
    alter_share_group_offsets, delete_share_group_offsets, describe_share_group_offsets,
};
pub(crate) use session::SessionSlot;
