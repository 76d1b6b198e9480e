//! `tidelog topic`: creates, lists, describes, configures and deletes topics. Export, import, copy
//! and restore are in `tidelog-admin-transfer`.

pub mod add_partitions;
mod args;
pub mod config;
pub mod create;
pub mod defaults;
pub mod delete;
pub mod describe;
pub mod list;
mod load;
pub mod mode;
mod planned_move;
pub mod replication_factor;
mod selector;
pub mod trim;
mod view;

pub use args::{
    AddPartitionsArgs, ConfigArgs, ConfigChanges, CreateArgs, DeleteArgs, DescribeArgs, ListArgs,
    ModeArgs, SetReplicationFactorArgs, TrimArgs,
};
pub use load::describe;
pub use load::describe_with_offsets;
pub use planned_move::{MOVES, Move};
pub(crate) use view::PartitionView;
pub use view::TopicView;
