//! The handlers of the console's pages. Each returns a template in `templates` with its variables.

pub(crate) mod access_changes;
pub(crate) mod balancer;
pub(crate) mod causes;
pub(crate) mod connections;
pub(crate) mod exchanges;
pub(crate) mod groups;
pub(crate) mod keys;
pub(crate) mod mirrors;
pub(crate) mod operations;
pub(crate) mod overview;
pub(crate) mod produce;
pub(crate) mod publish;
pub(crate) mod queue_changes;
mod queue_names;
mod queue_records;
pub(crate) mod queues;
pub(crate) mod records;
pub(crate) mod remote;
pub(crate) mod schema_changes;
pub(crate) mod schemas;
pub(crate) mod seek;
pub(crate) mod topic_changes;
pub(crate) mod topics;
