//! Finds the frame boundaries in the bytes that an HTTP/2 client sends (RFC 9113, 4.1).
//!
//! ```text
//! preface (24) | frames of: length u24 | type u8 | flags u8 | stream u32 | payload
//! ```

use crate::intake::PREFACE_BYTES;

const HEAD_BYTES: usize = 9;
const DATA: u8 = 0;
const HEADERS: u8 = 1;

/// The memory of a frame's place in HTTP/2's queue. A shorter frame counts as small.
pub(super) const FRAME_OVERHEAD: usize = 256;

/// What buffered `DATA` frames cost.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Cost {
    pub(super) bytes: usize,
    pub(super) small_frames: usize,
}

impl Cost {
    pub(super) const ALL: Self = Self { bytes: usize::MAX, small_frames: usize::MAX };

    pub(super) fn of_frame(length: usize) -> Self {
        match length {
            0 => Self::default(),
            _ => Self {
                bytes: length + FRAME_OVERHEAD,
                small_frames: usize::from(length < FRAME_OVERHEAD),
            },
        }
    }

    pub(super) const fn add(&mut self, other: Self) {
        self.bytes += other.bytes;
        self.small_frames += other.small_frames;
    }

    pub(super) const fn subtract(&mut self, other: Self) {
        self.bytes = self.bytes.saturating_sub(other.bytes);
        self.small_frames = self.small_frames.saturating_sub(other.small_frames);
    }
}

/// The frames that one read has completed.
#[derive(Debug, Default)]
pub(super) struct Completed {
    pub(super) data: Cost,
    pub(super) has_headers: bool,
}

pub(super) struct FrameScanner {
    head: [u8; HEAD_BYTES],
    head_bytes: usize,
    /// The missing bytes of the payload.
    missing: usize,
}

impl FrameScanner {
    /// The preface counts as the payload of an empty frame.
    pub(super) const fn new() -> Self {
        Self { head: [0; HEAD_BYTES], head_bytes: HEAD_BYTES, missing: PREFACE_BYTES }
    }

    /// The length of the frame whose payload is incomplete, or 0.
    pub(super) const fn arriving(&self) -> usize {
        let [high, middle, low, ..] = self.head;
        if self.head_bytes == HEAD_BYTES {
            u32::from_be_bytes([0, high, middle, low]) as usize
        } else {
            0
        }
    }

    /// The bytes of that frame that have arrived, with its header.
    pub(super) const fn arrived(&self) -> usize {
        self.head_bytes + self.arriving().saturating_sub(self.missing)
    }

    /// Returns `None` if `bytes` complete no frame.
    pub(super) fn scan(&mut self, mut bytes: &[u8]) -> Option<Completed> {
        let mut completed: Option<Completed> = None;
        while let [first, rest @ ..] = bytes {
            if self.head_bytes < HEAD_BYTES {
                self.head[self.head_bytes] = *first;
                self.head_bytes += 1;
                self.missing = self.arriving();
                bytes = rest;
            } else {
                let step = self.missing.min(bytes.len());
                self.missing -= step;
                bytes = &bytes[step..];
            }
            if self.head_bytes == HEAD_BYTES && self.missing == 0 {
                let completed = completed.get_or_insert_default();
                let [_, _, _, kind, ..] = self.head;
                completed.has_headers |= kind == HEADERS;
                completed.data.add(Cost::of_frame(if kind == DATA { self.arriving() } else { 0 }));
                self.head_bytes = 0;
            }
        }
        completed
    }
}
