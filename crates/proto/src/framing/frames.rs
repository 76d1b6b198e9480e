//! What has arrived of a stream and is not decoded yet.

use std::collections::VecDeque;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::LARGE_BYTES;

/// Frames of HTTP/2 as one run of bytes.
///
/// A frame is a slice of the connection's buffer, and keeps all of that alive. So small frames are copied as they come,
/// and what is taken out is a copy unless it is large.
#[derive(Debug, Default)]
pub(super) struct Frames {
    /// None of them is empty.
    closed: VecDeque<Bytes>,
    /// Behind those, and takes what is small.
    open: BytesMut,
    bytes: usize,
}

impl Frames {
    pub(super) fn push(&mut self, frame: Bytes) {
        self.bytes += frame.len();
        if frame.len() < LARGE_BYTES {
            self.open.extend_from_slice(&frame);
            // Growing further would copy it all again.
            if self.open.len() >= LARGE_BYTES {
                self.close();
            }
        } else {
            self.close();
            self.closed.push_back(frame);
        }
    }

    fn close(&mut self) {
        if !self.open.is_empty() {
            self.closed.push_back(std::mem::take(&mut self.open).freeze());
        }
    }
}

impl Buf for Frames {
    fn remaining(&self) -> usize {
        self.bytes
    }

    fn chunk(&self) -> &[u8] {
        self.closed.front().map_or(&self.open, |first| first)
    }

    fn advance(&mut self, mut bytes: usize) {
        self.bytes = self.bytes.checked_sub(bytes).expect("no more is skipped than is there");
        while let Some(first) = self.closed.front_mut() {
            if bytes < first.len() {
                return first.advance(bytes);
            }
            bytes -= first.len();
            self.closed.pop_front();
        }
        self.open.advance(bytes);
        if self.open.is_empty() {
            // A stream that rests holds nothing.
            self.open = BytesMut::new();
        }
    }

    fn copy_to_bytes(&mut self, bytes: usize) -> Bytes {
        let whole =
            self.closed.front().filter(|first| (LARGE_BYTES..=first.len()).contains(&bytes));
        if let Some(shared) = whole.map(|first| first.slice(..bytes)) {
            self.advance(bytes);
            return shared;
        }
        assert!(bytes <= self.bytes, "no more is taken than is there");
        let mut copy = Vec::with_capacity(bytes);
        copy.put(self.take(bytes));
        copy.into()
    }
}
