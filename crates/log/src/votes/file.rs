//! The votes file on disk: appending, replaying and compacting it.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tidelog_types::{NodeId, RaftGroupId};

use super::record::{Record, VoteRecord};
use crate::disk::{self, Disk, File, Open, Route};
use crate::error::OpenError;
use crate::full_disk::Failure;
use crate::wire::Reader;

/// The votes file is compacted only when it is larger than this many bytes.
const COMPACT_BYTES_MIN: u64 = 64 * 1024;

/// The file is compacted when it has more than this many records per Raft group.
const COMPACT_RATIO: u64 = 4;

/// The header of the votes file. A new file is renamed into place only when it is complete and
/// synced.
///
/// ```text
///  0  magic       8  "tidevote"
///  8  format      4  1
/// 12  zero        4
/// 16  node        8
/// 24  generation  8  incremented by each compaction
/// 32  records     8  the number of initial records, all synced before the rename
/// 40  zero       20
/// 60  crc32c      4  of the bytes before
/// ```
#[derive(Clone, Copy, Debug)]
struct Head {
    node: NodeId,
    generation: u64,
    records: u64,
}

const MAGIC: &[u8; 8] = b"tidevote";
pub(crate) const FORMAT: u32 = 1;
const HEAD_BYTES: usize = 64;

impl Head {
    fn encode(&self) -> [u8; HEAD_BYTES] {
        let mut out = [0; HEAD_BYTES];
        out[..8].copy_from_slice(MAGIC);
        out[8..12].copy_from_slice(&FORMAT.to_be_bytes());
        out[16..24].copy_from_slice(&self.node.to_u64().to_be_bytes());
        out[24..32].copy_from_slice(&self.generation.to_be_bytes());
        out[32..40].copy_from_slice(&self.records.to_be_bytes());
        let crc = crc32c::crc32c(&out[..60]);
        out[60..].copy_from_slice(&crc.to_be_bytes());
        out
    }

    fn decode(bytes: &[u8], path: &Path) -> Result<Self, OpenError> {
        let corrupt = |reason: &str| OpenError::Corrupt {
            path: path.to_owned(),
            position: 0,
            index: None,
            reason: reason.to_owned(),
        };
        let head = bytes.get(..HEAD_BYTES).ok_or_else(|| corrupt("header is truncated"))?;
        let mut reader = Reader::new(head);
        if &reader.array::<8>() != MAGIC {
            return Err(corrupt("not a votes file"));
        }
        let format = reader.u32();
        let intact = crc32c::crc32c(&head[..60]) == Reader::new(&head[60..]).u32();
        if intact && format > FORMAT {
            return Err(OpenError::NewerFormat {
                path: path.to_owned(),
                format,
                supported: FORMAT,
            });
        }
        if !intact || format != FORMAT {
            return Err(corrupt("header fails its CRC"));
        }
        reader.u32();
        let node = NodeId::from_u64(reader.u64());
        Ok(Self { node, generation: reader.u64(), records: reader.u64() })
    }
}

/// The open votes file, `votes.log`. It is accessed only under the lock that serializes its
/// flushes.
#[derive(Debug)]
pub(super) struct VotesFile {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    file: Arc<dyn File>,
    node: NodeId,
    generation: u64,
    /// The number of records in the file, which is also the sequence number of the next one. All of
    /// them are synced.
    next: u64,
    /// Whether another record must still be written after the newest votes. A later record proves
    /// to recovery that those votes were synced. Without that proof, recovery would mistake a
    /// corrupt vote for an interrupted write.
    unsealed: bool,
}

type Groups = BTreeMap<RaftGroupId, VoteRecord>;

impl VotesFile {
    pub(super) fn open(
        disk: Arc<dyn Disk>,
        path: PathBuf,
        node: NodeId,
    ) -> Result<(Self, Groups), OpenError> {
        let io = |action| OpenError::io(action, path.clone());
        if !disk.exists(&path).map_err(io("check for"))? {
            let head = Head { node, generation: 1, records: 0 };
            disk::replace(&*disk, &path, &head.encode()).map_err(io("create"))?;
        }
        let file = disk.open(&path, Open::Write).map_err(io("open"))?;
        let bytes = disk::read_all(&*disk, &path).map_err(io("read"))?;
        let head = Head::decode(&bytes, &path)?;
        if head.node != node {
            return Err(OpenError::Foreign { path, found: head.node, expected: node });
        }

        let (groups, next) = replay(&bytes, &head, &path)?;
        let end = position(next);
        // Truncate even if the file already has the right length. The previous process may have
        // truncated it without syncing.
        file.set_len(end).map_err(io("truncate"))?;
        // The previous process's last writes or rename may exist only in the page cache. If that
        // process's fsync failed, the kernel treats the pages as clean, and our fsync would skip
        // them. Write them again so that it doesn't.
        disk::rewrite(&*file, 0..end).map_err(io("rewrite"))?;
        file.sync_all().map_err(io("sync"))?;
        if let Some(dir) = path.parent() {
            disk.sync_dir(dir).map_err(io("sync the directory of"))?;
        }
        let generation = head.generation;
        Ok((Self { disk, path, file, node, generation, next, unsealed: true }, groups))
    }

    /// Rereads the whole file from the device, and describes any corruption in it.
    ///
    /// # Errors
    /// A read failed for a reason other than corruption.
    pub(super) fn damage(&self) -> io::Result<Option<String>> {
        let bytes = match disk::read_all_by(&*self.disk, &self.path, Route::Direct) {
            Ok(bytes) => bytes,
            Err(err) if disk::is_unreadable(&err) => {
                return Ok(Some(format!("{} cannot be read: {err}", self.path.display())));
            }
            Err(err) => return Err(err),
        };
        let head = Head::decode(&bytes, &self.path);
        Ok(match head.and_then(|head| replay(&bytes, &head, &self.path)) {
            Ok((_, next)) if next == self.next => None,
            // The file ends with an invalid record. Report it, because the next startup would
            // mistake it for an interrupted write and silently drop it.
            Ok((_, next)) => Some(format!(
                "{}: record {next} of {} at byte {} is corrupt",
                self.path.display(),
                self.next,
                position(next)
            )),
            Err(err) => Some(err.to_string()),
        })
    }

    /// Whether the votes file should be compacted instead of having `more` records appended to it.
    /// That is the case once the file is large and most of its records are outdated. Compaction
    /// keeps only the newest record of each Raft group.
    pub(super) fn wants_compaction(&self, more: usize, groups: usize) -> bool {
        let records = self.next + more as u64;
        position(records) > COMPACT_BYTES_MIN && records > COMPACT_RATIO * groups as u64
    }

    /// Appends and syncs `records`, and returns the bytes written.
    ///
    /// Set `urgent` if the records hold changes that must not be lost, such as new votes. Recovery
    /// knows that such changes were synced only if another record follows them in the file.
    ///
    /// Set `seal` to make sure that one does. If `records` is empty and the last urgent changes
    /// have no record after them yet, this then appends an empty record.
    pub(super) fn append(
        &mut self,
        records: &[(RaftGroupId, VoteRecord)],
        urgent: bool,
        seal: bool,
    ) -> Result<u64, Failure> {
        let alone = records.is_empty();
        if alone && !(seal && self.unsealed) {
            return Ok(0);
        }
        let synced_end = self.next;
        let mut bytes = Vec::with_capacity(records.len().max(1) * Record::BYTES);
        let seal_record = alone.then_some(None);
        for (n, group) in records.iter().copied().map(Some).chain(seal_record).enumerate() {
            let record = Record { sequence: self.next + n as u64, synced_end, group };
            bytes.extend_from_slice(&record.encode(self.generation));
        }
        let at = position(self.next);
        let written = self.file.write_at(&[IoSlice::new(&bytes)], at);
        if let Err(failure) = written.map_err(Failure::of_write) {
            if matches!(failure, Failure::Full(_)) {
                // On ENOSPC, truncate the partial write to free the space for other files.
                self.file.set_len(at)?;
            }
            return Err(failure);
        }
        self.file.sync_data()?;
        self.next += (bytes.len() / Record::BYTES) as u64;
        // If these records hold new votes or other changes that must not be lost, a later record
        // must still prove to recovery that they were synced. Otherwise they need no proof, because
        // they only repeat votes that are already in the file.
        self.unsealed = urgent;
        Ok(bytes.len() as u64)
    }

    /// Atomically replaces the file with a new one that holds only these records.
    pub(super) fn compact(
        &mut self,
        records: &[(RaftGroupId, VoteRecord)],
    ) -> Result<u64, Failure> {
        let count = records.len() as u64;
        let generation = self.generation + 1;
        let mut bytes = Head { node: self.node, generation, records: count }.encode().to_vec();
        for (sequence, group) in (0..).zip(records) {
            let record = Record { sequence, synced_end: count, group: Some(*group) };
            bytes.extend_from_slice(&record.encode(generation));
        }
        disk::try_replace(&*self.disk, &self.path, &bytes)?;
        self.file = self.disk.open(&self.path, Open::Write)?;
        self.generation = generation;
        self.next = count;
        self.unsealed = false;
        Ok(bytes.len() as u64)
    }
}

const fn position(sequence: u64) -> u64 {
    HEAD_BYTES as u64 + sequence * Record::BYTES as u64
}

/// Decodes a votes file, and returns the newest record of each Raft group.
pub(crate) fn read(bytes: &[u8], path: &Path) -> Result<Vec<(RaftGroupId, VoteRecord)>, OpenError> {
    let head = Head::decode(bytes, path)?;
    let (groups, _) = replay(bytes, &head, path)?;
    Ok(groups.into_iter().collect())
}

/// Replays the records. Returns each Raft group's newest record and the number of valid records.
///
/// An invalid record normally means that a crash interrupted the last write, so the replay ends
/// there. But the file's header or a later record may prove that the invalid record had been
/// synced. A vote may then have been lost, and this returns an error.
fn replay(bytes: &[u8], head: &Head, path: &Path) -> Result<(Groups, u64), OpenError> {
    let mut groups = Groups::new();
    let slots = bytes.get(HEAD_BYTES..).unwrap_or_default().chunks(Record::BYTES);
    let mut records = (0..).zip(slots.map(|slot| Record::decode(slot, head.generation)));
    let mut next = 0;
    for (sequence, record) in records.by_ref() {
        match record {
            Some(record) if record.sequence == sequence => {
                groups.extend(record.group);
                next = sequence + 1;
            }
            _ => break,
        }
    }
    let vouched = records.filter_map(|(_, record)| record).any(|record| record.synced_end > next);
    if vouched || next < head.records {
        return Err(OpenError::Corrupt {
            path: path.to_owned(),
            position: position(next),
            index: None,
            reason: "a vote record that was already synced is corrupt".to_owned(),
        });
    }
    Ok((groups, next))
}
