//! Reads the primitive values of a Kafka frame, and limits how much memory a frame can make the
//! decoder allocate.

use bytes::{Buf, Bytes};

/// The most array elements in one request, summed over all its arrays.
pub const ELEMENTS_MAX: usize = 1 << 16;

/// The longest string in bytes, as in Kafka.
pub(crate) const STRING_BYTES_MAX: usize = i16::MAX as usize;

/// The memory that one array element is assumed to need, in bytes: its struct, the work that it
/// causes, and its part of the response.
const ELEMENT_BYTES: usize = 512;

/// Why a message is malformed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// A field extends beyond the frame.
    #[error("a field needs {needed} bytes, but the frame has {left} left")]
    Truncated {
        /// The size of the field.
        needed: usize,
        /// The bytes left in the frame.
        left: usize,
    },
    /// An array claims more elements than the frame has bytes.
    #[error("an array claims {count} elements, but the frame has {left} bytes left")]
    Count {
        /// The array's element count.
        count: usize,
        /// The bytes left in the frame.
        left: usize,
    },
    /// The request has more than [`ELEMENTS_MAX`] array elements.
    #[error("the request has more than {ELEMENTS_MAX} array elements")]
    TooManyElements,
    /// A string is longer than 32,767 bytes.
    #[error("a string has {0} bytes, but the limit is {STRING_BYTES_MAX}")]
    StringTooLong(usize),
    /// A field that cannot be null has a negative length.
    #[error("a required field is null")]
    Null,
    /// A varint does not fit in 32 bits.
    #[error("a varint does not fit in 32 bits")]
    Varint,
}

/// The size of a length prefix in API versions that are not flexible (KIP-482). Flexible versions
/// use a varint instead.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Prefix {
    /// An `i16` prefix, used for strings.
    Short,
    /// An `i32` prefix, used for byte strings and arrays.
    Long,
}

/// Reads values from a Kafka frame, front to back.
#[derive(Debug)]
pub struct Decoder {
    bytes: Bytes,
    pub(crate) version: i16,
    pub(crate) is_flexible: bool,
    elements_left: usize,
    memory: usize,
}

impl Decoder {
    pub(crate) const fn new(bytes: Bytes, elements_max: usize) -> Self {
        Self { bytes, version: 0, is_flexible: false, elements_left: elements_max, memory: 0 }
    }

    /// An estimate of the memory that the values read so far need, apart from the frame itself.
    pub(crate) const fn memory(&self) -> usize {
        self.memory
    }

    fn require(&self, needed: usize) -> Result<(), DecodeError> {
        let left = self.bytes.len();
        if needed <= left { Ok(()) } else { Err(DecodeError::Truncated { needed, left }) }
    }

    pub(crate) fn fixed<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        self.require(N)?;
        let mut value = [0; N];
        self.bytes.copy_to_slice(&mut value);
        Ok(value)
    }

    /// Takes the next `len` bytes, which keep sharing the frame's memory.
    pub(crate) fn take(&mut self, len: usize) -> Result<Bytes, DecodeError> {
        self.require(len)?;
        Ok(self.bytes.split_to(len))
    }

    fn varint(&mut self) -> Result<u32, DecodeError> {
        let mut value = 0;
        for shift in (0..32).step_by(7) {
            let [byte] = self.fixed()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return u32::try_from(value).map_err(|_| DecodeError::Varint);
            }
        }
        Err(DecodeError::Varint)
    }

    /// Reads a length prefix. `None` stands for null.
    pub(crate) fn length(&mut self, prefix: Prefix) -> Result<Option<usize>, DecodeError> {
        let length = match prefix {
            _ if self.is_flexible => i64::from(self.varint()?) - 1,
            Prefix::Short => i16::from_be_bytes(self.fixed()?).into(),
            Prefix::Long => i32::from_be_bytes(self.fixed()?).into(),
        };
        Ok(usize::try_from(length).ok())
    }

    /// Reads a string of `len` bytes. As in Kafka, invalid UTF-8 becomes U+FFFD.
    pub(crate) fn string(&mut self, len: usize) -> Result<String, DecodeError> {
        if len > STRING_BYTES_MAX {
            return Err(DecodeError::StringTooLong(len));
        }
        let text = String::from_utf8_lossy(&self.take(len)?).into_owned();
        self.memory += text.len();
        Ok(text)
    }

    /// Checks the element count that an array claims, before any memory is allocated for it. Every
    /// element takes at least one byte, so the count cannot exceed the bytes left in the frame.
    pub(crate) fn admit_elements(&mut self, count: usize) -> Result<(), DecodeError> {
        let left = self.bytes.len();
        if count > left {
            return Err(DecodeError::Count { count, left });
        }
        let elements_left = self.elements_left.checked_sub(count);
        self.elements_left = elements_left.ok_or(DecodeError::TooManyElements)?;
        self.memory += count * ELEMENT_BYTES;
        Ok(())
    }

    /// Reads the tagged fields at the end of a struct. Calls `field` for each one, with its tag and
    /// a decoder that can read only that field's bytes. The callback may leave a field unread.
    pub(crate) fn tagged_fields(
        &mut self,
        field: &mut dyn FnMut(u32, &mut Self) -> Result<(), DecodeError>,
    ) -> Result<(), DecodeError> {
        if !self.is_flexible {
            return Ok(());
        }
        let count = self.varint()?;
        self.admit_elements(count as usize)?;
        for _ in 0..count {
            let (tag, len) = (self.varint()?, self.varint()?);
            let value = self.take(len as usize)?;
            let rest = std::mem::replace(&mut self.bytes, value);
            field(tag, self)?;
            self.bytes = rest;
        }
        Ok(())
    }
}
