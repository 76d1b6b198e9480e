//! The durability that an acknowledgement guarantees for a topic's records.

/// How durably a majority of a partition's replicas must store a record before it is acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Durability {
    /// Synced to disk. The record survives a simultaneous power loss on all machines.
    #[default]
    Fsync,
    /// Written to the page cache, and synced about a second later. The record survives a
    /// simultaneous crash of all broker processes, and a power loss on any minority of the
    /// machines.
    Replicated,
}
