//! Writes the primitive values of a frame, without copying large ones.

use std::collections::VecDeque;
use std::io::IoSlice;

use bytes::{Buf, Bytes, BytesMut};

use crate::decoder::Prefix;

/// Byte strings of at least this size are added to the frame by reference, without a copy. Copying
/// smaller ones is cheaper than giving each its own slice in a vectored write.
const SHARED_BYTES_MIN: usize = 1024;

/// An encoded frame with its size prefix. Send it with a vectored write.
#[derive(Clone, Debug, Default)]
pub struct Frame {
    /// The buffers to send, in order. None of them is empty.
    chunks: VecDeque<Bytes>,
    len: usize,
}

impl Frame {
    fn push(&mut self, chunk: Bytes) {
        if !chunk.is_empty() {
            self.len += chunk.len();
            self.chunks.push_back(chunk);
        }
    }
}

impl Buf for Frame {
    fn remaining(&self) -> usize {
        self.len
    }

    fn chunk(&self) -> &[u8] {
        self.chunks.front().map_or(&[], |chunk| chunk)
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        for (slice, chunk) in slices.iter_mut().zip(&self.chunks) {
            *slice = IoSlice::new(chunk);
        }
        slices.len().min(self.chunks.len())
    }

    fn advance(&mut self, mut count: usize) {
        self.len -= count;
        while count > 0 {
            let chunk = self.chunks.front_mut().expect("the frame has `count` bytes left");
            if count < chunk.len() {
                return chunk.advance(count);
            }
            count -= chunk.len();
            self.chunks.pop_front();
        }
    }
}

/// A frame that is being written.
#[derive(Debug, Default)]
pub struct Encoder {
    frame: Frame,
    /// The buffer for small values. It holds the bytes written since the last chunk was added to
    /// `frame`.
    open: BytesMut,
    pub(crate) version: i16,
    pub(crate) is_flexible: bool,
}

impl Encoder {
    pub(crate) fn put(&mut self, bytes: &[u8]) {
        self.open.extend_from_slice(bytes);
    }

    pub(crate) fn share(&mut self, bytes: &Bytes) {
        if bytes.len() < SHARED_BYTES_MIN {
            return self.put(bytes);
        }
        self.frame.push(self.open.split().freeze());
        self.frame.push(bytes.clone());
    }

    fn varint(&mut self, mut value: usize) {
        while value >= 0x80 {
            self.put(&[value as u8 | 0x80]);
            value >>= 7;
        }
        self.put(&[value as u8]);
    }

    /// Writes a length prefix. `None` stands for null.
    pub(crate) fn length(&mut self, prefix: Prefix, length: Option<usize>) {
        match prefix {
            _ if self.is_flexible => self.varint(length.map_or(0, |length| length + 1)),
            Prefix::Short => self.put(&length.map_or(-1, |length| length as i16).to_be_bytes()),
            Prefix::Long => self.put(&length.map_or(-1, |length| length as i32).to_be_bytes()),
        }
    }

    /// Encodes the value of a tagged field into a separate buffer, because the value's size must be
    /// written before the value.
    pub(crate) fn tagged_value(&self, write: &dyn Fn(&mut Self)) -> Bytes {
        let mut value = Self { version: self.version, is_flexible: true, ..Self::default() };
        write(&mut value);
        let mut value = value.into_body();
        value.copy_to_bytes(value.len)
    }

    /// Writes the tagged fields at the end of a struct. The tags must be ascending.
    pub(crate) fn tagged_fields(&mut self, fields: &[Option<(u32, Bytes)>]) {
        if !self.is_flexible {
            return;
        }
        self.varint(fields.iter().flatten().count());
        for (tag, value) in fields.iter().flatten() {
            self.varint(*tag as usize);
            self.varint(value.len());
            self.put(value);
        }
    }

    fn into_body(mut self) -> Frame {
        self.frame.push(self.open.freeze());
        self.frame
    }

    /// Completes the frame with its size prefix.
    pub(crate) fn finish(self) -> Frame {
        let mut frame = self.into_body();
        let size = i32::try_from(frame.len).expect("a frame is smaller than 2 GiB").to_be_bytes();
        frame.len += size.len();
        frame.chunks.push_front(Bytes::copy_from_slice(&size));
        frame
    }
}
