//! The cluster's id and its size limits, which several state machines need.

/// The maximum number of topics in a cluster, including those being deleted.
pub const TOPICS_MAX: usize = 100_000;

/// The maximum number of partitions in a cluster, including those being deleted.
pub const PARTITIONS_MAX: usize = 200_000;

/// The cluster id, generated once at bootstrap and displayed as a UUID.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Debug, derive_more::Display,
)]
#[debug("{self}")]
#[display("{}", tidelog_types::TopicId(*_0))]
pub struct ClusterId(pub u128);

stored! {
    struct ClusterId(_);
}
