//! `KeyService`: conditional appends, and reads by key.
//!
//! Any broker accepts a call, finds the key's partition and forwards the call to its leader
//! (`route`). Values stay in the log. The [index](tidelog_core::index) has their offsets.
//!
//! # Appends
//!
//! `append` checks a request on its own. In the partition's [gate](tidelog_core::gate), `batch` then takes
//! all waiting appends, looks up their keys and ids, and evaluates their conditions in order
//! (`decision`). It writes the accepted records as one batch, which the sequencer refuses unless it
//! starts exactly where the log ended when the gate looked. So a decision takes effect only on the
//! state that it was made for, whatever happened to the leadership in between.
//!
//! # Reads
//!
//! A read confirms the leadership with a quorum, waits until the index reaches the high watermark,
//! and loads the records (`view`). `freshness` handles tokens, and `watch` combines a scan with
//! ordinary fetches.
//!
//! Without versions, producers choose the partitions. `key_placement` makes them agree, and `locate` guards
//! the reads of a topic in which they may not have.
//!
//! # Invariants
//!
//! - Two appends never both succeed against one version of a key.
//! - A conflict reports a state that was current at some time during the call.
//! - Within the deduplication window, an id is written at most once.
//! - A read that names no partition fails rather than ignore a newer record in another partition.
//! - A read by key trusts one partition only if the metadata confirms that the topic has no misplaced key.
//! - The index holds only committed records, and can always be rebuilt from the log.

// Proving that a future is `Send` walks through openraft's types, which exceeds the default of 128.
#![recursion_limit = "256"]

mod append;
mod batch;
mod decision;
mod freshness;
mod locate;
mod read;
mod route;
mod scan;
mod service;
mod view;
mod watch;

pub(crate) use self::append::append;
pub(crate) use self::freshness::wait_for_group;
pub(crate) use self::read::{get, history};
pub(crate) use self::scan::scan;
pub use self::service::KeyCalls;
pub use self::watch::watch_keys;

/// Quotes a key in a message.
fn quoted(key: &[u8]) -> String {
    const BYTES_MAX: usize = 100;
    let more = if key.len() > BYTES_MAX { "..." } else { "" };
    format!("{:?}{more}", String::from_utf8_lossy(&key[..key.len().min(BYTES_MAX)]))
}
