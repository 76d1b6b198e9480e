//! The versions of the file formats that this build reads and writes.
//!
//! A file in a newer format keeps the log from opening, while a corrupt file is repaired. To tell
//! the two apart, a file's version is trusted only if the checksum that covers it is valid. Future
//! formats must therefore keep the magic, version and checksum at the same positions.

use crate::segment::Head;
use crate::{checkpoint, journal, votes};

/// The format version of segments (`.log` files).
pub const SEGMENT: u32 = Head::FORMAT;
/// The format version of checkpoints (`.start` files).
pub const CHECKPOINT: u32 = checkpoint::FORMAT;
/// The format version of the votes file (`votes.log`).
pub const VOTES: u32 = votes::FORMAT;
/// The format version of the journal (`.journal` files).
pub const JOURNAL: u32 = journal::FORMAT;
