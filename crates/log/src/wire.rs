//! Decoding fixed-size fields. All numbers on disk are big endian, as in record batches.

/// Reads fields from the front of a buffer.
///
/// Reading past the end returns zeros and sets a flag. Check [`Reader::overrun`] before trusting
/// the values.
#[derive(Debug)]
pub(crate) struct Reader<'a> {
    rest: &'a [u8],
    overrun: bool,
}

impl<'a> Reader<'a> {
    pub(crate) const fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes, overrun: false }
    }

    /// Whether any read went past the end of the buffer.
    pub(crate) const fn overrun(&self) -> bool {
        self.overrun
    }

    pub(crate) const fn rest(&self) -> &'a [u8] {
        self.rest
    }

    pub(crate) fn array<const N: usize>(&mut self) -> [u8; N] {
        let Some((head, rest)) = self.rest.split_first_chunk::<N>() else {
            self.overrun = true;
            return [0; N];
        };
        self.rest = rest;
        *head
    }

    pub(crate) fn u8(&mut self) -> u8 {
        self.array::<1>()[0]
    }

    pub(crate) fn u16(&mut self) -> u16 {
        u16::from_be_bytes(self.array())
    }

    pub(crate) fn u32(&mut self) -> u32 {
        u32::from_be_bytes(self.array())
    }

    pub(crate) fn u64(&mut self) -> u64 {
        u64::from_be_bytes(self.array())
    }

    pub(crate) fn i64(&mut self) -> i64 {
        i64::from_be_bytes(self.array())
    }
}
