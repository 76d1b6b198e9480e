//! Field tables, which hold headers and the optional arguments of methods.

use bytes::{Bytes, BytesMut};

use crate::wire::{DecodeError, Reader, Wire, Writer};

/// How deeply tables and arrays may nest.
pub const DEPTH_MAX: usize = 32;

/// Named values, in the order of the wire.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Table(Vec<(String, Value)>);

macro_rules! values {
    ($($(#[$doc:meta])* $variant:ident($type:ty) = $code:literal;)*) => {
        /// A value in a table.
        #[derive(Clone, Debug, PartialEq, Eq)]
        #[allow(missing_docs, reason = "the names say it all")]
        pub enum Value {
            $($(#[$doc])* $variant($type),)*
            /// The number of decimal places, and the digits.
            Decimal(u8, u32),
            Void,
        }

        impl Wire for Value {
            fn read(from: &mut Reader) -> Result<Self, DecodeError> {
                Ok(match from.read::<u8>()? {
                    $($code => Self::$variant(from.read()?),)*
                    // The specification's codes for types that RabbitMQ has under another code.
                    b'U' => Self::I16(from.read()?),
                    b'L' => Self::I64(from.read()?),
                    b'D' => Self::Decimal(from.read()?, from.read()?),
                    b'V' => Self::Void,
                    _ => return Err(DecodeError::Syntax("a table has a value of an unknown type")),
                })
            }

            fn write(&self, to: &mut Writer<'_>) {
                match self {
                    $(Self::$variant(value) => {
                        to.put(&[$code]);
                        value.write(to);
                    })*
                    Self::Decimal(places, digits) => {
                        to.put(&[b'D', *places]);
                        digits.write(to);
                    }
                    Self::Void => to.put(b"V"),
                }
            }
        }
    };
}

values! {
    Bool(bool) = b't';
    I8(i8) = b'b';
    U8(u8) = b'B';
    I16(i16) = b's';
    U16(u16) = b'u';
    I32(i32) = b'I';
    U32(u32) = b'i';
    I64(i64) = b'l';
    /// The bits of the number.
    F32(u32) = b'f';
    /// The bits of the number.
    F64(u64) = b'd';
    /// Usually UTF-8.
    String(Bytes) = b'S';
    Bytes(Bytes) = b'x';
    /// Seconds since the Unix epoch.
    Timestamp(u64) = b'T';
    Array(Vec<Value>) = b'A';
    Table(Table) = b'F';
}

impl Table {
    /// Decodes a table that lacks the size in front of its fields.
    ///
    /// # Errors
    /// If the bytes are malformed.
    pub fn decode_fields(bytes: Bytes) -> Result<Self, DecodeError> {
        let (mut from, mut fields) = (Reader::new(bytes, 1), Vec::new());
        while !from.rest.is_empty() {
            fields.push((from.read()?, from.read()?));
        }
        Ok(Self(fields))
    }

    /// The first value called `name`.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&Value> {
        self.iter().find(|(it, _)| *it == name).map(|(_, value)| value)
    }

    /// Replaces all values called `name` with one.
    pub fn insert(&mut self, name: &str, value: impl Into<Value>) {
        self.remove(name);
        self.0.push((name.to_owned(), value.into()));
    }

    /// Removes all values called `name`.
    pub fn remove(&mut self, name: &str) {
        self.0.retain(|(field, _)| field != name);
    }

    /// The names and values.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Value)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value))
    }
}

impl<'a> FromIterator<(&'a str, Value)> for Table {
    fn from_iter<T: IntoIterator<Item = (&'a str, Value)>>(fields: T) -> Self {
        Self(fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
    }
}

impl Value {
    /// The value as a table holds it, with its type code.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        self.write(&mut Writer::new(&mut out));
        out.freeze()
    }

    /// The value of an integer of any width.
    #[must_use]
    pub fn as_integer(&self) -> Option<i64> {
        match *self {
            Self::I8(value) => Some(value.into()),
            Self::U8(value) => Some(value.into()),
            Self::I16(value) => Some(value.into()),
            Self::U16(value) => Some(value.into()),
            Self::I32(value) => Some(value.into()),
            Self::U32(value) => Some(value.into()),
            Self::I64(value) => Some(value),
            _ => None,
        }
    }

    /// The value of a string that is UTF-8.
    #[must_use]
    pub fn as_text(&self) -> Option<&str> {
        if let Self::String(bytes) = self { std::str::from_utf8(bytes).ok() } else { None }
    }

    /// The bytes of a string, or the text of a number or a boolean.
    #[must_use]
    pub fn to_plain(&self) -> Option<Bytes> {
        match self {
            Self::String(bytes) | Self::Bytes(bytes) => Some(bytes.clone()),
            Self::Bool(value) => Some(value.to_string().into()),
            Self::F32(bits) => Some(f32::from_bits(*bits).to_string().into()),
            Self::F64(bits) => Some(f64::from_bits(*bits).to_string().into()),
            _ => self.as_integer().map(|value| value.to_string().into()),
        }
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::String(Bytes::copy_from_slice(text.as_bytes()))
    }
}

impl Wire for Table {
    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        read_nested(from, |from| Ok((from.read()?, from.read()?))).map(Self)
    }

    fn write(&self, to: &mut Writer<'_>) {
        to.sized(|to| {
            for (name, value) in &self.0 {
                name.write(to);
                value.write(to);
            }
        });
    }
}

impl Wire for Vec<Value> {
    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        read_nested(from, Reader::read)
    }

    fn write(&self, to: &mut Writer<'_>) {
        to.sized(|to| self.iter().for_each(|value| value.write(to)));
    }
}

fn read_nested<T>(
    from: &mut Reader,
    read: impl Fn(&mut Reader) -> Result<T, DecodeError>,
) -> Result<Vec<T>, DecodeError> {
    if from.depth >= DEPTH_MAX {
        return Err(DecodeError::Syntax("tables are nested too deeply"));
    }
    let (mut inner, mut items) = (Reader::new(from.read()?, from.depth + 1), Vec::new());
    while !inner.rest.is_empty() {
        items.push(read(&mut inner)?);
    }
    Ok(items)
}
