//! The encoding of a method's arguments (section 4.2.5).

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::ReplyCode;

/// Why bytes are not a valid frame.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The frame is larger than was negotiated.
    #[error("the frame has {0} bytes, but at most {1} were negotiated")]
    TooLarge(u64, usize),
    /// The frame has an unknown type, or does not end where its size says.
    #[error("malformed frame: {0}")]
    Framing(&'static str),
    /// The payload is invalid.
    #[error("malformed frame: {0}")]
    Syntax(&'static str),
    /// The class and method ids are unknown.
    #[error("method {1} of class {0} is not supported")]
    UnknownMethod(u16, u16),
}

impl DecodeError {
    /// The code with which the connection is closed.
    #[must_use]
    pub const fn reply_code(&self) -> ReplyCode {
        match self {
            Self::TooLarge(..) | Self::Framing(_) => ReplyCode::FrameError,
            Self::Syntax(_) => ReplyCode::SyntaxError,
            Self::UnknownMethod(..) => ReplyCode::NotImplemented,
        }
    }
}

/// Decodes values from the front of a payload.
pub(crate) struct Reader {
    pub(crate) rest: Bytes,
    /// How many tables and arrays enclose the payload.
    pub(crate) depth: usize,
    /// The current byte of consecutive flags, and how many of its bits are read.
    bits: Option<(u8, u8)>,
}

impl Reader {
    pub(crate) const fn new(rest: Bytes, depth: usize) -> Self {
        Self { rest, depth, bits: None }
    }

    pub(crate) fn read<T: Wire>(&mut self) -> Result<T, DecodeError> {
        T::read(self)
    }

    pub(crate) fn take(&mut self, bytes: usize) -> Result<Bytes, DecodeError> {
        self.bits = None;
        if bytes > self.rest.len() {
            return Err(DecodeError::Syntax("it ends in the middle of a value"));
        }
        Ok(self.rest.split_to(bytes))
    }

    pub(crate) fn finish<T>(self, value: T) -> Result<T, DecodeError> {
        if self.rest.is_empty() {
            Ok(value)
        } else {
            Err(DecodeError::Syntax("it has trailing bytes"))
        }
    }
}

/// Appends values to a buffer.
pub(crate) struct Writer<'a> {
    out: &'a mut BytesMut,
    /// How many bits of the last byte hold consecutive flags.
    bits: u8,
}

impl<'a> Writer<'a> {
    pub(crate) const fn new(out: &'a mut BytesMut) -> Self {
        Self { out, bits: 0 }
    }

    pub(crate) fn put(&mut self, bytes: &[u8]) {
        self.bits = 0;
        self.out.put_slice(bytes);
    }

    /// Writes what `write` writes, after its size.
    pub(crate) fn sized(&mut self, write: impl FnOnce(&mut Self)) {
        self.put(&[0; 4]);
        let start = self.out.len();
        write(self);
        let size = (self.out.len() - start) as u32;
        self.out[start - 4..start].copy_from_slice(&size.to_be_bytes());
        self.bits = 0;
    }

    pub(crate) fn short(&mut self, bytes: &[u8]) {
        let bytes = &bytes[..bytes.len().min(255)];
        self.put(&[bytes.len() as u8]);
        self.put(bytes);
    }
}

/// A value on the wire. A `String` is a short string, and `Bytes` are a long one.
pub(crate) trait Wire: Sized {
    fn read(from: &mut Reader) -> Result<Self, DecodeError>;
    fn write(&self, to: &mut Writer<'_>);
}

macro_rules! integers {
    ($($integer:ty, $get:ident;)*) => {$(
        impl Wire for $integer {
            fn read(from: &mut Reader) -> Result<Self, DecodeError> {
                Ok(from.take(size_of::<Self>())?.$get())
            }

            fn write(&self, to: &mut Writer<'_>) {
                to.put(&self.to_be_bytes());
            }
        }
    )*};
}

integers! {
    u8, get_u8; u16, get_u16; u32, get_u32; u64, get_u64;
    i8, get_i8; i16, get_i16; i32, get_i32; i64, get_i64;
}

impl Wire for bool {
    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        let (byte, used) = match from.bits {
            Some(bits @ (_, ..8)) => bits,
            _ => (from.read()?, 0),
        };
        from.bits = Some((byte, used + 1));
        Ok(byte >> used & 1 == 1)
    }

    fn write(&self, to: &mut Writer<'_>) {
        if to.bits.is_multiple_of(8) {
            to.put(&[0]);
        }
        *to.out.last_mut().expect("a byte was written") |= u8::from(*self) << to.bits;
        to.bits += 1;
    }
}

impl Wire for String {
    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        let bytes = from.read::<u8>().and_then(|size| from.take(size.into()))?;
        Self::from_utf8(bytes.to_vec()).map_err(|_| DecodeError::Syntax("a name is not UTF-8"))
    }

    fn write(&self, to: &mut Writer<'_>) {
        let end = (0..=self.len().min(255)).rfind(|end| self.is_char_boundary(*end));
        to.short(&self.as_bytes()[..end.unwrap_or_default()]);
    }
}

impl Wire for Bytes {
    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        from.read::<u32>().and_then(|size| from.take(size as usize))
    }

    fn write(&self, to: &mut Writer<'_>) {
        to.sized(|to| to.put(self));
    }
}
