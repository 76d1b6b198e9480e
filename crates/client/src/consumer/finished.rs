//! The finished records behind a committed offset, which a runner hands to a partition's next owner.
//!
//! A runner finishes records out of order, and an offset cannot pass the first unfinished one. Waiting
//! for those would take minutes behind a hot or failing key. So the last commit before a release
//! carries them in its metadata:
//!
//! ```text
//! tidelog-finished-1:<cluster id>:<topic id>:<offset>:<leader epoch>:<base64>
//!
//! base64:  varint gap, ...   the distance to each unfinished record from the one before, starting
//!                            at the offset; the last gap leads to the end of the finished records
//! ```
//!
//! Skipping a record must never lose it. So the list applies only to the same cluster, topic and
//! committed offset, and not to records from a later leader, which may have reused the offsets after an
//! unsafe recovery. A reset of the group's offsets clears it.

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use tidelog_types::Offset;

const FORMAT: &str = "tidelog-finished-1";

/// With the other fields, the text of this many bytes fits the 4,096 bytes of a commit's metadata.
const BYTES_MAX: usize = 2_900;

/// The most unfinished records that fit, unless they are 16,384 or more offsets apart.
pub(crate) const UNFINISHED_MAX: usize = BYTES_MAX / 2 - 10;

/// Says that every record below `end` is finished, except for the listed ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Finished {
    /// In ascending order, and all below `end`.
    unfinished: Vec<Offset>,
    end: Offset,
    /// The leader epoch of the last record below `end`, or a later one.
    leader_epoch: i32,
}

impl Finished {
    pub(super) fn new(
        unfinished: impl Iterator<Item = Offset>,
        end: Offset,
        leader_epoch: i32,
    ) -> Self {
        Self { unfinished: unfinished.collect(), end, leader_epoch }
    }

    /// Adds the part of `earlier` that lies behind this list's end.
    pub(super) fn extended_by(mut self, earlier: Option<&Self>) -> Self {
        // Under a newer epoch, the earlier list could cover records that it has never seen.
        if let Some(earlier) = earlier.filter(|earlier| earlier.end > self.end) {
            self.unfinished.extend(earlier.unfinished.iter().filter(|offset| **offset >= self.end));
            (self.end, self.leader_epoch) = (earlier.end, earlier.leader_epoch);
        }
        self
    }

    pub(super) const fn leader_epoch(&self) -> i32 {
        self.leader_epoch
    }

    pub(super) fn contains(&self, offset: Offset, leader_epoch: i32) -> bool {
        offset < self.end
            && leader_epoch <= self.leader_epoch
            && self.unfinished.binary_search(&offset).is_err()
    }

    pub(super) fn has_any_from(&self, first: Offset) -> bool {
        self.end.0.saturating_sub(first.0) > self.unfinished.len() as u64
    }

    /// Returns the metadata for a commit of `committed`. If the list is too long, the last finished
    /// records are left out.
    pub(super) fn encode(&self, scope: &str, committed: Offset) -> String {
        let (mut bytes, mut previous) = (Vec::new(), committed);
        for offset in self.unfinished.iter().chain([&self.end]) {
            let mut gap = offset.0 - std::mem::replace(&mut previous, *offset).0;
            while gap >= 0x80 {
                bytes.push(gap as u8 | 0x80);
                gap >>= 7;
            }
            bytes.push(gap as u8);
            if bytes.len() >= BYTES_MAX {
                break;
            }
        }
        format!(
            "{FORMAT}:{scope}:{committed}:{}:{}",
            self.leader_epoch,
            STANDARD_NO_PAD.encode(bytes)
        )
    }

    /// Reads a commit's metadata. Returns `None` for any text that `encode` has not written for the
    /// same scope and offset.
    pub(super) fn decode(metadata: &str, scope: &str, committed: Offset) -> Option<Self> {
        let rest = metadata.strip_prefix(&format!("{FORMAT}:{scope}:{committed}:"))?;
        let (leader_epoch, text) = rest.split_once(':')?;
        let (mut offsets, mut at) = (Vec::new(), committed.0);
        for varint in STANDARD_NO_PAD.decode(text).ok()?.split_inclusive(|byte| *byte < 0x80) {
            let is_whole = varint.len() <= 9 && varint.last().is_some_and(|byte| *byte < 0x80);
            let add = |gap: u64, byte: &u8| gap << 7 | u64::from(byte & 0x7f);
            at = at.checked_add(varint.iter().rev().fold(0, add)).filter(|_| is_whole)?;
            offsets.push(Offset(at));
        }
        Some(Self {
            end: offsets.pop()?,
            unfinished: offsets,
            leader_epoch: leader_epoch.parse().ok()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SCOPE: &str = "11111111-1111-4111-8111-111111111111:22222222-2222-4222-8222-222222222222";

    fn finished(unfinished: impl IntoIterator<Item = u64>, end: u64) -> Finished {
        Finished::new(unfinished.into_iter().map(Offset), Offset(end), 3)
    }

    #[test]
    fn the_format_is_stable() {
        let text = "tidelog-finished-1:c:t:10:3:AAKgAgE";
        assert_eq!(finished([10, 12, 300], 301).encode("c:t", Offset(10)), text);
        assert_eq!(Finished::decode(text, "c:t", Offset(10)), Some(finished([10, 12, 300], 301)));
    }

    #[test]
    fn a_list_applies_only_to_its_own_records() {
        let list = finished([10, 12], 14);
        let text = list.encode(SCOPE, Offset(10));
        assert_eq!(Finished::decode(&text, "other", Offset(10)), None);
        assert_eq!(Finished::decode(&text, SCOPE, Offset(9)), None);
        let skipped =
            |epoch| Vec::from_iter((10..20).filter(|at| list.contains(Offset(*at), epoch)));
        assert_eq!((skipped(3), skipped(4)), (vec![11, 13], vec![]));
        for tail in ["", "3:", "3:gA", "x:AA", "3:!", "3://////////////8B"] {
            assert_eq!(
                Finished::decode(&format!("{FORMAT}:s:0:{tail}"), "s", Offset(0)),
                None,
                "{tail}"
            );
        }
    }

    #[test]
    fn a_list_that_is_too_long_loses_only_finished_records() {
        let base = i64::MAX as u64 / 2;
        for (count, gap, fits) in [(UNFINISHED_MAX as u64, 16_383, true), (5_000, 200, false)] {
            let list = finished((0..count).map(|n| base + n * gap), base + count * gap);
            let text = list.encode(SCOPE, Offset(base));
            let read = Finished::decode(&text, SCOPE, Offset(base)).unwrap();
            assert!(text.len() <= 4_096 && (read == list) == fits, "{}", text.len());
            assert!(list.unfinished.iter().all(|offset| !read.contains(*offset, 3)));
        }
    }

    #[test]
    fn the_unread_part_of_an_inherited_list_is_passed_on() {
        let merged = finished([12], 15).extended_by(Some(&finished([10, 12, 17], 20)));
        assert_eq!(merged, finished([12, 17], 20));
    }
}
