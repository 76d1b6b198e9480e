//! The misplaced keys of one partition, under each hash that a topic can have.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};

use tidelog_proto::v1::survey_keys_request::Counted;
use tidelog_types::Offset;
use tidelog_types::batch::{self, BatchError, SharedBatch};
use tidelog_types::partitioner::KeyHash;
use tidelog_types::transaction::AbortedSet;

use crate::limits;
use crate::partition::is_visible;

/// The most keys that are remembered per hash. Under the wrong hash, most keys are misplaced.
const KEYS_MAX: usize = 16_384;

/// What the records below `next` say.
#[derive(Clone, Debug)]
pub(super) struct Findings {
    partition: u32,
    /// The topic's partition count.
    pub(super) partitions: u32,
    pub(super) next: Offset,
    by_hash: [Misplaced; KeyHash::ALL.len()],
}

/// The keys that one hash puts into other partitions.
#[derive(Clone, Debug)]
struct Misplaced {
    hash: KeyHash,
    /// The last record of each key, by the key's digest.
    keys: BTreeMap<u64, Last>,
    /// The last record for which `keys` had no room.
    overflow: Option<Offset>,
}

#[derive(Clone, Copy, Debug)]
struct Last {
    offset: Offset,
    is_tombstone: bool,
    has_empty_key: bool,
}

impl Findings {
    pub(super) fn new(partition: u32, partitions: u32) -> Self {
        let none = |hash| Misplaced { hash, keys: BTreeMap::new(), overflow: None };
        Self { partition, partitions, next: Offset::ZERO, by_hash: KeyHash::ALL.map(none) }
    }

    /// Adds the records of the batches that follow `next`.
    pub(super) fn add_batches(
        &mut self,
        batches: Vec<SharedBatch>,
        aborted: &AbortedSet,
    ) -> Result<(), BatchError> {
        for batch in batches {
            let next = batch.next_offset();
            if is_visible(&batch, aborted) {
                for record in batch::records(&batch.into_bytes(), limits::DECOMPRESSED_BYTES_MAX)? {
                    let record = record?;
                    if let Some(key) = &record.key {
                        self.add(key, record.offset, record.value.is_none());
                    }
                }
            }
            self.next = next;
        }
        Ok(())
    }

    fn add(&mut self, key: &[u8], offset: Offset, is_tombstone: bool) {
        for misplaced in &mut self.by_hash {
            if misplaced.hash.partition(key, self.partitions) == self.partition {
                continue;
            }
            let digest = digest(key);
            if misplaced.keys.len() < KEYS_MAX || misplaced.keys.contains_key(&digest) {
                let last = Last { offset, is_tombstone, has_empty_key: key.is_empty() };
                misplaced.keys.insert(digest, last);
            } else {
                misplaced.overflow = Some(offset);
            }
        }
    }

    /// Forgets the records that retention or a trim has deleted.
    pub(super) fn trim(&mut self, log_start: Offset) {
        for misplaced in &mut self.by_hash {
            misplaced.keys.retain(|_, last| last.offset >= log_start);
            misplaced.overflow.take_if(|offset| *offset < log_start);
        }
    }

    /// The offset of a record that `hash` puts into another partition.
    pub(super) fn misplaced(&self, hash: KeyHash, counted: Counted) -> Option<Offset> {
        let counts = |last: &&Last| match counted {
            Counted::Unspecified | Counted::AllRecords => true,
            Counted::KeyedRecords => !last.has_empty_key,
            Counted::LiveKeys => !last.has_empty_key && !last.is_tombstone,
        };
        let misplaced = self.under(hash);
        misplaced.keys.values().filter(counts).map(|last| last.offset).min().or(misplaced.overflow)
    }

    /// Whether the partition may have a record with `key`, which `hash` puts elsewhere.
    pub(super) fn may_store(&self, hash: KeyHash, key: &[u8]) -> bool {
        let misplaced = self.under(hash);
        misplaced.overflow.is_some() || misplaced.keys.contains_key(&digest(key))
    }

    fn under(&self, hash: KeyHash) -> &Misplaced {
        let found = self.by_hash.iter().find(|misplaced| misplaced.hash == hash);
        found.expect("every hash has findings")
    }
}

fn digest(key: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(key);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HASH: KeyHash = KeyHash::Murmur2;

    /// Keys that do not belong in partition 0 of 2.
    fn foreign_keys() -> impl Iterator<Item = [u8; 4]> {
        (0_u32..).map(u32::to_be_bytes).filter(|key| HASH.partition(key, 2) == 1)
    }

    #[test]
    fn a_deleted_key_is_stored_but_not_live() {
        let (mut findings, key) = (Findings::new(0, 2), foreign_keys().next().unwrap());
        assert!(!findings.may_store(HASH, &key));
        findings.add(&key, Offset(3), false);
        assert_eq!(findings.misplaced(HASH, Counted::LiveKeys), Some(Offset(3)));
        findings.add(&key, Offset(5), true);
        assert_eq!(findings.misplaced(HASH, Counted::LiveKeys), None);
        assert_eq!(findings.misplaced(HASH, Counted::KeyedRecords), Some(Offset(5)));
        assert!(findings.may_store(HASH, &key));
    }

    #[test]
    fn keys_beyond_the_limit_count_until_they_are_trimmed() {
        let mut findings = Findings::new(0, 2);
        for (offset, key) in (0..).zip(foreign_keys().take(KEYS_MAX + 1)) {
            findings.add(&key, Offset(offset), false);
        }
        let last = Offset(KEYS_MAX as u64);
        findings.trim(last);
        assert_eq!(findings.misplaced(HASH, Counted::LiveKeys), Some(last));
        assert!(findings.may_store(HASH, b"any key"));
        findings.trim(last.next());
        assert_eq!(findings.misplaced(HASH, Counted::AllRecords), None);
    }
}
