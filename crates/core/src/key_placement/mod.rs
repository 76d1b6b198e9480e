//! Keeps each key in one partition wherever an answer depends on that: under `key.index`, and under an
//! ordered queue.
//!
//! Producers choose partitions themselves, and their default hashes differ. A partition's leader
//! refuses a key that the topic's `key.hash` puts elsewhere. This module gives a topic that config, and
//! deals with the records from before it.
//!
//! | Module | Job |
//! |---|---|
//! | `findings` | the misplaced keys of one partition, under each hash |
//! | `survey` | the leader's task that reads a partition for them |
//! | `census` | asks the leaders of all partitions of a topic |
//! | `adoption` | checks a topic that gets an index or an ordered queue, and chooses its hash |
//! | `confirmation` | records in the metadata that an indexed topic has no misplaced key |
//! | `tombstones` | lets a misplaced key be deleted where it is stored |
//! | `review` | lists the topics that an upgrade leaves without these guarantees |
//!
//! # Invariants
//!
//! - A topic is confirmed only by a census that began after every leader enforced the hash.
//! - A read by key trusts one partition only in a confirmed topic. Otherwise it asks all (`locate`).

mod adoption;
mod census;
mod confirmation;
mod findings;
mod review;
mod survey;
mod tombstones;

use tidelog_metadata::Topic;
use tidelog_types::RaftGroupId;

pub(crate) use self::adoption::adopt_hash_for_index;
pub use self::adoption::enforce_key_hash;
pub use self::confirmation::confirm_in_background;
pub(crate) use self::review::review_stored_topics;
pub(crate) use self::survey::survey_keys;
pub use self::tombstones::first_unstored;
pub(crate) use self::tombstones::validate_tombstones;
use crate::tasks::{Mailboxes, Tasks};

/// A broker's tasks that check where keys are stored.
#[derive(Debug, Default)]
pub(crate) struct PlacementChecks {
    surveys: Mailboxes<RaftGroupId, survey::Query>,
    /// By the name of the hash, and the topic's first partition.
    confirmations: Tasks<(&'static str, RaftGroupId)>,
}

/// Says how to get a topic in which each key has one partition.
pub fn copy_advice(topic: &Topic) -> String {
    let own = topic.configs.key_hash();
    let copy = format!(
        "move the records with `tidelog topic copy {} NEW --partitions {} --partitioner {}`",
        topic.name,
        topic.partitions.len(),
        own.unwrap_or_default().name()
    );
    match own {
        Some(_) => copy,
        None => format!(
            "{copy} (or crc32, if librdkafka's default partitioner wrote last), and give all producers \
             that hash (murmur2 is partitioner=murmur2_random in librdkafka)"
        ),
    }
}
