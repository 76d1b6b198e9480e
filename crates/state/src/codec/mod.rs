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
//! struct       the fields in the declared order | tagged fields
//! enum         tag u8 | the variant's fields, and its tagged fields if they have names
//!
//! tagged fields  (tag u8 | value) for each that is not at its default, by tag | 0
//! ```
//!
//! # Legacy and tagged versions
//!
//! The versions below [`TAGGED`] are *legacy* versions. They have no tagged fields, and no room for
//! another field. Each format numbers them on its own, and the `legacy` modules hold what is
//! irregular about them. They are frozen.
//!
//! Every new field is a tagged field, as in KIP-482. Unlike there, an unknown tag is an error, because
//! a replica that skipped state would diverge. So a tagged field has no size.
//!
//! A value is written in the version `TAGGED` only if one of its tagged fields is set, because release
//! 0.2.0 reads no other value in that version. This release reads any, so the next one can write only
//! `TAGGED`, without a feature level.

#[macro_use]
mod declaration;
mod error;
mod reader;
mod security;
mod values;
mod writer;

use tidelog_types::FeatureLevel;

pub use self::error::DecodeError;
pub use self::reader::Reader;
pub(crate) use self::values::Timeout;
pub use self::values::{ByKey, Keyed};
pub use self::writer::Writer;

/// The version of every format that has tagged fields. It is the feature level that introduced them,
/// which is above all legacy versions.
pub const TAGGED: u8 = 26;

/// A type that is part of a command, a reply or a snapshot.
pub trait Stored: Sized {
    /// Appends the value.
    fn write(&self, writer: &mut Writer);
    /// Reads one value, and fails if the bytes are malformed.
    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError>;
}

/// The highest feature level that the tagged fields of `value` need, and the name of such a field.
/// `None` if a legacy version can hold the value.
pub fn needed_level(value: &impl Stored) -> Option<(FeatureLevel, &'static str)> {
    Writer::dry_run().write(value).needed_level()
}

/// Encodes `value` in the version `legacy`, unless it has a tagged field.
pub fn encode(legacy: u8, value: &impl Stored) -> Vec<u8> {
    let mut writer = Writer::new(needed_level(value).map_or(legacy, |_| TAGGED));
    writer.write(value);
    writer.finish()
}

/// Decodes a value that takes all of `bytes`. The arguments are those of [`Reader::legacy`].
pub fn decode<T: Stored>(what: &'static str, legacy: u8, bytes: &[u8]) -> Result<T, DecodeError> {
    match bytes {
        [TAGGED, rest @ ..] => Reader::tagged(what, rest).read_all(T::read),
        _ => Reader::legacy(what, legacy, bytes)?.read_all(T::read),
    }
}

/// Whether each tag is above the one before it.
pub const fn is_ascending(tags: &[u8]) -> bool {
    match tags {
        [first, second, ..] => *first < *second && is_ascending(tags.split_at(1).1),
        _ => true,
    }
}

/// Lets tests check the tagged layout of a value without a tagged field.
pub trait TaggedLayout {
    /// Encodes the value as the next release will.
    fn encode_tagged(&self) -> Vec<u8>;
}

impl<T: Stored> TaggedLayout for T {
    fn encode_tagged(&self) -> Vec<u8> {
        let mut writer = Writer::new(TAGGED);
        writer.write(self);
        writer.finish()
    }
}

#[cfg(test)]
mod tests;
