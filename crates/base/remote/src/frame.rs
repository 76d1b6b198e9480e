//! Frames, the checksummed parts of an object. Each can be downloaded and verified alone.
//!
//! ```text
//! object  frame ...
//! frame   payload | length of the payload u32 | crc u32
//! ```
//!
//! Integers are big endian. The CRC-32C covers the payload, the object's name and the frame's
//! position as a u64. The length comes last, so that a footer can be found from the object's end.

use bytes::{BufMut, Bytes};

use crate::Error;

/// The bytes that follow a payload.
pub(crate) const TRAILER_BYTES: u64 = 8;

/// A payload with the CRC of its own bytes, which can be computed before the object has a name.
#[derive(Debug)]
pub(crate) struct Payload {
    bytes: Bytes,
    crc: u32,
}

impl Payload {
    pub(crate) fn new(bytes: impl Into<Bytes>) -> Self {
        let bytes = bytes.into();
        Self { crc: crc32c::crc32c(&bytes), bytes }
    }

    pub(crate) const fn frame_bytes(&self) -> u64 {
        self.bytes.len() as u64 + TRAILER_BYTES
    }

    fn trailer(&self, name: &str, position: u64) -> Vec<u8> {
        let crc = crc32c::crc32c_append(self.crc, name.as_bytes());
        let mut trailer = Vec::new();
        trailer.put_u32(self.bytes.len() as u32);
        trailer.put_u32(crc32c::crc32c_append(crc, &position.to_be_bytes()));
        trailer
    }
}

/// Returns the parts of the object `name`.
pub(crate) fn seal(name: &str, payloads: Vec<Payload>) -> Vec<Bytes> {
    let mut parts = Vec::new();
    let mut position = 0;
    for payload in payloads {
        let trailer = payload.trailer(name, position);
        position += payload.frame_bytes();
        parts.extend([payload.bytes, trailer.into()]);
    }
    parts
}

/// Verifies the frame at `position`, and returns its payload.
pub(crate) fn open(name: &str, position: u64, mut frame: Bytes) -> Result<Bytes, Error> {
    let payload = Payload::new(frame.split_to(frame.len().saturating_sub(TRAILER_BYTES as usize)));
    if frame != payload.trailer(name, position) {
        return Err(Error::corrupt(
            name,
            format_args!("the checksum of the frame at byte {position} is wrong"),
        ));
    }
    Ok(payload.bytes)
}

/// Where the frame starts that ends at `end` with the bytes `tail`.
pub(crate) fn start(name: &str, end: u64, tail: &[u8]) -> Result<u64, Error> {
    let length = tail.last_chunk().map(|trailer| u64::from_be_bytes(*trailer) >> 32);
    length
        .and_then(|length| end.checked_sub(length + TRAILER_BYTES))
        .ok_or_else(|| Error::corrupt(name, "it does not end with a frame"))
}
