//! The vote record of a Raft group, and its on-disk format.

use tidelog_types::{LogIndex, LogPosition, NodeId, RaftGroupId, Term};

use crate::wire::Reader;

/// A Raft vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Vote {
    /// The term of the vote.
    pub term: Term,
    /// The candidate that received the vote, if any.
    pub node: Option<NodeId>,
    /// Whether a quorum granted the vote, which makes that node the leader of the term.
    pub committed: bool,
}

impl Vote {
    /// Whether this vote may replace the saved vote `old`. A vote in a later term always may.
    /// Voting for two candidates in one term could elect two leaders (Raft paper, section 5.2). So
    /// within a term, the vote may switch to another node only if a quorum has already elected that
    /// node.
    #[must_use]
    pub fn may_replace(&self, old: &Self) -> bool {
        self.term > old.term
            || self.term == old.term
                && (old.node.is_none()
                    || self.node == old.node
                    || self.committed && !old.committed && self.node.is_some())
    }
}

/// The persistent state that a node keeps for a Raft group outside its log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VoteRecord {
    /// The last vote.
    pub vote: Option<Vote>,
    /// A log position that is known to be committed. It is only a hint for recovery: after a crash,
    /// the local log may end before it.
    pub commit: Option<LogPosition>,
    /// Every entry *below* this index is known to be synced. The log may have synced further
    /// entries since.
    pub mark: LogIndex,
    /// Whether the replica was deleted from this node. Its vote is kept.
    pub deleted: bool,
    /// The index of the last entry that this node's replica held when it was removed, or 0 for
    /// none. If the replica is recreated, it must catch up to this index before it takes part in an
    /// election. The index must be below 2^48.
    pub owed: LogIndex,
    /// Whether the log acks entries before it syncs them, and so may lack acknowledged entries
    /// after a power loss.
    pub runs_ahead: bool,
}

/// A record in the votes file. It normally holds the [`VoteRecord`] of one Raft group. A record
/// without a Raft group (a seal) only proves to recovery that the earlier records were synced.
///
/// ```text
///  0  crc32c      4  of all that follows, seeded with the generation of the file
///  4  flags       2  bit 0 has vote, 1 vote has node, 2 vote committed, 3 has commit,
///                    4 deleted, 5 has group, 6 deferred sync
///  6  owed high   2  the upper 16 bits of the 48-bit `VoteRecord::owed`
///  8  sequence    8  the record's position in the file, from 0
/// 16  synced end  8  the first sequence that was not yet synced when this was written
/// 24  group      20
/// 44  owed low    4
/// 48  vote term   8
/// 56  vote node   8
/// 64  commit term 8
/// 72  commit index 8
/// 80  mark        8
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) sequence: u64,
    pub(crate) synced_end: u64,
    pub(crate) group: Option<(RaftGroupId, VoteRecord)>,
}

/// The largest [`VoteRecord::owed`] index that fits into its 48 bits on disk.
const OWED_MAX: u64 = (1 << 48) - 1;

const FLAG_VOTE: u16 = 1;
const FLAG_VOTE_NODE: u16 = 1 << 1;
const FLAG_VOTE_COMMITTED: u16 = 1 << 2;
const FLAG_COMMIT: u16 = 1 << 3;
const FLAG_DELETED: u16 = 1 << 4;
const FLAG_GROUP: u16 = 1 << 5;
const FLAG_RUNS_AHEAD: u16 = 1 << 6;

impl Record {
    pub(crate) const BYTES: usize = 88;

    pub(crate) fn encode(&self, generation: u64) -> [u8; Self::BYTES] {
        let (group, record) = self.group.unwrap_or_default();
        let flag = |on: bool, flag: u16| if on { flag } else { 0 };
        let flags = flag(record.vote.is_some(), FLAG_VOTE)
            | flag(record.vote.is_some_and(|v| v.node.is_some()), FLAG_VOTE_NODE)
            | flag(record.vote.is_some_and(|v| v.committed), FLAG_VOTE_COMMITTED)
            | flag(record.commit.is_some(), FLAG_COMMIT)
            | flag(record.deleted, FLAG_DELETED)
            | flag(self.group.is_some(), FLAG_GROUP)
            | flag(record.runs_ahead, FLAG_RUNS_AHEAD);
        let vote_term = record.vote.map_or(0, |v| v.term.0);
        let vote_node = record.vote.and_then(|v| v.node).map_or(0, NodeId::to_u64);
        let commit = record.commit.unwrap_or_default();

        let mut out = [0; Self::BYTES];
        let owed = record.owed.0.min(OWED_MAX);
        out[4..6].copy_from_slice(&flags.to_be_bytes());
        out[6..8].copy_from_slice(&((owed >> 32) as u16).to_be_bytes());
        out[8..16].copy_from_slice(&self.sequence.to_be_bytes());
        out[16..24].copy_from_slice(&self.synced_end.to_be_bytes());
        out[24..44].copy_from_slice(&group.to_bytes());
        out[44..48].copy_from_slice(&(owed as u32).to_be_bytes());
        out[48..56].copy_from_slice(&vote_term.to_be_bytes());
        out[56..64].copy_from_slice(&vote_node.to_be_bytes());
        out[64..72].copy_from_slice(&commit.term.0.to_be_bytes());
        out[72..80].copy_from_slice(&commit.index.0.to_be_bytes());
        out[80..88].copy_from_slice(&record.mark.0.to_be_bytes());
        let crc = crc(&out, generation);
        out[..4].copy_from_slice(&crc.to_be_bytes());
        out
    }

    /// Decodes a record of the votes file. Returns `None` if the record is corrupt, or was written
    /// with another `generation`. The generation changes each time the file is compacted.
    pub(crate) fn decode(bytes: &[u8], generation: u64) -> Option<Self> {
        let bytes = bytes.get(..Self::BYTES)?;
        let mut reader = Reader::new(bytes);
        if reader.u32() != crc(bytes, generation) {
            return None;
        }
        let flags = reader.u16();
        let has = |flag: u16| flags & flag != 0;
        let owed_high = reader.u16();
        let sequence = reader.u64();
        let synced_end = reader.u64();
        let group = RaftGroupId::from_bytes(reader.array());
        let owed_low = reader.u32();
        let vote_term = Term(reader.u64());
        let vote_node = NodeId::from_u64(reader.u64());
        let commit = LogPosition { term: Term(reader.u64()), index: LogIndex(reader.u64()) };
        let mark = LogIndex(reader.u64());
        let vote = Vote {
            term: vote_term,
            node: has(FLAG_VOTE_NODE).then_some(vote_node),
            committed: has(FLAG_VOTE_COMMITTED),
        };
        let record = VoteRecord {
            vote: has(FLAG_VOTE).then_some(vote),
            commit: has(FLAG_COMMIT).then_some(commit),
            mark,
            deleted: has(FLAG_DELETED),
            owed: LogIndex(u64::from(owed_high) << 32 | u64::from(owed_low)),
            runs_ahead: has(FLAG_RUNS_AHEAD),
        };
        Some(Self { sequence, synced_end, group: has(FLAG_GROUP).then_some((group, record)) })
    }
}

fn crc(record: &[u8], generation: u64) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&generation.to_be_bytes()), &record[4..])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn vote(term: u64, node: Option<u32>, committed: bool) -> Vote {
        Vote { term: Term(term), node: node.map(|n| NodeId::new(n, 1)), committed }
    }

    #[test]
    fn a_vote_is_given_once_in_a_term() {
        let given = vote(3, Some(1), false);
        assert!(vote(4, None, false).may_replace(&given));
        assert!(vote(3, Some(1), true).may_replace(&given));
        assert!(vote(3, Some(2), true).may_replace(&given), "the leader that the others chose");
        assert!(!vote(3, Some(2), false).may_replace(&given));
        assert!(!vote(3, None, false).may_replace(&given));
        assert!(!vote(2, Some(1), true).may_replace(&given));
        assert!(!vote(3, Some(2), true).may_replace(&vote(3, Some(1), true)));
    }

    #[test]
    fn every_flipped_bit_is_rejected() {
        let record = Record {
            sequence: 7,
            synced_end: 6,
            group: Some((
                RaftGroupId::METADATA,
                VoteRecord {
                    vote: Some(vote(9, Some(2), true)),
                    commit: Some(LogPosition { term: Term(8), index: LogIndex(70) }),
                    mark: LogIndex(60),
                    deleted: false,
                    owed: LogIndex(0x1234_5678_9abc),
                    runs_ahead: true,
                },
            )),
        };
        let good = record.encode(5);
        assert_eq!(Record::decode(&good, 5), Some(record));
        assert_eq!(Record::decode(&good, 6), None, "another file's");
        for bit in 0..good.len() * 8 {
            let mut bytes = good;
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(Record::decode(&bytes, 5), None, "bit {bit}");
        }
    }
}
