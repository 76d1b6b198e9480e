//! Topics: their creation, configs and deletion, and their description for clients.
//!
//! | Module | Job |
//! |---|---|
//! | `changes` | changes one topic, for every protocol |
//! | `rounds` | runs the changes of one request concurrently |
//! | `native` | the gRPC calls that use both |
//! | `trim` | deletes the records before an offset |
//! | `metadata` | describes and lists topics and brokers |

pub mod changes;
pub(crate) mod metadata;
mod native;
pub mod risks;
pub(crate) mod rounds;
mod trim;
