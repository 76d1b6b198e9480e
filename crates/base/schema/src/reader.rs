//! A cursor over binary input, with the variable-length integers that Avro and Protobuf share.

use crate::InvalidPayload;

/// The bytes that are left to read.
#[derive(Clone, Copy)]
pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl<'a> Reader<'a> {
    pub(crate) fn take(&mut self, length: u64) -> Result<&'a [u8], InvalidPayload> {
        let left = self.0.len();
        let split = usize::try_from(length).ok().and_then(|it| self.0.split_at_checked(it));
        let (taken, rest) = split.ok_or_else(|| {
            InvalidPayload::new(format!("the value needs {length} bytes, but only {left} remain"))
        })?;
        self.0 = rest;
        Ok(taken)
    }

    /// Reads a little-endian integer of at most 8 bytes.
    pub(crate) fn fixed(&mut self, length: u64) -> Result<u64, InvalidPayload> {
        Ok(self.take(length)?.iter().rfold(0, |value, &byte| value << 8 | u64::from(byte)))
    }

    pub(crate) fn varint(&mut self) -> Result<u64, InvalidPayload> {
        let mut value = 0;
        for (index, &byte) in self.0.iter().enumerate() {
            if index == 9 && byte > 1 {
                return Err(InvalidPayload::new("an integer has more than 64 bits"));
            }
            value |= u64::from(byte & 0x7f) << (7 * index);
            if byte < 0x80 {
                self.0 = &self.0[index + 1..];
                return Ok(value);
            }
        }
        Err(InvalidPayload::new("the payload ends before the value is complete"))
    }

    pub(crate) fn zigzag(&mut self) -> Result<i64, InvalidPayload> {
        self.varint().map(unzigzag)
    }
}

pub(crate) fn unzigzag(value: u64) -> i64 {
    (value >> 1) as i64 ^ -((value & 1) as i64)
}

pub(crate) fn utf8(bytes: &[u8]) -> Result<&str, InvalidPayload> {
    str::from_utf8(bytes).map_err(|_| InvalidPayload::new("the text is not valid UTF-8"))
}
