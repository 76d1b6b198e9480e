//! A reference to an entry's body on disk.

use std::sync::Arc;

use bytes::Bytes;
use smallvec::SmallVec;
use tidelog_types::batch::BatchKind;

use super::{Scanned, Segment};
use crate::disk;
use crate::entry::Header;
use crate::envelope::Envelope;
use crate::error::Error;

/// A reference to an entry's body in a segment file, which is read on demand.
#[derive(Clone, Debug)]
pub struct SegmentSlice {
    segment: Arc<Segment>,
    truncations: usize,
    position: u64,
    bytes: usize,
    header: Header,
    /// The kind of each batch, so that applying the entry needs no read. `None` if all are plain.
    /// It is boxed to keep entries small.
    pub(crate) kinds: Option<Box<SmallVec<BatchKind, 1>>>,
}

impl SegmentSlice {
    pub(crate) fn new(segment: &Arc<Segment>, entry: &Scanned) -> Self {
        let kinds = || entry.parts.iter().map(|part| BatchKind::of(part));
        Self {
            segment: Arc::clone(segment),
            truncations: entry.truncations,
            position: entry.position,
            bytes: entry.envelope.table.envelope_bytes()
                + entry.envelope.table.body_bytes() as usize,
            header: entry.envelope.header,
            kinds: kinds()
                .any(|kind| kind != BatchKind::Plain)
                .then(|| Box::new(kinds().collect())),
        }
    }

    pub(crate) fn load(&self) -> Result<SmallVec<Bytes, 1>, Error> {
        let loaded = self.read();
        // Discard the result, even an error, if the entry was truncated during the read.
        if !self.segment.intact(self.truncations, self.position + self.bytes as u64) {
            return Err(Error::Gone { index: self.header.position.index });
        }
        loaded
    }

    fn read(&self) -> Result<SmallVec<Bytes, 1>, Error> {
        let bytes = disk::read_new(&*self.segment.file()?, self.bytes, self.position)
            .map(Bytes::from)
            .map_err(|err| self.segment.read_error(self.position, err))?;
        let corrupt = |reason: String| self.segment.corrupt(self.position, reason);
        let envelope = Envelope::decode(&bytes, self.segment.head.generation)
            .map_err(|flaw| corrupt(flaw.to_string()))?;
        if envelope.header != self.header {
            return Err(corrupt(
                "the entry at this position has changed since it was last read".to_owned(),
            ));
        }
        let body = bytes.slice(envelope.table.envelope_bytes()..);
        envelope.check_body(&body).map_err(|flaw| corrupt(flaw.to_string()))
    }
}
