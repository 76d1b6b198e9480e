//! Making a closed segment whole again whose bytes have rotted.
//!
//! The entries that are whole are kept; the damaged ones come from another replica. The chain
//! vouches for them: the head of the next segment holds the chain value that they must end with, so
//! whoever sent them, what takes the damaged file's place are the entries that were here. That makes it
//! safe while the group goes on: to Raft nothing has happened.
//!
//! Nothing else may be asked for: a leader's newest entries are nowhere else,
//! and may get nowhere before its followers can be sent what is damaged.
//!
//! The other replica may have compacted them less, or further. From then on the segment counts as not
//! compacted, so that the next compaction takes out again what was superseded.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tidelog_types::{LogIndex, Offset};

use super::rewrite::Rewrite;
use super::{Log, lock};
use crate::disk::{self, Disk, File, Open};
use crate::entry::NewEntry;
use crate::error::Error;
use crate::segment::{Scanned, Scanner};

/// How much is read at a time.
const CHUNK_BYTES: usize = 1024 * 1024;

/// What a disk fails to read at least.
const SECTOR_BYTES: usize = 4096;

/// What the bytes of a damaged file are kept under, for people.
pub(super) const ROTTEN: &str = "rotten";

/// A closed segment that is being made whole.
#[derive(Debug)]
pub struct Mending {
    log: Arc<Log>,
    rewrite: Rewrite,
    /// Over the damaged file.
    scanner: Scanner,
    /// Its first whole entry that is not copied yet; `None` when all the rest must come from others.
    whole: Option<NewEntry>,
}

impl Log {
    /// Begins to mend the closed segment that begins at `first`: copies what is whole before the
    /// damage. Blocks.
    ///
    /// # Errors
    /// [`Error::Gone`] when the segment was purged or cut meanwhile; [`Error::Refused`] when it still
    /// takes entries; the disk.
    pub fn mend(self: &Arc<Self>, first: LogIndex) -> Result<Mending, Error> {
        let closed = self.closed_segment(first)?;
        // Before anything is fetched: from then on nobody may be told that it is compacted.
        self.uncompact(closed.segment.base_offset())?;
        let mut scanner = closed.segment.scan_apart(CHUNK_BYTES)?;
        let rewrite = Rewrite::begin(self, closed)?;
        let whole = scanner.next_whole().map(as_new);
        let mut mending = Mending { log: Arc::clone(self), rewrite, scanner, whole };
        mending.copy_whole()?;
        Ok(mending)
    }

    /// Takes the damaged start point of a segment away that is not the first: the segment then counts
    /// as one without. Blocks.
    ///
    /// # Errors
    /// [`Error::Refused`] for the first segment, which needs its own; the disk.
    pub fn forget_start(&self, first: LogIndex) -> Result<(), Error> {
        let _upkeep = lock(&self.upkeep);
        let segment = {
            let state = self.state();
            if state.first_index() == first {
                return Err(Error::Refused { reason: format!("the log begins at {first}") });
            }
            let at = state.segment_of(first).ok_or(Error::Gone { index: first })?;
            Arc::clone(&state.segments[at])
        };
        let path = segment.beside("start");
        segment.set_unstarted();
        let removed = self.env.disk.remove_file(&path);
        removed
            .and_then(|()| self.env.disk.sync_dir(&self.dir))
            .map_err(Error::io("remove start point", path))
    }
}

impl Mending {
    /// The offset behind the last record of the segment.
    #[must_use]
    pub fn end_offset(&self) -> Offset {
        self.rewrite.end_offset()
    }

    /// Which entries are wanted next; empty when there is nothing to fetch any more.
    #[must_use]
    pub fn wanted(&self) -> Range<LogIndex> {
        let Range { start, end } = self.rewrite.missing();
        start..self.whole.as_ref().map_or(end, |whole| whole.position.index.min(end))
    }

    /// Takes the next of the wanted entries, as another replica has them, and what is whole behind them. Blocks.
    ///
    /// # Errors
    /// [`Error::ChainMismatch`] and the like when they are not what was here; the disk.
    pub fn push(&mut self, entries: &[NewEntry]) -> Result<(), Error> {
        self.rewrite.push(entries.to_vec())?;
        self.copy_whole()
    }

    /// Puts the whole segment in the place of the damaged one, whose bytes are kept aside; says
    /// where. Blocks.
    ///
    /// # Errors
    /// [`Error::Gone`] when the segment was purged or cut meanwhile; [`Error::Refused`] when entries
    /// are missing, or are not those that were here; the disk.
    pub fn finish(self) -> Result<PathBuf, Error> {
        let Self { log, rewrite, .. } = self;
        let segment = Arc::clone(rewrite.segment());
        let aside = segment.beside(ROTTEN);
        let disk = &*log.env.disk;
        // Not with the rest, which keeps the log from being cut: where sectors cannot be read this takes long.
        let kept = keep_aside(disk, &segment.path, &aside);
        let finished = kept.map_err(Error::io("keep the bytes of", &segment.path)).and_then(|()| {
            // Again: a compaction that began meanwhile has seen the damaged segment.
            rewrite.finish(|| log.uncompact_within(segment.base_offset()))
        });
        if finished.is_err() && !log.holds(&segment) {
            // Nobody else would take it away.
            disk::remove_if_there(disk, &aside).map_err(Error::io("remove", &aside))?;
        }
        finished.map(|()| aside)
    }

    /// Copies entries of the damaged file up to the next that is not whole.
    fn copy_whole(&mut self) -> Result<(), Error> {
        while let Some(entry) =
            self.whole.take_if(|it| it.position.index <= self.rewrite.missing().start)
        {
            match self.rewrite.push(vec![entry]) {
                Ok(()) => self.whole = self.scanner.next_whole().map(as_new),
                Err(err @ Error::Io { .. }) => return Err(err),
                // Damage that its CRC does not show, such as an entry of another place.
                Err(_) => break,
            }
        }
        Ok(())
    }
}

/// A scanned entry, as one to write.
fn as_new(entry: Scanned) -> NewEntry {
    let header = entry.envelope.header;
    NewEntry {
        position: header.position,
        kind: header.kind,
        append_time: header.append_time,
        ordinal: header.ordinal,
        body: entry.parts,
        expect_chain: Some(header.chain),
        original: entry.envelope.table.original,
    }
}

/// Copies the bytes of a damaged file, as far as the disk gives them.
pub(super) fn keep_aside(disk: &dyn Disk, path: &Path, aside: &Path) -> io::Result<()> {
    disk::remove_if_there(disk, aside)?;
    let kept = disk.open(aside, Open::Create)?;
    let bytes = disk::open_to_read(disk, path)?.len()?;
    // What the disk refuses ends what can be kept, not the repair.
    let _ = copy(disk, path, &*kept, 0..bytes);
    kept.sync_all()
}

fn copy(disk: &dyn Disk, from: &Path, to: &dyn File, range: Range<u64>) -> io::Result<()> {
    let file = disk::open_to_read(disk, from)?;
    let mut chunk = vec![0; CHUNK_BYTES];
    let mut position = range.start;
    while position < range.end {
        let wanted = (range.end - position).min(chunk.len() as u64) as usize;
        match disk::read(&*file, &mut chunk[..wanted], position) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(read) => {
                to.write_at(&[IoSlice::new(&chunk[..read])], position)?;
                position += read as u64;
            }
            // From here on piece by piece: what cannot be read is left out, and nothing behind it.
            Err(err) if disk::is_unreadable(&err) && chunk.len() > SECTOR_BYTES => {
                chunk.truncate(SECTOR_BYTES);
            }
            Err(err) if disk::is_unreadable(&err) => position += wanted as u64,
            Err(err) => return Err(err),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::{Action, Fault, SimDisk};

    #[test]
    fn what_cannot_be_read_is_left_out_and_nothing_behind_it() {
        let disk = SimDisk::new();
        let (from, aside) = (Path::new("/damaged"), Path::new("/kept"));
        let bytes: Vec<u8> = (0..SECTOR_BYTES * 3).map(|n| (n / SECTOR_BYTES) as u8 + 1).collect();
        disk.open(from, Open::Create).unwrap().write_at(&[IoSlice::new(&bytes)], 0).unwrap();
        // All at once, and then the first sector, each twice.
        disk.fail(Fault { action: Action::Read, path: "damaged".into(), after: 0, times: 4 });
        keep_aside(&disk, from, aside).unwrap();
        let kept = disk::read_all(&disk, aside).unwrap();
        assert_eq!(kept.len(), bytes.len());
        assert!(kept[..SECTOR_BYTES].iter().all(|byte| *byte == 0));
        assert_eq!(kept[SECTOR_BYTES..], bytes[SECTOR_BYTES..]);
    }
}
