//! What has arrived of a stream and is not decoded yet.

use std::collections::VecDeque;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::{Caller, LARGE_BYTES};

/// Frames of HTTP/2 as one run of bytes.
///
/// A slice keeps all of its buffer alive, while budgets count its length. So what is taken out is a copy, unless it is
/// large and nearly all of its piece.
#[derive(Debug)]
pub(super) struct Frames {
    caller: Caller,
    closed: VecDeque<Piece>,
    /// Behind those, and takes small frames.
    open: BytesMut,
    bytes: usize,
}

#[derive(Debug)]
struct Piece {
    /// What is left of it; never nothing.
    rest: Bytes,
    /// The bytes that it keeps alive.
    room: usize,
}

impl Piece {
    /// Its next so many bytes, if they need no copy.
    fn share(&self, bytes: usize) -> Option<Bytes> {
        let least = LARGE_BYTES.max(self.room - self.room / 64);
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
            // Growing further would copy it all again.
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
        self.closed.push_back(Piece { room: rest.len(), rest });
    }

    fn close(&mut self) {
        if !self.open.is_empty() {
            let mut rest = Vec::from(std::mem::take(&mut self.open));
            rest.shrink_to_fit();
            self.closed.push_back(Piece { room: rest.len(), rest: rest.into() });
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
        self.bytes = self.bytes.checked_sub(bytes).expect("no more is skipped than is there");
        while let Some(first) = self.closed.front_mut() {
            if bytes < first.rest.len() {
                return first.rest.advance(bytes);
            }
            bytes -= first.rest.len();
            self.closed.pop_front();
        }
        self.open.advance(bytes);
        if self.open.is_empty() {
            // A stream that rests holds nothing.
            self.open = BytesMut::new();
        }
    }

    fn copy_to_bytes(&mut self, bytes: usize) -> Bytes {
        if let Some(shared) = self.closed.front().and_then(|first| first.share(bytes)) {
            self.advance(bytes);
            return shared;
        }
        assert!(bytes <= self.bytes, "no more is taken than is there");
        let mut copy = Vec::with_capacity(bytes);
        copy.put(self.take(bytes));
        copy.into()
    }
}
