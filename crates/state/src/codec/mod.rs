//! The encoding of commands, replies and snapshots.
//!
//! Each type declares its fields once with [`stored!`], which generates its writer and its reader.
//!
//! ```text
//! format       version u8 | value
//! integer      fixed width, big endian
//! bool         0 or 1
//! text, bytes  length u32 | bytes
//! option       0, or 1 | value
//! list         count u32 | items
//! set, map     a list in strictly ascending order, so that it has only one encoding
//! struct       the fields in the declared order
//! enum         tag u8 | the variant's fields
//! ```

#[macro_use]
mod declaration;
mod error;
mod reader;
mod values;
mod writer;

pub use self::error::DecodeError;
pub(crate) use self::reader::Reader;
pub(crate) use self::values::{ByKey, Keyed, Timeout};
pub(crate) use self::writer::Writer;

/// A version above those of all released formats. It stores each field with its own struct.
pub(crate) const TAGGED: u8 = 26;

/// A type that is part of a command, a reply or a snapshot.
pub(crate) trait Stored: Sized {
    fn write(&self, writer: &mut Writer);
    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError>;
}

/// Encodes what `write` writes, in the format version `version`.
pub(crate) fn encode(version: u8, write: impl Fn(&mut Writer)) -> Vec<u8> {
    let mut writer = Writer::new(version);
    write(&mut writer);
    writer.finish()
}

/// Decodes a value that takes all of `bytes`. The arguments are those of [`Reader::new`].
pub(crate) fn decode<T: Stored>(
    what: &'static str,
    known: u8,
    bytes: &[u8],
) -> Result<T, DecodeError> {
    Reader::new(what, known, bytes)?.read_all(T::read)
}

#[cfg(test)]
mod tests;
