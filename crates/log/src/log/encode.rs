//! Encoding entries into the bytes of a segment.

use smallvec::SmallVec;
use tidelog_types::batch::{CRC_FROM, STAMP_BYTES};

use super::state::CachedEntry;
use crate::envelope::{self, ALIGN, Sink};

/// Encodes consecutive entries for the segment file with this `generation`. The same entries always
/// give the same bytes, in the journal and in the segment.
pub(super) fn encode(run: &[CachedEntry], generation: u64, out: &mut impl Sink) {
    let mut envelope = Vec::with_capacity(128);
    for cached in run {
        let CachedEntry { header, batches, table, body, synced_end, .. } = cached;
        let stamped = batches.iter().zip(body).map(|(info, part)| {
            envelope::stamped_head(part, info.base_offset, header.position.term)
        });
        let heads: SmallVec<[u8; CRC_FROM], 1> = stamped.collect();
        envelope.clear();
        envelope::encode(header, table, &mut envelope);
        let sealed = heads.iter().map(|head| head.as_slice());
        envelope::seal(&mut envelope, *synced_end, sealed, generation);
        out.put(&envelope);

        for (number, part) in body.iter().enumerate() {
            let stamp = heads.get(number).map_or(&[][..], |head| &head[..STAMP_BYTES]);
            out.put(stamp);
            out.put(&part[stamp.len()..]);
        }
        let padding = table.entry_bytes() as usize - envelope.len() - table.body_bytes() as usize;
        out.put(&[0; ALIGN as usize][..padding]);
    }
}
