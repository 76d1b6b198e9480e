//! One module per command. Each defines its own arguments and a function that runs it.

pub(crate) mod acl;
pub(crate) mod apply;
pub mod backup;
pub(crate) mod cluster;
pub(crate) mod consume;
pub(crate) mod context;
pub(crate) mod debug;
pub(crate) mod doctor;
pub(crate) mod dump;
pub(crate) mod group;
pub(crate) mod key;
pub(crate) mod man;
pub(crate) mod partition;
pub(crate) mod produce;
pub(crate) mod queue;
pub(crate) mod quota;
pub(crate) mod schema;
pub(crate) mod security;
pub(crate) mod server;
pub(crate) mod tail;
pub(crate) mod token;
pub(crate) mod topic;
pub(crate) mod transaction;
pub(crate) mod user;
pub(crate) mod version;
pub(crate) mod why;
