//! Everything that was sent, acknowledged and read in one test run. An audit checks this history
//! for lost, duplicated or reordered records.

use super::{Ack, Read, Verdict, rules};

/// The records that were sent, acked and read in one run.
///
/// Invariants:
/// - producer ids and sequence numbers start at zero and have no gaps;
/// - `reads` is one complete read of every partition from its first offset, made after the last
///   ack, with each partition's records in the order they were read;
/// - each list in `sightings` holds the records that one reader saw in one partition during the
///   run, in the order it saw them.
#[derive(Clone, Debug, Default)]
pub struct Ledger {
    /// How many records each producer sent: producer `p` sent the sequences `0..sent[p]`.
    pub sent: Vec<u64>,
    /// The acks of all producers.
    pub acks: Vec<Ack>,
    /// The records returned by the final, complete read.
    pub reads: Vec<Read>,
    /// The records that other readers saw during the run, one list per reader and partition.
    pub sightings: Vec<Vec<Read>>,
}

impl Ledger {
    /// Compares the acks, and the records that readers saw during the run, with the final read of
    /// the whole topic.
    ///
    /// `expected` returns the hash that a record's content should have. It is needed for records
    /// that were stored but never acked, because no ack holds their hash.
    ///
    /// Sorts the lists in place and allocates about 24 more bytes per record.
    pub fn check(&mut self, expected: impl Fn(super::RecordId) -> u64) -> Verdict {
        let mut verdict = Verdict {
            sent: self.sent.iter().sum(),
            acked: self.acks.len() as u64,
            read: self.reads.len() as u64,
            ..Verdict::default()
        };
        // Check for offset gaps before sorting the records below, because these checks need the
        // order in which the records were read.
        rules::density(&self.reads, &mut verdict);
        for seen in &self.sightings {
            rules::continuity(seen, &mut verdict);
        }
        self.reads.sort_by_key(|r| (r.partition, r.offset));
        self.acks.sort_unstable_by_key(|a| (a.partition, a.offset));

        let mut locations = rules::locations(&self.reads);
        rules::uniqueness(&locations, &mut verdict);
        locations.dedup_by_key(|location| location.0);
        rules::durability(&self.acks, &self.reads, &locations, &mut verdict);
        rules::origin(&self.sent, &self.acks, &self.reads, &expected, &mut verdict);
        rules::producer_order(&self.reads, &mut verdict);
        rules::time_order(&self.acks, &mut verdict);
        for seen in &self.sightings {
            rules::permanence(seen, &self.reads, &mut verdict);
        }
        verdict
    }
}
