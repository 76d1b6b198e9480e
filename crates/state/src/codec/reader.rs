//! Decodes values from the front of a slice.

use super::{DecodeError, Stored, TAGGED};

/// A decoding in progress.
#[derive(Debug)]
pub struct Reader<'a> {
    what: &'static str,
    version: u8,
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    /// Reads the version byte and checks that it is in `1..=last`. `what` is the name that error
    /// messages use for the data being decoded, such as "metadata snapshot".
    pub fn legacy(what: &'static str, last: u8, bytes: &'a [u8]) -> Result<Self, DecodeError> {
        match *bytes {
            [version, ref rest @ ..] if (1..=last).contains(&version) => {
                Ok(Self { what, version, rest })
            }
            [version, ..] if version > TAGGED => {
                Err(DecodeError::NewerFormat { what, version, known: TAGGED })
            }
            _ => Err(DecodeError::Malformed { what }),
        }
    }

    /// Reads the bytes after the version [`TAGGED`].
    pub(super) const fn tagged(what: &'static str, rest: &'a [u8]) -> Self {
        Self { what, version: TAGGED, rest }
    }

    /// The format version of the bytes.
    pub const fn version(&self) -> u8 {
        self.version
    }

    /// Whether that version has no tagged fields.
    pub const fn is_legacy(&self) -> bool {
        self.version < TAGGED
    }

    /// Reads one value, which must use up all the bytes.
    pub fn read_all<T>(
        mut self,
        read: impl FnOnce(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<T, DecodeError> {
        let value = read(&mut self)?;
        self.require(self.rest.is_empty()).map(|()| value)
    }

    /// Reads one value.
    pub fn read<T: Stored>(&mut self) -> Result<T, DecodeError> {
        T::read(self)
    }

    /// Reads a value that must satisfy `check`, which may also fill in its derived fields.
    pub fn read_if<T: Stored>(
        &mut self,
        check: impl FnOnce(&mut T) -> bool,
    ) -> Result<T, DecodeError> {
        let mut value = self.read()?;
        self.require(check(&mut value)).map(|()| value)
    }

    /// Skips the next byte if it is `tag`, and returns whether it did.
    pub fn skip_tag(&mut self, tag: u8) -> bool {
        self.rest.strip_prefix(&[tag]).map(|rest| self.rest = rest).is_some()
    }

    /// Reads a tagged field. It must not be stored at its default, which has only one encoding.
    pub fn read_tagged<T: Stored + Default + PartialEq>(
        &mut self,
        tag: u8,
    ) -> Result<T, DecodeError> {
        if self.is_legacy() || !self.skip_tag(tag) {
            return Ok(T::default());
        }
        self.read_if(|value| *value != T::default())
    }

    /// Reads the end of a struct's tagged fields.
    pub fn end_tagged(&mut self) -> Result<(), DecodeError> {
        if self.is_legacy() || self.skip_tag(0) {
            return Ok(());
        }
        Err(DecodeError::UnknownField { what: self.what, tag: self.read()? })
    }

    /// Reads bytes that follow their length.
    pub fn blob(&mut self) -> Result<&'a [u8], DecodeError> {
        let bytes: u32 = self.read()?;
        self.raw(bytes as usize)
    }

    /// Reads UTF-8 that follows its length.
    pub fn text(&mut self) -> Result<&'a str, DecodeError> {
        std::str::from_utf8(self.blob()?).map_err(|_| self.malformed())
    }

    /// Reads a list whose items are strictly ascending by `is_before`.
    pub fn ascending<T: Stored>(
        &mut self,
        is_before: impl Fn(&T, &T) -> bool,
    ) -> Result<Vec<T>, DecodeError> {
        self.read_if(|items: &mut Vec<T>| items.is_sorted_by(is_before))
    }

    /// Fails as malformed unless `is_valid`.
    pub fn require(&self, is_valid: bool) -> Result<(), DecodeError> {
        if is_valid { Ok(()) } else { Err(self.malformed()) }
    }

    /// The error for bytes that are not a valid value.
    pub const fn malformed(&self) -> DecodeError {
        DecodeError::Malformed { what: self.what }
    }

    pub(super) fn raw(&mut self, bytes: usize) -> Result<&'a [u8], DecodeError> {
        self.rest.split_off(..bytes).ok_or_else(|| self.malformed())
    }
}
