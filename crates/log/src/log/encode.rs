//! Encoding entries into the bytes of a segment.

use std::io::{self, IoSlice};
use std::ops::Range;

use bytes::Bytes;
use smallvec::SmallVec;
use tidelog_types::LogIndex;
use tidelog_types::batch::{CRC_FROM, STAMP_BYTES};

use super::state::CachedEntry;
use crate::entry::Kind;
use crate::envelope;

/// The maximum number of slices in one vectored write.
const SLICES_MAX: usize = 1024;

/// Entries encoded for a vectored write. Their on-disk headers and padding share one buffer, and
/// their bodies are referenced without copying.
pub(super) struct Encoded {
    arena: Vec<u8>,
    pieces: Vec<Piece>,
    pub(super) bytes: u64,
    /// The bytes that mark the end of the entries in a reused segment file, where old data follows.
    /// `bytes` does not include them.
    pub(super) end_mark: Vec<u8>,
}

enum Piece {
    Ours(Range<usize>),
    Body(Bytes),
}

impl Encoded {
    pub(super) fn of(
        run: &[CachedEntry],
        start: u64,
        generation: u64,
        synced_end: LogIndex,
    ) -> Self {
        let arena = Vec::with_capacity(run.len() * 128);
        let mut encoded = Self { arena, pieces: Vec::new(), bytes: 0, end_mark: Vec::new() };
        for cached in run {
            assert_eq!(
                cached.position,
                start + encoded.bytes,
                "an entry must be written at the byte position that it was assigned on append"
            );
            encoded.push(cached, generation, synced_end);
        }
        encoded
    }

    fn push(&mut self, cached: &CachedEntry, generation: u64, synced_end: LogIndex) {
        let header = &cached.header;
        let from = self.arena.len();
        envelope::encode(header, &cached.table, &mut self.arena);
        let heads: SmallVec<[u8; CRC_FROM], 1> = cached
            .batches
            .iter()
            .zip(&cached.body)
            .map(|(info, part)| {
                envelope::stamped_head(part, info.base_offset, header.position.term)
            })
            .collect();
        let sealed = heads.iter().map(|head| head.as_slice());
        envelope::seal(&mut self.arena[from..], synced_end, sealed, generation);

        let mut ours = from;
        for (n, part) in cached.body.iter().enumerate() {
            let rest = match header.kind {
                Kind::Records => {
                    self.arena.extend_from_slice(&heads[n][..STAMP_BYTES]);
                    part.slice(STAMP_BYTES..)
                }
                _ => part.clone(),
            };
            self.pieces.push(Piece::Ours(ours..self.arena.len()));
            self.pieces.push(Piece::Body(rest));
            ours = self.arena.len();
        }
        let bytes = cached.table.entry_bytes();
        let unpadded = cached.table.envelope_bytes() + cached.table.body_bytes() as usize;
        self.arena.resize(self.arena.len() + bytes as usize - unpadded, 0);
        self.pieces.push(Piece::Ours(ours..self.arena.len()));
        self.bytes += bytes;
    }

    /// The bytes of the entries, without the end marker.
    pub(super) fn slices(&self) -> impl Iterator<Item = &[u8]> {
        self.pieces.iter().map(|piece| match piece {
            Piece::Ours(range) => &self.arena[range.clone()],
            Piece::Body(bytes) => &bytes[..],
        })
    }

    pub(super) fn write(&self, file: &dyn crate::disk::File, start: u64) -> io::Result<()> {
        let slices: Vec<IoSlice<'_>> = self
            .slices()
            .chain([&self.end_mark[..]])
            .filter(|slice| !slice.is_empty())
            .map(IoSlice::new)
            .collect();
        let mut position = start;
        for slices in slices.chunks(SLICES_MAX) {
            file.write_at(slices, position)?;
            position += slices.iter().map(|slice| slice.len() as u64).sum::<u64>();
        }
        let end = start + self.bytes + self.end_mark.len() as u64;
        assert_eq!(position, end, "what was planned is what was written");
        Ok(())
    }
}
