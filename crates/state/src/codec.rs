//! The encoding of commands, replies and snapshots.
//!
//! ```text
//! integer   fixed width, big endian
//! position  term u64 | index u64
//! text      length u32 | UTF-8 bytes
//! list      count u32 | items
//! option    0, or 1 followed by the value
//! ```
//!
//! Each format starts with its own version byte, so that it can evolve independently.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use tidelog_types::{LogIndex, LogPosition, Term};

/// Why bytes could not be decoded as a command, a reply or a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DecodeError {
    /// A newer version of Tidelog wrote the bytes.
    NewerFormat {
        /// The kind of value being decoded, such as "metadata snapshot".
        what: &'static str,
        /// The format version of the bytes.
        version: u8,
        /// The newest format version that this build can read.
        known: u8,
    },
    /// The bytes are truncated or otherwise invalid.
    Malformed {
        /// The kind of value being decoded, such as "metadata snapshot".
        what: &'static str,
    },
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NewerFormat { what, version, known } => {
                write!(
                    f,
                    "{what} has format version {version}, but this build reads only up to {known}: \
 upgrade Tidelog"
                )
            }
            Self::Malformed { what } => write!(f, "malformed {what}"),
        }
    }
}

impl std::error::Error for DecodeError {}

/// Encodes values into a buffer.
#[derive(Debug, Default)]
pub(crate) struct Writer {
    bytes: Vec<u8>,
}

impl Writer {
    /// Starts an encoding with the given format version.
    pub(crate) fn new(version: u8) -> Self {
        Self { bytes: vec![version] }
    }

    pub(crate) fn finish(self) -> Vec<u8> {
        self.bytes
    }

    /// Starts an enum variant by writing its tag. Its fields follow.
    pub(crate) fn tag(&mut self, tag: u8) -> &mut Self {
        self.u8(tag);
        self
    }

    pub(crate) fn u8(&mut self, value: u8) {
        self.bytes.push(value);
    }

    pub(crate) fn flag(&mut self, value: bool) {
        self.u8(u8::from(value));
    }

    pub(crate) fn i16(&mut self, value: i16) {
        self.bytes.extend_from_slice(&value.to_be_bytes());
    }

    pub(crate) fn u32(&mut self, value: u32) {
        self.bytes.extend_from_slice(&value.to_be_bytes());
    }

    pub(crate) fn i32(&mut self, value: i32) {
        self.bytes.extend_from_slice(&value.to_be_bytes());
    }

    pub(crate) fn u64(&mut self, value: u64) {
        self.bytes.extend_from_slice(&value.to_be_bytes());
    }

    pub(crate) fn i64(&mut self, value: i64) {
        self.bytes.extend_from_slice(&value.to_be_bytes());
    }

    pub(crate) fn u128(&mut self, value: u128) {
        self.bytes.extend_from_slice(&value.to_be_bytes());
    }

    pub(crate) fn position(&mut self, position: LogPosition) {
        self.u64(position.term.0);
        self.u64(position.index.0);
    }

    pub(crate) fn text(&mut self, value: &str) {
        self.blob(value.as_bytes());
    }

    /// Writes a byte string in the same layout as text: the length, then the bytes.
    pub(crate) fn blob(&mut self, value: &[u8]) {
        self.length(value.len());
        self.bytes.extend_from_slice(value);
    }

    pub(crate) fn option<T>(&mut self, value: Option<T>, write: impl FnOnce(&mut Self, T)) {
        self.flag(value.is_some());
        if let Some(value) = value {
            write(self, value);
        }
    }

    pub(crate) fn list<T>(
        &mut self,
        items: impl ExactSizeIterator<Item = T>,
        mut write: impl FnMut(&mut Self, T),
    ) {
        self.length(items.len());
        items.for_each(|item| write(self, item));
    }

    fn length(&mut self, length: usize) {
        self.u32(u32::try_from(length).expect("list and text lengths fit in a u32"));
    }
}

/// Decodes values from the front of a slice.
#[derive(Debug)]
pub(crate) struct Reader<'a> {
    what: &'static str,
    version: u8,
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    /// Reads the version byte and checks that it is in `1..=known`. `what` is the name that error
    /// messages use for the data being decoded, such as "metadata snapshot".
    pub(crate) fn new(what: &'static str, known: u8, bytes: &'a [u8]) -> Result<Self, DecodeError> {
        match bytes.split_first() {
            Some((&version, rest)) if (1..=known).contains(&version) => {
                Ok(Self { what, version, rest })
            }
            Some((&version, _)) if version > known => {
                Err(DecodeError::NewerFormat { what, version, known })
            }
            _ => Err(DecodeError::Malformed { what }),
        }
    }

    /// The format version of the bytes.
    pub(crate) const fn version(&self) -> u8 {
        self.version
    }

    /// Fails if any bytes are left unread.
    pub(crate) fn finish(self) -> Result<(), DecodeError> {
        if self.rest.is_empty() { Ok(()) } else { Err(self.malformed()) }
    }

    /// Reads one value, which must use up all the bytes.
    pub(crate) fn read_all<T>(
        mut self,
        read: impl FnOnce(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<T, DecodeError> {
        let value = read(&mut self)?;
        self.finish().map(|()| value)
    }

    pub(crate) fn malformed(&self) -> DecodeError {
        DecodeError::Malformed { what: self.what }
    }

    fn take(&mut self, bytes: usize) -> Result<&'a [u8], DecodeError> {
        self.rest.split_off(..bytes).ok_or_else(|| self.malformed())
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let mut array = [0; N];
        array.copy_from_slice(self.take(N)?);
        Ok(array)
    }

    pub(crate) fn u8(&mut self) -> Result<u8, DecodeError> {
        Ok(self.array::<1>()?[0])
    }

    pub(crate) fn flag(&mut self) -> Result<bool, DecodeError> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(self.malformed()),
        }
    }

    pub(crate) fn i16(&mut self) -> Result<i16, DecodeError> {
        self.array().map(i16::from_be_bytes)
    }

    pub(crate) fn u32(&mut self) -> Result<u32, DecodeError> {
        self.array().map(u32::from_be_bytes)
    }

    pub(crate) fn i32(&mut self) -> Result<i32, DecodeError> {
        self.array().map(i32::from_be_bytes)
    }

    pub(crate) fn u64(&mut self) -> Result<u64, DecodeError> {
        self.array().map(u64::from_be_bytes)
    }

    pub(crate) fn i64(&mut self) -> Result<i64, DecodeError> {
        self.array().map(i64::from_be_bytes)
    }

    pub(crate) fn u128(&mut self) -> Result<u128, DecodeError> {
        self.array().map(u128::from_be_bytes)
    }

    pub(crate) fn position(&mut self) -> Result<LogPosition, DecodeError> {
        Ok(LogPosition { term: Term(self.u64()?), index: LogIndex(self.u64()?) })
    }

    pub(crate) fn blob(&mut self) -> Result<&'a [u8], DecodeError> {
        let bytes = self.u32()? as usize;
        self.take(bytes)
    }

    pub(crate) fn text(&mut self) -> Result<String, DecodeError> {
        let text = std::str::from_utf8(self.blob()?).map_err(|_| self.malformed())?;
        Ok(text.to_owned())
    }

    /// Reads a text and validates it by parsing it, for example as a topic name.
    pub(crate) fn parse<T: std::str::FromStr>(&mut self) -> Result<T, DecodeError> {
        self.text()?.parse().map_err(|_| self.malformed())
    }

    pub(crate) fn option<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<Option<T>, DecodeError> {
        self.flag()?.then(|| read(self)).transpose()
    }

    /// Reads a list. It doesn't preallocate, because a corrupt count could exhaust memory.
    pub(crate) fn list<T>(
        &mut self,
        mut read: impl FnMut(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<Vec<T>, DecodeError> {
        let count = self.u32()?;
        (0..count).map(|_| read(self)).collect()
    }

    /// Reads a set. The items must be strictly ascending, so that each set has only one encoding.
    pub(crate) fn ascending<T: Ord>(
        &mut self,
        read: impl FnMut(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<BTreeSet<T>, DecodeError> {
        let items = self.list(read)?;
        if items.windows(2).any(|pair| pair[0] >= pair[1]) {
            return Err(self.malformed());
        }
        Ok(items.into_iter().collect())
    }

    /// Like [`Reader::ascending`], but reads a map.
    pub(crate) fn ascending_by_key<K: Ord, V>(
        &mut self,
        read: impl FnMut(&mut Self) -> Result<(K, V), DecodeError>,
    ) -> Result<BTreeMap<K, V>, DecodeError> {
        let items = self.list(read)?;
        if items.windows(2).any(|pair| pair[0].0 >= pair[1].0) {
            return Err(self.malformed());
        }
        Ok(items.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_value_reads_back() {
        let mut writer = Writer::new(1);
        writer.u128(7);
        writer.text("täge");
        writer.option(Some(-3), Writer::i64);
        writer.option(None, Writer::u32);
        writer.list([1i16, -2].into_iter(), Writer::i16);
        let bytes = writer.finish();

        let mut reader = Reader::new("test", 1, &bytes).unwrap();
        assert_eq!(reader.u128(), Ok(7));
        assert_eq!(reader.text().as_deref(), Ok("täge"));
        assert_eq!(reader.option(Reader::i64), Ok(Some(-3)));
        assert_eq!(reader.option(Reader::u32), Ok(None));
        assert_eq!(reader.list(Reader::i16), Ok(vec![1, -2]));
        assert_eq!(reader.finish(), Ok(()));
    }

    #[test]
    fn bad_bytes_are_errors() {
        let malformed = DecodeError::Malformed { what: "test" };
        assert_eq!(Reader::new("test", 1, &[]).unwrap_err(), malformed);
        assert_eq!(Reader::new("test", 1, &[0]).unwrap_err(), malformed);
        let newer = DecodeError::NewerFormat { what: "test", version: 2, known: 1 };
        assert_eq!(Reader::new("test", 1, &[2]).unwrap_err(), newer);
        let huge = [1, 0xff, 0xff, 0xff, 0xff];
        assert_eq!(Reader::new("test", 1, &huge).unwrap().list(Reader::u8), Err(malformed.clone()));
        assert_eq!(Reader::new("test", 1, &huge).unwrap().text(), Err(malformed.clone()));
        assert_eq!(Reader::new("test", 1, &[1, 9]).unwrap().finish(), Err(malformed.clone()));
        for unordered in [[1, 0, 0, 0, 2, 7, 7], [1, 0, 0, 0, 2, 7, 6]] {
            let mut reader = Reader::new("test", 1, &unordered).unwrap();
            assert_eq!(reader.ascending(Reader::u8), Err(malformed.clone()));
        }
    }
}
