//! Reading a journal file: its valid frames, and the damage between and after them.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use tidelog_types::RaftGroupId;

use super::frame::{self, Destination, FORMAT, FrameError, Generation};
use crate::disk::{self, BLOCK_BYTES, Disk, File};
use crate::error::OpenError;

/// The parts of a journal file that are unreadable, or are neither unused nor a valid frame. Unused
/// blocks before a frame count too, because frames are written without gaps.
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
    file.read_ahead(0..end);
    let (mut position, mut frames_end, mut damage) = (0, 0, Damage::default());
    let (mut buffer, mut generation, mut next_block) = (Vec::new(), None, 0);
    while position < end {
        let block = match read_frame(&*file, position, &mut generation, &mut buffer) {
            Err(err) if !disk::is_unreadable(&err) => return Err(OpenError::io("read", path)(err)),
            block => block.ok(),
        };
        let is_frame = matches!(block, Some(Block::Frame | Block::Truncated));
        let is_unused = match generation {
            _ if is_frame => false,
            None => block.is_some() && buffer.iter().all(|byte| *byte == 0),
            // Old data can be anything, but a damaged frame has changed the block after the last one.
            Some(_) if frames_end < position => true,
            Some(_) => position > 0 && block.is_some() && frame::fingerprint(&buffer) == next_block,
        };
        if is_unused {
            position += BLOCK_BYTES as u64;
            continue;
        }
        let decoded = match block {
            Some(Block::Frame) => frame::decode(&buffer),
            _ => Err(FrameError::Invalid),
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
                Some(manifest) if is_frame && !damage.is_unlisted => {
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
        next_block = frame::claimed_next_block(&buffer);
    }
    Ok(damage)
}

/// What a block of a journal file starts with.
#[derive(Clone, Copy)]
enum Block {
    /// A frame of the file's generation.
    Frame,
    /// Such a frame, which the end of the file cuts off.
    Truncated,
    Other,
}

/// Reads the block at `position` into `buffer`. If the block starts a frame, reads exactly that
/// frame, without verifying it. The first block sets the file's `generation`.
fn read_frame(
    file: &dyn File,
    position: u64,
    generation: &mut Option<Generation>,
    buffer: &mut Vec<u8>,
) -> io::Result<Block> {
    buffer.resize(BLOCK_BYTES, 0);
    let read = disk::read(file, buffer, position)?;
    buffer.truncate(read);
    if position == 0 {
        *generation = frame::claimed_generation(buffer);
    }
    let is_current = frame::claimed_generation(buffer) == *generation;
    let Some(bytes) = frame::claimed_bytes(buffer, position).filter(|_| is_current) else {
        return Ok(Block::Other);
    };
    buffer.resize(bytes, 0);
    let is_whole = bytes <= read || disk::read(file, buffer, position)? == bytes;
    Ok(if is_whole { Block::Frame } else { Block::Truncated })
}
