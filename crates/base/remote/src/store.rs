//! The operations of an object store, and their errors.

use std::fmt;
use std::ops::Range;

use bytes::Bytes;
use futures_util::future::BoxFuture;

/// An object store. Names are relative paths. Every operation ends within a deadline.
pub trait Store: Send + Sync + fmt::Debug + 'static {
    /// Durably writes an object that consists of `parts`. After an error, it may or may not exist.
    fn put(&self, name: String, parts: Vec<Bytes>) -> BoxFuture<'_, Result<(), Error>>;

    /// Reads a range of an object. The result is shorter if the object ends earlier.
    fn get(&self, name: String, range: Range<u64>) -> BoxFuture<'_, Result<Bytes, Error>>;

    /// The size of an object.
    fn size(&self, name: String) -> BoxFuture<'_, Result<u64, Error>>;

    /// Lists what is directly in a folder.
    fn list(&self, folder: String) -> BoxFuture<'_, Result<Listing, Error>>;

    /// Deletes an object, if it exists.
    fn delete(&self, name: String) -> BoxFuture<'_, Result<(), Error>>;
}

/// The contents of a folder, by the last parts of their names.
#[derive(Clone, Debug, Default)]
pub struct Listing {
    /// The objects, with their sizes.
    pub objects: Vec<(String, u64)>,
    /// The folders.
    pub folders: Vec<String>,
}

/// Why an object cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The store has failed, or has refused the request. The object may be intact.
    #[error("{0}")]
    Unavailable(String),
    /// The store has no object of this name.
    #[error("object {0} is missing")]
    Missing(String),
    /// The object is not what was uploaded.
    #[error("object {name} is corrupt: {reason}")]
    Corrupt {
        /// The object.
        name: String,
        /// What is wrong with it.
        reason: String,
    },
}

impl Error {
    /// Whether an object is missing or corrupt, so that a retry does not help.
    #[must_use]
    pub const fn is_damage(&self) -> bool {
        !matches!(self, Self::Unavailable(_))
    }

    /// The error for an object whose contents are wrong.
    pub fn corrupt(name: &str, reason: impl fmt::Display) -> Self {
        Self::Corrupt { name: name.to_owned(), reason: reason.to_string() }
    }
}
