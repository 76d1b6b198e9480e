//! Encodes values into a buffer.

use tidelog_types::FeatureLevel;

use super::{Stored, TAGGED};

/// An encoding in progress.
#[derive(Debug)]
pub struct Writer {
    version: u8,
    bytes: Vec<u8>,
    is_dry_run: bool,
    needed_level: Option<(FeatureLevel, &'static str)>,
}

impl Writer {
    /// Starts an encoding with the given format version.
    pub fn new(version: u8) -> Self {
        Self { version, bytes: vec![version], is_dry_run: false, needed_level: None }
    }

    /// A writer that stores nothing, and only finds the [`Writer::needed_level`].
    pub(super) const fn dry_run() -> Self {
        Self { version: TAGGED, bytes: Vec::new(), is_dry_run: true, needed_level: None }
    }

    pub(super) const fn needed_level(&self) -> Option<(FeatureLevel, &'static str)> {
        self.needed_level
    }

    /// The format version that is being written.
    pub const fn version(&self) -> u8 {
        self.version
    }

    /// Whether that version has no tagged fields.
    pub const fn is_legacy(&self) -> bool {
        self.version < TAGGED
    }

    /// Returns the bytes.
    pub fn finish(self) -> Vec<u8> {
        self.bytes
    }

    /// Appends one value.
    pub fn write(&mut self, value: &impl Stored) -> &mut Self {
        value.write(self);
        self
    }

    /// Appends the tag of a variant.
    pub fn tag(&mut self, tag: u8) -> &mut Self {
        self.write(&tag)
    }

    /// Notes that the field `name` has a value that needs `level`, and so the tagged version.
    pub fn need(&mut self, level: FeatureLevel, name: &'static str) {
        assert!(!self.is_legacy(), "a legacy version would lose {name}");
        self.needed_level = self.needed_level.max(Some((level, name)));
    }

    /// Writes a tagged field, unless it is at its default.
    pub fn tagged<T: Stored + Default + PartialEq>(
        &mut self,
        (tag, name, level): (u8, &'static str, FeatureLevel),
        value: &T,
    ) {
        if *value != T::default() {
            self.need(level, name);
            self.tag(tag).write(value);
        }
    }

    /// Ends the tagged fields of a struct, if the version has them.
    pub fn end_tagged(&mut self) {
        if !self.is_legacy() {
            self.tag(0);
        }
    }

    /// Appends bytes after their length.
    pub fn blob(&mut self, value: &[u8]) {
        self.length(value.len());
        self.raw(value);
    }

    /// Appends whether there is a value, and then the value.
    pub fn option(&mut self, value: Option<&impl Stored>) {
        self.write(&value.is_some());
        value.into_iter().for_each(|value| value.write(self));
    }

    /// Appends the items after their count.
    pub fn list<'a, T: Stored + 'a>(&mut self, items: impl ExactSizeIterator<Item = &'a T>) {
        self.length(items.len());
        items.for_each(|item| item.write(self));
    }

    /// Writes a map, whose keys must be ascending.
    pub fn map<'a, K: Stored + 'a, V: Stored + 'a>(
        &mut self,
        entries: impl ExactSizeIterator<Item = (&'a K, &'a V)>,
    ) {
        self.length(entries.len());
        for (key, value) in entries {
            self.write(key).write(value);
        }
    }

    /// Appends a length or a count.
    pub fn length(&mut self, length: usize) {
        self.write(&u32::try_from(length).expect("list and text lengths fit in a u32"));
    }

    pub(super) fn raw(&mut self, bytes: &[u8]) {
        if !self.is_dry_run {
            self.bytes.extend_from_slice(bytes);
        }
    }
}
