//! Topics: their creation, configs and deletion, and their description for clients.
//!
//! | Module | Job |
//! |---|---|
//! | `changes` | changes one topic, for every protocol |
//! | `native` | the gRPC calls that use it |
//! | `trim` | deletes the records before an offset |
//! | `metadata` | describes and lists topics and brokers |

pub(crate) mod changes;
pub(crate) mod metadata;
mod native;
mod trim;
