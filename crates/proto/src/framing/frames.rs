//! Buffers the received bytes of a stream until they are decoded.

use std::collections::VecDeque;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::{Caller, LARGE_BYTES};

/// A sequence of HTTP/2 data frames that reads as one byte stream.
///
/// Reads normally copy the bytes. Returning a `Bytes` slice would keep the whole underlying buffer
/// in memory, while the broker's memory budgets count only the slice's length. A read avoids the
/// copy only if it is large and covers almost all of its buffer.
#[derive(Debug)]
pub(super) struct Frames {
    caller: Caller,
    closed: VecDeque<Piece>,
    /// The buffer that small frames are still being appended to. It is read after the finished
    /// buffers in `closed`.
    open: BytesMut,
    bytes: usize,
}

#[derive(Debug)]
struct Piece {
    /// The unread bytes. Never empty.
    rest: Bytes,
    /// The size of the buffer that `rest` keeps alive.
    capacity: usize,
}

impl Piece {
    /// Returns the next `bytes` bytes without a copy, if they are large and make up almost all of
    /// the buffer that the slice would keep alive.
    fn share(&self, bytes: usize) -> Option<Bytes> {
        let least = LARGE_BYTES.max(self.capacity - self.capacity / 64);
        (least..=self.rest.len()).contains(&bytes).then(|| self.rest.slice(..bytes))
    }
}

impl Frames {
    pub(super) fn of(caller: Caller) -> Self {
        Self { caller, closed: VecDeque::new(), open: BytesMut::new(), bytes: 0 }
    }

    pub(super) fn push(&mut self, frame: Bytes) {
        self.bytes += frame.len();
        if frame.len() < LARGE_BYTES {
            self.open.extend_from_slice(&frame);
            // Start a new buffer, because growing this one would copy its contents again.
            if self.open.len() >= LARGE_BYTES {
                self.close();
            }
            return;
        }
        self.close();
        let rest = match self.caller {
            Caller::Anybody => Bytes::copy_from_slice(&frame),
            Caller::Broker => frame,
        };
        self.closed.push_back(Piece { capacity: rest.len(), rest });
    }

    fn close(&mut self) {
        if !self.open.is_empty() {
            let mut rest = Vec::from(std::mem::take(&mut self.open));
            rest.shrink_to_fit();
            self.closed.push_back(Piece { capacity: rest.len(), rest: rest.into() });
        }
    }
}

impl Buf for Frames {
    fn remaining(&self) -> usize {
        self.bytes
    }

    fn chunk(&self) -> &[u8] {
        self.closed.front().map_or(&self.open, |first| &first.rest)
    }

    fn advance(&mut self, mut bytes: usize) {
        self.bytes = self.bytes.checked_sub(bytes).expect("cannot advance past the end");
        while let Some(first) = self.closed.front_mut() {
            if bytes < first.rest.len() {
                return first.rest.advance(bytes);
            }
            bytes -= first.rest.len();
            self.closed.pop_front();
        }
        self.open.advance(bytes);
        if self.open.is_empty() {
            // Free the buffer, so that an idle stream keeps no allocation.
            self.open = BytesMut::new();
        }
    }

    fn copy_to_bytes(&mut self, bytes: usize) -> Bytes {
        if let Some(shared) = self.closed.front().and_then(|first| first.share(bytes)) {
            self.advance(bytes);
            return shared;
        }
        assert!(bytes <= self.bytes, "cannot read past the end");
        let mut copy = Vec::with_capacity(bytes);
        copy.put(self.take(bytes));
        copy.into()
    }
}
