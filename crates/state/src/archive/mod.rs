//! What a partition keeps in an object store, and the formats that describe it.
//!
//! A partition's *archive* is a run of immutable data objects. A [`Manifest`] lists them, and is
//! itself an object. The partition's Raft group replicates only an [`Archive`]: the name of the
//! current manifest, and a summary. So a checkpoint has the same size however long the history is.
//!
//! The leader changes the archive in three steps. It uploads data objects, uploads a new manifest,
//! and proposes an [`ArchiveCommand`] that names it. The state machine accepts the command only from
//! the term that uploaded the manifest, and only on top of the revision that the leader has seen. A
//! deposed leader can therefore leave nothing but unreferenced objects.

mod backup;
mod command;
mod damage;
mod manifest;
mod name;
mod points;
mod replicated;
mod row;

pub use self::backup::{BACKUP_VERSION, PartitionBackup, Provenance};
pub use self::command::ArchiveCommand;
pub use self::damage::Damage;
pub use self::manifest::{Manifest, PAGE_ROWS};
pub use self::name::{ObjectId, Origin};
pub use self::points::{RecoveryPoint, RecoveryPoints};
pub use self::replicated::Archive;
pub use self::row::{Extent, Row, RowKind};

/// The version of the formats in a bucket, unless they need [`BACKUP_VERSION`] or have a tagged field.
pub const VERSION: u8 = 1;

/// The newest version of the formats in a bucket.
pub const VERSION_MAX: u8 = crate::codec::TAGGED;
