//! Reads for consumers, in any protocol.
//!
//! | Module | Job |
//! |---|---|
//! | `reader` | streams the batches of a local replica: the leader, or a follower in the consumer's rack |
//! | `records` | `FetchRecords`, which decodes them for the client, on any broker |
//! | `offsets` | `ListOffsets` |
//! | `lookup` | the offset lookups of Kafka clients |
//! | `sessions` | the ids and the memory of their fetch sessions |

pub(crate) mod lookup;
pub(crate) mod offsets;
pub mod reader;
pub mod records;
pub(crate) mod sessions;
