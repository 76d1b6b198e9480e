//! The operations on a simulated disk, and which of them survive a power loss.

use super::image::{Image, Inode};

/// An operation that changed a disk or made changes durable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    /// Bytes were written.
    Write {
        /// The file that was written to.
        file: Inode,
        /// The byte position of the write.
        position: u64,
        /// The data that was written.
        bytes: Vec<u8>,
    },
    /// A file was truncated or extended.
    SetLen {
        /// The file that was resized.
        file: Inode,
        /// The new length.
        bytes: u64,
    },
    /// A file was created.
    CreateFile {
        /// The parent directory.
        dir: Inode,
        /// The name of the new file.
        name: String,
        /// The new file.
        file: Inode,
    },
    /// A directory was created.
    CreateDir {
        /// The parent directory.
        dir: Inode,
        /// The name of the new directory.
        name: String,
        /// The new directory.
        made: Inode,
    },
    /// A file or directory was renamed.
    Rename {
        /// The source directory.
        from: Inode,
        /// The old name.
        from_name: String,
        /// The target directory.
        to: Inode,
        /// The new name.
        to_name: String,
        /// The file or directory that was renamed.
        inode: Inode,
    },
    /// A name was removed.
    Unlink {
        /// The parent directory.
        dir: Inode,
        /// The name that was removed.
        name: String,
    },
    /// A file or directory was synced.
    Sync {
        /// The file or directory that was synced.
        inode: Inode,
    },
    /// A marker that a test inserted into the recording. It does not change the disk.
    Note(u64),
}

impl Op {
    /// Whether a sync of `inode` makes this operation durable.
    fn is_of(&self, inode: Inode) -> bool {
        match self {
            Self::Write { file, .. } | Self::SetLen { file, .. } => *file == inode,
            Self::CreateFile { dir, .. }
            | Self::CreateDir { dir, .. }
            | Self::Unlink { dir, .. } => *dir == inode,
            // A rename becomes durable when its target directory is synced.
            Self::Rename { to, .. } => *to == inode,
            Self::Sync { .. } | Self::Note(_) => false,
        }
    }
}

/// What a power loss does to the operations that were not synced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CrashPlan {
    /// All unsynced operations are lost.
    LoseAll,
    /// All unsynced operations survive.
    KeepAll,
    /// Only the n-th unsynced operation, counted from the oldest, is lost.
    LoseOne(usize),
    /// Only the n-th unsynced operation survives.
    KeepOne(usize),
    /// One write is torn: only its first bytes survive.
    Tear {
        /// The position of the write among the unsynced operations.
        nth: usize,
        /// The number of bytes that survive.
        keep: usize,
    },
    /// One write loses 512 bytes in the middle, because a disk can write sectors in any order.
    Hole {
        /// The position of the write among the unsynced operations.
        nth: usize,
        /// The byte position, within the write, at which the lost bytes start.
        at: usize,
    },
    /// One write leaves garbage in its first sector, as on a device that does not write sectors
    /// atomically. That also destroys the synced bytes that the write repeated.
    Garble {
        /// The position of the write among the unsynced operations.
        nth: usize,
    },
    /// Each operation is lost, torn or kept at random, using this seed.
    Random(u64),
}

/// The size of a sector, the smallest unit that a disk writes.
const SECTOR_BYTES: usize = 512;

/// A disk's durable contents, and the later operations that are not durable yet.
#[derive(Clone, Debug, Default)]
pub struct Timeline {
    durable: Image,
    unsynced: Vec<Op>,
}

impl Timeline {
    /// A disk with these contents, all durable.
    #[must_use]
    pub const fn new(durable: Image) -> Self {
        Self { durable, unsynced: Vec::new() }
    }

    /// Records one disk operation. A sync makes the earlier operations on its file or directory
    /// durable. Any other change is kept as unsynced.
    pub fn step(&mut self, op: &Op) {
        match op {
            Op::Sync { inode } => {
                let durable = &mut self.durable;
                self.unsynced.retain(|op| {
                    let synced = op.is_of(*inode);
                    if synced {
                        durable.apply(op);
                    }
                    !synced
                });
            }
            Op::Note(_) => {}
            op => {
                // A new file's data can be synced before the directory entry that names the file.
                // So if `op` creates a file or directory, add it to the durable contents now, but
                // without a name.
                self.durable.ensure(op);
                self.unsynced.push(op.clone());
            }
        }
    }

    /// Simulates a failed sync of `inode`. Its unsynced operations never become durable, although
    /// the page cache still shows them and the next sync succeeds.
    pub(super) fn fail_sync(&mut self, inode: Inode) {
        self.unsynced.retain(|op| !op.is_of(inode));
    }

    /// The operations that are not durable, oldest first.
    #[must_use]
    pub fn unsynced(&self) -> &[Op] {
        &self.unsynced
    }

    /// The durable contents.
    pub(super) const fn durable(&self) -> &Image {
        &self.durable
    }

    /// Mutable access to the disk's durable contents, so that a test can corrupt them.
    pub(super) const fn durable_mut(&mut self) -> &mut Image {
        &mut self.durable
    }

    /// The contents of the disk after a power loss.
    #[must_use]
    pub fn crash(&self, plan: CrashPlan) -> Image {
        let mut image = self.durable.clone();
        let mut rng = Rng(match plan {
            CrashPlan::Random(seed) => seed,
            _ => 0,
        });
        for (n, op) in self.unsynced.iter().enumerate() {
            match plan {
                CrashPlan::LoseAll => {}
                CrashPlan::KeepAll => image.apply(op),
                CrashPlan::LoseOne(nth) if n == nth => {}
                CrashPlan::KeepOne(nth) if n != nth => {}
                CrashPlan::Tear { nth, keep } if n == nth => tear(&mut image, op, keep),
                CrashPlan::Hole { nth, at } if n == nth => hole(&mut image, op, at),
                CrashPlan::Garble { nth } if n == nth => garble(&mut image, op),
                CrashPlan::Random(_) => match (rng.below(4), op) {
                    (0, _) => {}
                    (1, Op::Write { bytes, .. }) => {
                        tear(&mut image, op, rng.below(bytes.len() as u64 + 1) as usize);
                    }
                    (2, Op::Write { bytes, .. }) => {
                        hole(&mut image, op, rng.below(bytes.len() as u64 + 1) as usize);
                    }
                    _ => image.apply(op),
                },
                CrashPlan::LoseOne(_)
                | CrashPlan::KeepOne(_)
                | CrashPlan::Tear { .. }
                | CrashPlan::Hole { .. }
                | CrashPlan::Garble { .. } => image.apply(op),
            }
        }
        image
    }
}

fn tear(image: &mut Image, op: &Op, keep: usize) {
    if let Op::Write { file, position, bytes } = op {
        let bytes = bytes[..keep.min(bytes.len())].to_vec();
        image.apply(&Op::Write { file: *file, position: *position, bytes });
    }
}

fn hole(image: &mut Image, op: &Op, at: usize) {
    if let Op::Write { file, position, bytes } = op {
        tear(image, op, at);
        let behind = (at + SECTOR_BYTES).min(bytes.len());
        if behind < bytes.len() {
            let bytes = bytes[behind..].to_vec();
            image.apply(&Op::Write { file: *file, position: position + behind as u64, bytes });
        }
    }
}

fn garble(image: &mut Image, op: &Op) {
    if let Op::Write { file, position, bytes } = op {
        let bytes = bytes.iter().take(SECTOR_BYTES).map(|byte| !byte).collect();
        image.apply(&Op::Write { file: *file, position: *position, bytes });
    }
}

/// A deterministic random number generator (SplitMix64).
#[derive(Debug)]
struct Rng(u64);

impl Rng {
    fn below(&mut self, sides: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (z ^ (z >> 31)) % sides
    }
}
