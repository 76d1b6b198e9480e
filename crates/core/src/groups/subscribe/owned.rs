//! Tracks, for each partition that a subscription owns, which records were sent, acknowledged and
//! committed.

use std::collections::{BTreeSet, VecDeque};

use prost::Message;
use tidelog_proto::v1::{AssignedPartition, FetchRecordsResponse, FetchedRecord};

use super::puller::{ChunkMemory, Puller};

/// A partition that is assigned to the subscription.
#[derive(Debug)]
pub(super) struct OwnedPartition {
    /// The group epoch in which the partition was assigned to this member.
    pub(super) granted: u32,
    /// The topic's id, which distinguishes a re-created topic of the same name.
    pub(super) topic_id: String,
    pub(super) puller: Puller,
    /// Whether `puller` was asked for the next chunk of records and has not delivered it yet.
    requested: bool,
    /// Which records were sent, acknowledged and committed. `None` while the offset to start at is
    /// being looked up.
    progress: Option<Progress>,
    /// For each buffered chunk of records that has not been sent completely: its end offset, and
    /// the memory reserved for it.
    reservations: VecDeque<(i64, ChunkMemory)>,
}

impl OwnedPartition {
    /// Resumes at the committed offset. If there is none, `puller` reports the start offset later.
    pub(super) fn new(assigned: &AssignedPartition, puller: Puller) -> Self {
        let committed = assigned.committed.as_ref();
        Self {
            granted: assigned.granted_epoch,
            topic_id: assigned.topic_id.clone(),
            puller,
            requested: false,
            progress: committed.map(|committed| Progress::new(committed.offset, true)),
            reservations: VecDeque::new(),
        }
    }

    /// Whether `assigned` describes the assignment that `self` tracks: it has the same topic id and
    /// was made in the same group epoch.
    pub(super) fn is(&self, assigned: &AssignedPartition) -> bool {
        (self.granted, &self.topic_id) == (assigned.granted_epoch, &assigned.topic_id)
    }

    /// Sets the offset at which reading starts. No records are read until this offset is committed.
    /// Otherwise the partition's next owner could choose a later start offset and skip records.
    pub(super) fn begin(&mut self, start: i64) {
        self.progress.get_or_insert_with(|| Progress::new(start, false));
    }

    /// Buffers a chunk, and keeps its memory reservation until its records are sent.
    pub(super) fn receive(&mut self, read: FetchRecordsResponse, reservation: ChunkMemory) {
        self.requested = false;
        if let Some(progress) = &mut self.progress {
            self.reservations.push_back((read.next_offset, reservation));
            progress.receive(read);
        }
        self.release_sent();
    }

    /// Takes up to `records_max` records and `bytes_max` bytes to send, and returns them with their
    /// size. The first record may exceed `bytes_max`.
    pub(super) fn send(
        &mut self,
        records_max: usize,
        bytes_max: usize,
    ) -> (Vec<FetchedRecord>, usize) {
        let sent = self.progress.as_mut().map(|progress| progress.send(records_max, bytes_max));
        self.release_sent();
        sent.unwrap_or_default()
    }

    /// Releases the reservations of chunks that are completely sent.
    fn release_sent(&mut self) {
        let Some(progress) = &self.progress else { return };
        let (sent_end, all) = (progress.sent_end, progress.pending.is_empty());
        while self.reservations.front().is_some_and(|(end, _)| all || *end <= sent_end) {
            self.reservations.pop_front();
        }
    }

    /// Whether buffered records are ready to be sent.
    pub(super) fn can_send(&self) -> bool {
        let ready = |progress: &Progress| progress.has_begun() && !progress.pending.is_empty();
        self.progress.as_ref().is_some_and(ready)
    }

    /// Bytes that were read and not sent yet.
    pub(super) fn pending_bytes(&self) -> usize {
        self.progress.as_ref().map_or(0, |progress| progress.pending_bytes)
    }

    pub(super) fn pending_records(&self) -> usize {
        self.progress.as_ref().map_or(0, |progress| progress.pending.len())
    }

    /// Requests the next chunk, unless a request is already in flight.
    pub(super) fn read_ahead(&mut self) {
        let begun = self.progress.as_ref().is_some_and(Progress::has_begun);
        if begun && !self.requested {
            self.requested = true;
            self.puller.next();
        }
    }

    /// Whether the start offset is still being looked up.
    pub(super) fn is_starting(&self) -> bool {
        self.progress.is_none()
    }

    /// Whether the start offset is known but not committed yet.
    pub(super) fn waits_for_commit(&self) -> bool {
        self.progress.as_ref().is_some_and(|progress| !progress.has_begun())
    }

    /// Marks records as acknowledged, and returns how many of them were awaiting an
    /// acknowledgement.
    pub(super) fn acknowledge(&mut self, offsets: &[i64]) -> usize {
        self.progress.as_mut().map_or(0, |progress| progress.acknowledge(offsets))
    }

    /// How many records are sent and not acknowledged.
    pub(super) fn outstanding(&self) -> usize {
        self.progress.as_ref().map_or(0, |progress| progress.outstanding.len())
    }

    /// The first unacknowledged offset, if it is above the committed offset and so needs to be
    /// committed.
    pub(super) fn due(&self) -> Option<i64> {
        self.progress.as_ref()?.due()
    }

    /// Records a successful commit. `granted` is the group epoch of the assignment under which the
    /// commit was made. A commit from an earlier assignment of this partition is ignored.
    pub(super) fn commit(&mut self, granted: u32, offset: i64) {
        if let Some(progress) = self.progress.as_mut().filter(|_| self.granted == granted) {
            progress.committed = progress.committed.max(offset);
        }
    }
}

/// The delivery progress of one partition.
///
/// Invariants:
/// - Offsets in `outstanding` are below `sent_end`. Records in `pending` are at or above it.
/// - `committed` never decreases.
#[derive(Debug)]
struct Progress {
    start: i64,
    /// Records that were read but not sent yet. `pending_end` is the offset after them.
    pending: VecDeque<FetchedRecord>,
    pending_bytes: usize,
    pending_end: i64,
    /// The offset after the sent records. It skips gaps left by compaction and control records.
    sent_end: i64,
    /// The offsets of records that were sent but not acknowledged.
    outstanding: BTreeSet<i64>,
    committed: i64,
}

impl Progress {
    /// Starts at `start`. `committed` says whether that offset is already committed.
    fn new(start: i64, committed: bool) -> Self {
        Self {
            start,
            pending: VecDeque::new(),
            pending_bytes: 0,
            pending_end: start,
            sent_end: start,
            outstanding: BTreeSet::new(),
            // If the start offset is not committed yet, pretend that `start - 1` is. `due` then
            // reports the start offset as the next offset to commit.
            committed: if committed { start } else { start - 1 },
        }
    }

    /// Buffers the records of a chunk.
    fn receive(&mut self, read: FetchRecordsResponse) {
        self.pending_bytes += read.records.iter().map(Message::encoded_len).sum::<usize>();
        self.pending.extend(read.records);
        self.pending_end = read.next_offset;
        if self.pending.is_empty() {
            // The chunk has no records, for example because compaction removed them. Treat its
            // offsets as sent.
            self.sent_end = self.sent_end.max(self.pending_end);
        }
    }

    /// Whether the offset at which this member starts reading has been committed. No records are
    /// read before that.
    fn has_begun(&self) -> bool {
        self.committed >= self.start
    }

    /// Takes up to `records_max` records and `bytes_max` bytes to send, and returns them with their
    /// size. The first record may exceed `bytes_max`.
    fn send(&mut self, records_max: usize, bytes_max: usize) -> (Vec<FetchedRecord>, usize) {
        let (mut records, mut bytes) = (Vec::new(), 0);
        while records.len() < records_max
            && let Some(next) = self.pending.front()
        {
            let with = bytes + next.encoded_len();
            if with > bytes_max && !records.is_empty() {
                break;
            }
            bytes = with;
            records.extend(self.pending.pop_front());
        }
        self.pending_bytes -= bytes;
        self.outstanding.extend(records.iter().map(|record| record.offset));
        let next = self.pending.front().map_or(self.pending_end, |next| next.offset);
        self.sent_end = self.sent_end.max(next);
        (records, bytes)
    }

    /// Marks records as acknowledged, and returns how many of them were awaiting an
    /// acknowledgement.
    fn acknowledge(&mut self, offsets: &[i64]) -> usize {
        offsets.iter().filter(|offset| self.outstanding.remove(offset)).count()
    }

    /// The first unacknowledged offset, if it is above the committed offset and so needs to be
    /// committed.
    fn due(&self) -> Option<i64> {
        let done = self.outstanding.first().copied().unwrap_or(self.sent_end);
        (done > self.committed).then_some(done)
    }
}

#[cfg(test)]
mod tests {
    use tidelog_proto::v1::CommittedOffset;

    use super::*;

    const MANY: usize = 1 << 20;

    fn read(offsets: std::ops::Range<i64>) -> FetchRecordsResponse {
        FetchRecordsResponse {
            next_offset: offsets.end,
            records: offsets.map(|offset| FetchedRecord { offset, record: None }).collect(),
            ..FetchRecordsResponse::default()
        }
    }

    #[test]
    fn only_the_acknowledged_prefix_is_committed() {
        let mut progress = Progress::new(10, true);
        progress.receive(read(10..20));
        assert_eq!(progress.due(), None, "nothing was sent");
        assert_eq!(progress.send(4, MANY).0.len(), 4);
        assert_eq!(progress.due(), None, "nothing is acknowledged");
        assert_eq!(progress.acknowledge(&[11, 12, 13, 15, 11]), 3, "unsent offsets are ignored");
        assert_eq!(progress.due(), None, "10 is not acknowledged");
        assert_eq!(progress.acknowledge(&[10]), 1);
        assert_eq!(progress.due(), Some(14));
        progress.committed = 14;
        assert_eq!(progress.due(), None);
        assert_eq!(progress.send(100, MANY).0.len(), 6);
        assert!(progress.pending.is_empty());
        assert_eq!(progress.acknowledge(&[14, 15, 16, 18, 19]), 5);
        assert_eq!(progress.due(), Some(17));
        assert_eq!(progress.outstanding.len(), 1);
    }

    #[test]
    fn a_start_offset_is_committed_at_once() {
        let mut progress = Progress::new(7, false);
        assert!(!progress.has_begun());
        assert_eq!(progress.due(), Some(7));
        progress.committed = 7;
        assert!(progress.has_begun());
        assert_eq!(progress.due(), None);
    }

    #[test]
    fn a_range_without_records_counts_as_acknowledged() {
        let mut progress = Progress::new(50, true);
        progress.receive(FetchRecordsResponse { next_offset: 60, ..Default::default() });
        assert_eq!(progress.due(), Some(60));
        progress.receive(read(60..62));
        progress.send(1, MANY);
        progress.receive(FetchRecordsResponse { next_offset: 70, ..Default::default() });
        progress.acknowledge(&[60]);
        assert_eq!(progress.due(), Some(61), "61 is still to be sent");
    }

    #[test]
    fn offset_gaps_are_committed_with_the_preceding_records() {
        let mut progress = Progress::new(0, true);
        let mut sparse = read(0..2);
        sparse.next_offset = 50;
        progress.receive(sparse);
        progress.send(2, MANY);
        progress.acknowledge(&[0, 1]);
        assert_eq!(progress.due(), Some(50));
    }

    #[test]
    fn a_response_is_limited_in_bytes_but_has_at_least_one_record() {
        let mut progress = Progress::new(0, true);
        progress.receive(read(0..100));
        let one = FetchedRecord { offset: 99, record: None }.encoded_len();
        let (records, bytes) = progress.send(1, 0);
        assert_eq!((records.len(), progress.pending.len()), (1, 99));
        assert!(bytes <= one);
        let (records, bytes) = progress.send(100, 10 * one);
        assert_eq!((records.len(), bytes), (10, 10 * one));
        assert_eq!(progress.pending_bytes, 89 * one);
        assert_eq!(progress.send(100, MANY).1, 89 * one);
        assert_eq!(progress.pending_bytes, 0);
    }

    fn assigned(granted_epoch: u32, offset: Option<i64>) -> AssignedPartition {
        let committed = offset.map(|offset| CommittedOffset { offset, ..Default::default() });
        AssignedPartition { granted_epoch, committed, ..AssignedPartition::default() }
    }

    #[tokio::test]
    async fn one_chunk_is_requested_at_a_time_and_none_before_the_first_commit() {
        let mut held = OwnedPartition::new(&assigned(4, None), Puller::idle());
        held.read_ahead();
        held.begin(7);
        held.read_ahead();
        assert_eq!(held.puller.wanted(), 0);
        held.commit(4, 7);
        held.read_ahead();
        held.read_ahead();
        assert_eq!(held.puller.wanted(), 1);
    }

    #[tokio::test]
    async fn a_commit_from_an_earlier_assignment_is_ignored() {
        let mut held = OwnedPartition::new(&assigned(4, None), Puller::idle());
        held.begin(7);
        held.commit(3, 50);
        assert_eq!(held.due(), Some(7));
        held.commit(4, 7);
        assert_eq!(held.due(), None);
        assert!(held.is(&assigned(4, None)) && !held.is(&assigned(5, None)));
        let namesake = AssignedPartition { topic_id: "other".to_owned(), ..assigned(4, None) };
        assert!(!held.is(&namesake));
    }
}
