//! Writing and reading one journal file.

use std::collections::BTreeSet;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tidelog_types::{RaftGroupId, canary};

use super::frame::{self, BLOCK_BYTES, Destination, FORMAT, Frame, FrameError};
use crate::disk::{self, Disk, File, Open};
use crate::error::OpenError;

/// The file name extension of journal files.
const EXTENSION: &str = ".journal";

/// The most zeros that are written ahead of the frames. If a file has not grown, fdatasync need not
/// write its metadata.
const PREALLOCATE_BYTES_MAX: u64 = 1024 * 1024;

/// A larger frame does not preallocate. The zeros would double its cost for little gain.
const PREALLOCATING_FRAME_BYTES_MAX: usize = 32 * 1024;

/// The path of the journal file with this number.
pub(super) fn path(data: &Path, number: u64) -> PathBuf {
    data.join(format!("{number:020}{EXTENSION}"))
}

/// The journal files in the data directory, oldest first.
pub(super) fn list(disk: &dyn Disk, data: &Path) -> io::Result<Vec<PathBuf>> {
    let is_number = |stem: &str| stem.len() == 20 && stem.parse::<u64>().is_ok();
    let names = disk.list(data)?.into_iter();
    let names = names.filter(|name| name.strip_suffix(EXTENSION).is_some_and(is_number));
    Ok(names.map(|name| data.join(name)).collect())
}

/// A journal file that frames are appended to. It must not be used after an error.
pub(super) struct Writer {
    file: Arc<dyn File>,
    /// The position of the next frame.
    end: u64,
    /// The length of the file, including the preallocated zeros.
    file_end: u64,
}

impl Writer {
    /// Durably creates an empty file in the directory `data`.
    pub(super) fn create(disk: &dyn Disk, data: &Path, path: &Path) -> io::Result<Self> {
        let file = disk.open(path, Open::Create)?;
        disk.sync_dir(data)?;
        Ok(Self { file, end: 0, file_end: 0 })
    }

    /// The size of the frames that are synced.
    pub(super) const fn bytes(&self) -> u64 {
        self.end
    }

    /// The length of the file.
    pub(super) const fn file_bytes(&self) -> u64 {
        self.file_end
    }

    /// Writes and syncs a frame.
    pub(super) fn append(&mut self, frame: Frame) -> io::Result<()> {
        let [head, mut rest] = frame.finish(self.end);
        let bytes = head.len() + rest.len();
        let end = self.end + bytes as u64;
        if end > self.file_end {
            let is_small = bytes <= PREALLOCATING_FRAME_BYTES_MAX;
            let zeros = if is_small { self.end.min(PREALLOCATE_BYTES_MAX) } else { 0 };
            rest.resize(rest.len() + zeros as usize, 0);
            self.file_end = end + zeros;
        }
        self.file.write_at(&[IoSlice::new(&head), IoSlice::new(&rest)], self.end)?;
        if !canary!(AckBeforeFsync) {
            self.file.sync_data()?;
        }
        self.end = end;
        Ok(())
    }
}

/// The parts of a journal file that are unreadable, or are neither zeros nor a valid frame. Zeros
/// before a frame count too, because frames are written without gaps.
#[derive(Debug, Default)]
pub(super) struct Damage {
    /// Where the first such part starts, if there is one.
    pub(super) position: Option<u64>,
    /// The Raft groups in the manifests of the damaged frames.
    listed: BTreeSet<RaftGroupId>,
    /// Whether a damaged part has no intact manifest, and so may have held any Raft group.
    is_unlisted: bool,
}

impl Damage {
    /// Whether a write of `group` may have been in a damaged part.
    pub(super) fn affects(&self, group: RaftGroupId) -> bool {
        self.is_unlisted || self.listed.contains(&group)
    }

    fn add_listed(&mut self, position: u64, groups: Vec<RaftGroupId>) {
        self.position.get_or_insert(position);
        self.listed.extend(groups);
    }

    fn add_unlisted(&mut self, position: u64) {
        self.position.get_or_insert(position);
        self.is_unlisted = true;
    }
}

/// Passes each write in the valid frames of a journal file to `visit`, in order, and returns the
/// file's damage. Reads at most `bytes_max` bytes.
pub(super) fn scan(
    disk: &dyn Disk,
    path: &Path,
    bytes_max: u64,
    mut visit: impl FnMut(Destination, &[u8]),
) -> Result<Damage, OpenError> {
    let file = disk::open_to_read(disk, path).map_err(OpenError::io("open", path))?;
    let end = file.len().map_err(OpenError::io("open", path))?.min(bytes_max);
    let (mut position, mut frames_end, mut damage) = (0, 0, Damage::default());
    let mut buffer = Vec::new();
    while position < end {
        let decoded = match read_frame(&*file, position, &mut buffer) {
            Ok(Block::Zeros) => {
                position += BLOCK_BYTES as u64;
                continue;
            }
            Ok(Block::Frame) => frame::decode(&buffer),
            Err(err) if !disk::is_unreadable(&err) => return Err(OpenError::io("read", path)(err)),
            Ok(Block::Other) | Err(_) => Err(FrameError::Invalid),
        };
        if frames_end < position {
            damage.add_unlisted(frames_end);
        }
        let bytes = match decoded {
            Ok(writes) => {
                writes.into_iter().for_each(|(to, data)| visit(to, data));
                buffer.len()
            }
            // Trust only the first frame's version. After a damaged frame, we may be looking at a
            // record's value, which a client can make look like a frame.
            Err(FrameError::NewerFormat(format)) if position == 0 => {
                let path = path.to_owned();
                return Err(OpenError::NewerFormat { path, format, supported: FORMAT });
            }
            Err(_) => match frame::manifest(&buffer, position) {
                // For the same reason, a manifest must not make us skip what may be valid frames.
                Some(manifest) if !damage.is_unlisted => {
                    damage.add_listed(position, manifest.groups);
                    manifest.bytes
                }
                _ => {
                    damage.add_unlisted(position);
                    BLOCK_BYTES
                }
            },
        };
        position += bytes.next_multiple_of(BLOCK_BYTES) as u64;
        frames_end = position;
    }
    Ok(damage)
}

/// What a block of a journal file starts with.
enum Block {
    Zeros,
    Frame,
    Other,
}

/// Reads the block at `position` into `buffer`. If the block starts a frame, reads exactly that
/// frame, without verifying it.
fn read_frame(file: &dyn File, position: u64, buffer: &mut Vec<u8>) -> io::Result<Block> {
    buffer.resize(BLOCK_BYTES, 0);
    let read = disk::read(file, buffer, position)?;
    buffer.truncate(read);
    let Some(bytes) = frame::claimed_bytes(buffer, position) else {
        return Ok(if buffer.iter().all(|byte| *byte == 0) { Block::Zeros } else { Block::Other });
    };
    buffer.resize(bytes, 0);
    let is_whole = bytes <= read || disk::read(file, buffer, position)? == bytes;
    Ok(if is_whole { Block::Frame } else { Block::Other })
}
