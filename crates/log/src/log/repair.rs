//! Repairs a corrupt closed segment while its Raft group keeps running.
//!
//! The repair copies the intact entries to a new file, and fetches the corrupt ones from another
//! replica. The next segment's header stores the checksum of the whole log up to the end of this
//! segment, and the new file must match it. So whichever replica sends the entries, the repaired
//! segment holds the same ones as before, and Raft sees no change.
//!
//! Any replica that has the entries must be able to supply them, even one that lags. A repair that
//! waited for an up-to-date replica might never finish: if this replica is the leader, its
//! followers may be unable to catch up until the segment is repaired.
//!
//! The other replica may have compacted more or fewer records than this replica has. The segment is
//! therefore marked as uncompacted, and the next compaction processes it again.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tidelog_types::{LogIndex, Offset};

use super::rewrite::Rewrite;
use super::{Log, lock};
use crate::disk::{self, Disk, File, Open, Route};
use crate::entry::NewEntry;
use crate::error::Error;
use crate::segment::{Scanned, Scanner};

/// How much is read at a time.
pub(super) const CHUNK_BYTES: usize = 1024 * 1024;

/// The smallest unit in which disk reads fail.
const SECTOR_BYTES: usize = 4096;

/// The file name extension of the copy of a corrupt segment that is kept for diagnosis.
pub(super) const CORRUPT_COPY: &str = "rotten";

/// The repair of one closed segment, in progress.
#[derive(Debug)]
pub struct SegmentRepair {
    log: Arc<Log>,
    rewrite: Rewrite,
    /// Scans the corrupt file, unless it is missing.
    scanner: Option<Scanner>,
    /// The next intact entry of the corrupt file that has not been copied to the new file yet.
    /// `None` means that all remaining entries must be fetched from another replica.
    intact: Option<NewEntry>,
}

impl Log {
    /// Starts repairing the closed segment whose first index is `first`, and copies the intact
    /// entries before the corruption. Blocks.
    ///
    /// # Errors
    /// [`Error::Gone`] if the segment was purged, merged or truncated, [`Error::Refused`] if it is the
    /// active segment, or an I/O error.
    pub fn repair_segment(self: &Arc<Self>, first: LogIndex) -> Result<SegmentRepair, Error> {
        let closed = self.closed_segment(first)?;
        if closed.segment.is_merged() {
            return Err(Error::Gone { index: first });
        }
        // Mark the segment as not compacted before fetching entries, because the other replica may
        // still have records that we had already compacted away.
        self.uncompact(closed.segment.base_offset())?;
        let mut scanner = closed.segment.scan_if_exists(CHUNK_BYTES, Route::PageCache)?;
        let rewrite = Rewrite::begin(self, closed)?;
        let intact = scanner.as_mut().and_then(Scanner::next_intact).map(as_new);
        let mut repair = SegmentRepair { log: Arc::clone(self), rewrite, scanner, intact };
        repair.copy_intact()?;
        Ok(repair)
    }

    /// Removes the corrupt checkpoint of a segment other than the first. The segment then has no
    /// checkpoint. Blocks.
    ///
    /// # Errors
    /// [`Error::Refused`] for the first segment, which cannot do without its checkpoint, or an I/O
    /// error.
    pub fn remove_checkpoint(&self, first: LogIndex) -> Result<(), Error> {
        let _maintenance = lock(&self.maintenance_lock);
        let segment = {
            let state = self.state();
            if state.starts_from(first) {
                return Err(Error::Refused {
                    reason: format!(
                        "cannot remove the snapshot at index {first}: the log starts from it"
                    ),
                });
            }
            let at = state.segment_named(first).ok_or(Error::Gone { index: first })?;
            Arc::clone(&state.segments[at])
        };
        let path = segment.path_with("start");
        segment.clear_has_checkpoint();
        let removed = disk::remove_if_exists(&*self.env.disk, &path);
        removed
            .and_then(|_| self.env.disk.sync_dir(&self.dir))
            .map_err(Error::io("remove checkpoint", path))
    }
}

impl SegmentRepair {
    /// The offset after the segment's last record.
    #[must_use]
    pub fn end_offset(&self) -> Offset {
        self.rewrite.end().next_offset
    }

    /// The indexes of the entries that the repair needs next from another replica. The range is
    /// empty when there is nothing left to fetch.
    #[must_use]
    pub fn wanted(&self) -> Range<LogIndex> {
        let Range { start, end } = self.rewrite.missing();
        start..self.intact.as_ref().map_or(end, |intact| intact.position.index.min(end))
    }

    /// Writes the next wanted entries, fetched from another replica, and copies the intact entries
    /// that follow them. Blocks.
    ///
    /// # Errors
    /// [`Error::ChainMismatch`] or a similar error if the entries differ from the original ones, or
    /// an I/O error.
    pub fn push(&mut self, entries: &[NewEntry]) -> Result<(), Error> {
        self.rewrite.push(entries.to_vec())?;
        self.copy_intact()
    }

    /// Replaces the corrupt segment with the repaired one. Returns the path of a copy of the
    /// corrupt file. Blocks.
    ///
    /// # Errors
    /// [`Error::Gone`] if the segment was purged or truncated, [`Error::Refused`] if entries are
    /// missing or differ from the original ones, or an I/O error.
    pub fn finish(self) -> Result<PathBuf, Error> {
        replace_corrupt(&self.log, self.rewrite)
    }

    /// Copies entries from the corrupt file until it reaches one that is not intact.
    fn copy_intact(&mut self) -> Result<(), Error> {
        while let Some(entry) =
            self.intact.take_if(|it| it.position.index <= self.rewrite.missing().start)
        {
            match self.rewrite.push(vec![entry]) {
                Ok(()) => {
                    self.intact = self.scanner.as_mut().and_then(Scanner::next_intact).map(as_new)
                }
                Err(err @ Error::Io { .. }) => return Err(err),
                // The entry's CRC is valid, but the entry does not follow the previous one. That
                // can happen if the disk wrote it to the wrong place. Treat it as corrupt.
                Err(_) => break,
            }
        }
        Ok(())
    }
}

/// Completes a repair, and returns the path of a copy of the corrupt file.
pub(super) fn replace_corrupt(log: &Log, rewrite: Rewrite) -> Result<PathBuf, Error> {
    let segment = Arc::clone(rewrite.segment());
    let aside = segment.path_with(CORRUPT_COPY);
    let disk = &*log.env.disk;
    // Save a copy of the corrupt file before taking the lock that blocks truncation, because
    // bad sectors can make copying very slow.
    let kept = save_copy(disk, &segment.path, &aside);
    let finished = kept.map_err(Error::io("save a copy of", &segment.path)).and_then(|()| {
        // The leader's copy may have records that this replica has compacted away, so the segment
        // must be compacted again. A pass that started during the repair would undo the first mark.
        rewrite.finish(|| log.uncompact_within(segment.base_offset()))
    });
    if finished.is_err() && !log.contains_segment(&segment) {
        // The segment no longer exists, so retention would never delete the copy of its corrupt
        // file. Delete the copy now.
        disk::remove_if_exists(disk, &aside).map_err(Error::io("remove", &aside))?;
    }
    finished.map(|_| aside)
}

/// Converts an entry that was read from the corrupt file into one that can be written to the new
/// file.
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

/// Copies the readable bytes of a corrupt file to `aside`, for diagnosis.
pub(super) fn save_copy(disk: &dyn Disk, path: &Path, aside: &Path) -> io::Result<()> {
    if !disk.exists(path)? {
        return Ok(());
    }
    disk::remove_if_exists(disk, aside)?;
    let kept = disk.open(aside, Open::Create)?;
    let bytes = disk::open_to_read(disk, path)?.len()?;
    // The copy is best effort. An error here must not stop the repair.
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
            // Continue one sector at a time, so that only the unreadable sectors are skipped.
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
    fn the_copy_skips_only_unreadable_sectors() {
        let disk = SimDisk::new();
        let (from, aside) = (Path::new("/damaged"), Path::new("/kept"));
        let bytes: Vec<u8> = (0..SECTOR_BYTES * 3).map(|n| (n / SECTOR_BYTES) as u8 + 1).collect();
        disk.open(from, Open::Create).unwrap().write_at(&[IoSlice::new(&bytes)], 0).unwrap();
        // Fail the read of the whole file and the read of the first sector, each with its retry.
        disk.fail(Fault { action: Action::Read, path: "damaged".into(), after: 0, times: 4 });
        save_copy(&disk, from, aside).unwrap();
        let kept = disk::read_all(&disk, aside).unwrap();
        assert_eq!(kept.len(), bytes.len());
        assert!(kept[..SECTOR_BYTES].iter().all(|byte| *byte == 0));
        assert_eq!(kept[SECTOR_BYTES..], bytes[SECTOR_BYTES..]);
    }
}
