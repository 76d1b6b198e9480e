//! The types that a field can have, and their encodings.

use bytes::Bytes;

use crate::decoder::{DecodeError, Decoder, Prefix, STRING_BYTES_MAX};
use crate::encoder::Encoder;

/// A value with a Kafka encoding.
pub trait Wire: Sized {
    /// Reads the value in the decoder's version.
    fn read(from: &mut Decoder) -> Result<Self, DecodeError>;

    /// Writes the value in the encoder's version.
    fn write(&self, to: &mut Encoder);
}

/// Marks the message structs that the `structs!` macro declares.
pub trait Struct: Wire {}

/// A UUID, such as a topic id. Zero means none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Uuid(pub u128);

/// Record batches, as chunks that are sent one after the other. A null field is decoded as empty.
/// The encoder never writes null, because librdkafka cannot read it (KAFKA-18646).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Records(pub Vec<Bytes>);

impl Records {
    /// Joins the chunks into one buffer. This copies nothing for a decoded value, which has at most
    /// one chunk.
    #[must_use]
    pub fn into_bytes(mut self) -> Bytes {
        if self.0.len() == 1 { self.0.remove(0) } else { self.0.concat().into() }
    }
}

macro_rules! integers {
    ($($integer:ty),*) => {$(
        impl Wire for $integer {
            fn read(from: &mut Decoder) -> Result<Self, DecodeError> {
                from.fixed().map(Self::from_be_bytes)
            }

            fn write(&self, to: &mut Encoder) {
                to.put(&self.to_be_bytes());
            }
        }
    )*};
}

integers!(i8, i16, u16, i32, i64, u128);

impl Wire for bool {
    fn read(from: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(i8::read(from)? != 0)
    }

    fn write(&self, to: &mut Encoder) {
        i8::from(*self).write(to);
    }
}

/// A 64-bit floating-point number. Two are equal if their bits are.
#[derive(Clone, Copy, Debug, Default)]
pub struct Float(pub f64);

impl PartialEq for Float {
    fn eq(&self, other: &Self) -> bool {
        self.0.to_bits() == other.0.to_bits()
    }
}

impl Eq for Float {}

impl Wire for Float {
    fn read(from: &mut Decoder) -> Result<Self, DecodeError> {
        from.fixed().map(f64::from_be_bytes).map(Self)
    }

    fn write(&self, to: &mut Encoder) {
        to.put(&self.0.to_be_bytes());
    }
}

impl Wire for Uuid {
    fn read(from: &mut Decoder) -> Result<Self, DecodeError> {
        u128::read(from).map(Self)
    }

    fn write(&self, to: &mut Encoder) {
        self.0.write(to);
    }
}

impl Wire for String {
    fn read(from: &mut Decoder) -> Result<Self, DecodeError> {
        Option::<Self>::read(from)?.ok_or(DecodeError::Null)
    }

    /// Writes the string, truncated if it is too long for its length prefix.
    fn write(&self, to: &mut Encoder) {
        let ends = (0..=self.len().min(STRING_BYTES_MAX)).rev();
        let text = ends.into_iter().find_map(|end| self.get(..end)).unwrap_or_default();
        to.length(Prefix::Short, Some(text.len()));
        to.put(text.as_bytes());
    }
}

impl Wire for Option<String> {
    fn read(from: &mut Decoder) -> Result<Self, DecodeError> {
        from.length(Prefix::Short)?.map(|len| from.string(len)).transpose()
    }

    fn write(&self, to: &mut Encoder) {
        match self {
            Some(text) => text.write(to),
            None => to.length(Prefix::Short, None),
        }
    }
}

/// Null is read as empty: some clients send it for a member without an assignment.
impl Wire for Bytes {
    fn read(from: &mut Decoder) -> Result<Self, DecodeError> {
        let len = from.length(Prefix::Long)?;
        from.take(len.unwrap_or(0))
    }

    fn write(&self, to: &mut Encoder) {
        to.length(Prefix::Long, Some(self.len()));
        to.share(self);
    }
}

impl Wire for Records {
    fn read(from: &mut Decoder) -> Result<Self, DecodeError> {
        let bytes = Bytes::read(from)?;
        Ok(Self(if bytes.is_empty() { Vec::new() } else { vec![bytes] }))
    }

    fn write(&self, to: &mut Encoder) {
        to.length(Prefix::Long, Some(self.0.iter().map(Bytes::len).sum()));
        self.0.iter().for_each(|chunk| to.share(chunk));
    }
}

impl<T: Wire> Wire for Vec<T> {
    fn read(from: &mut Decoder) -> Result<Self, DecodeError> {
        Option::<Self>::read(from)?.ok_or(DecodeError::Null)
    }

    fn write(&self, to: &mut Encoder) {
        to.length(Prefix::Long, Some(self.len()));
        for element in self {
            element.write(to);
        }
    }
}

impl<T: Wire> Wire for Option<Vec<T>> {
    fn read(from: &mut Decoder) -> Result<Self, DecodeError> {
        let Some(count) = from.length(Prefix::Long)? else { return Ok(None) };
        from.admit_elements(count)?;
        let mut elements = Vec::with_capacity(count);
        for _ in 0..count {
            elements.push(T::read(from)?);
        }
        Ok(Some(elements))
    }

    fn write(&self, to: &mut Encoder) {
        match self {
            Some(elements) => elements.write(to),
            None => to.length(Prefix::Long, None),
        }
    }
}

/// A nullable struct starts with a marker byte: -1 for null, or 1 if the struct follows (KIP-893).
impl<T: Struct> Wire for Option<T> {
    fn read(from: &mut Decoder) -> Result<Self, DecodeError> {
        (i8::read(from)? >= 0).then(|| T::read(from)).transpose()
    }

    fn write(&self, to: &mut Encoder) {
        let marker: i8 = if self.is_some() { 1 } else { -1 };
        marker.write(to);
        self.iter().for_each(|value| value.write(to));
    }
}
