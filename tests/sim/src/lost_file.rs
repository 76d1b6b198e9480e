//! Removes, empties or rolls back one file or folder of a stopped broker.
//!
//! As in [`rot`](crate::rot), the fault spares what no broker can detect: the loss of only those entries
//! that `votes.log` does not yet record as synced. `docs/guarantees.md` states that limit.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};

use tidelog_log::disk::{Disk, Open};
use tidelog_log::dump;
use tidelog_log::sim::{Image, SimDisk};
use tidelog_types::{LogIndex, RaftGroupId};

use crate::cluster::DATA_DIR;
use crate::dice::Dice;

/// How many losses are drawn before the fault gives up.
const DRAWS_MAX: usize = 20;

const VOTES: &str = "votes.log";

/// A broker refuses to start without these files, until its operator restores them.
const ESSENTIAL: [&str; 2] = [VOTES, "node.toml"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum How {
    Removed,
    Emptied,
    RolledBack,
}

#[derive(Clone, Debug)]
pub(crate) struct Loss {
    pub(crate) path: PathBuf,
    pub(crate) how: How,
}

impl Loss {
    /// Draws a loss that changes the disk `now`, whose contents were `earlier` some seconds ago.
    /// Returns it with the resulting disk.
    pub(crate) fn draw(now: &Image, earlier: &Image, dice: &mut Dice) -> Option<(Self, Image)> {
        let kinds = paths_by_kind(now);
        let mut weighted = Vec::from_iter(kinds.values());
        // Only the first segment can disappear without leaving a gap.
        weighted.extend(std::iter::repeat_n(kinds.get("first segment"), 5).flatten());
        (0..DRAWS_MAX).find_map(|_| {
            let paths = weighted.get(dice.within(0..weighted.len().max(1) as u64) as usize)?;
            let path = paths[dice.within(0..paths.len() as u64) as usize].clone();
            let how = dice.pick(&[How::Removed, How::Removed, How::Emptied, How::RolledBack]);
            let loss = Self { path, how };
            let after = loss.apply(now, earlier).ok()?;
            let has_effect = after.fingerprint() != now.fingerprint();
            (has_effect && (loss.stops_broker() || is_detectable(now, &after)))
                .then_some((loss, after))
        })
    }

    /// Whether the broker must refuse to start.
    pub(crate) fn stops_broker(&self) -> bool {
        self.how != How::RolledBack && ESSENTIAL.iter().any(|name| self.path.ends_with(name))
    }

    pub(crate) fn affects_votes(&self) -> bool {
        self.path.ends_with(VOTES)
    }

    /// Returns the disk `now` with the file as it was `before` the loss.
    pub(crate) fn restore(&self, now: &Image, before: &Image) -> io::Result<Image> {
        Self { how: How::RolledBack, ..self.clone() }.apply(now, before)
    }

    fn apply(&self, now: &Image, earlier: &Image) -> io::Result<Image> {
        let disk = SimDisk::of(now.clone());
        for file in files(now, &self.path) {
            disk.remove_file(&file)?;
        }
        let is_folder = disk.exists(&self.path)?;
        match self.how {
            How::Removed if is_folder => disk.remove_dir(&self.path)?,
            How::Emptied if !is_folder => drop(disk.open(&self.path, Open::Create)?),
            How::Removed | How::Emptied => {}
            How::RolledBack => {
                let older = files(earlier, &self.path);
                older.first().ok_or(io::ErrorKind::NotFound)?;
                for file in older {
                    let bytes = IoSlice::new(earlier.bytes(&file).unwrap_or_default());
                    disk.open(&file, Open::Create)?.write_at(&[bytes], 0)?;
                }
            }
        }
        Ok(disk.image())
    }
}

/// The file at `path`, or the files in that folder.
fn files(image: &Image, path: &Path) -> Vec<PathBuf> {
    match image.bytes(path) {
        Some(_) => vec![path.to_owned()],
        None => image.names(path).map(|name| path.join(name)).collect(),
    }
}

fn paths_by_kind(image: &Image) -> BTreeMap<String, Vec<PathBuf>> {
    let mut kinds: BTreeMap<String, Vec<PathBuf>> = BTreeMap::new();
    let mut add = |kind: &str, path: &Path| {
        kinds.entry(kind.to_owned()).or_default().push(path.to_owned());
    };
    let data = Path::new(DATA_DIR);
    for name in image.names(data) {
        let path = data.join(name);
        if image.bytes(&path).is_some() {
            add(name.trim_start_matches(|digit: char| digit.is_ascii_digit()), &path);
            continue;
        }
        add("folder", &path);
        let segments = segments(image, &path);
        for file in files(image, &path) {
            let kind = match file.extension().or(file.file_name()).and_then(|kind| kind.to_str()) {
                _ if segments.last() == Some(&file) => "active segment",
                _ if segments.first() == Some(&file) => "first segment",
                kind => kind.unwrap_or_default(),
            };
            add(kind, &file);
        }
    }
    kinds
}

fn segments(image: &Image, dir: &Path) -> Vec<PathBuf> {
    image.names(dir).filter(|name| name.ends_with(".log")).map(|name| dir.join(name)).collect()
}

/// Whether every log that is shorter `after` the loss ends below its durable mark, and `votes.log`
/// still has the same replicas.
fn is_detectable(before: &Image, after: &Image) -> bool {
    let (old, new) = (marks(before), marks(after));
    BTreeSet::from_iter(old.keys()) == BTreeSet::from_iter(new.keys())
        && new.iter().all(|(group, mark)| {
            let end = log_end(after, *group);
            end == log_end(before, *group) || end < Some(*mark)
        })
}

fn marks(image: &Image) -> BTreeMap<RaftGroupId, LogIndex> {
    let records = dump::votes(&SimDisk::of(image.clone()), &Path::new(DATA_DIR).join(VOTES));
    let live = records.into_iter().flatten().filter(|(_, record)| !record.deleted);
    live.map(|(group, record)| (group, record.mark)).collect()
}

/// The end of the last segment that has a header, with the entries that only the journal has.
fn log_end(image: &Image, group: RaftGroupId) -> Option<LogIndex> {
    let disk = SimDisk::of(image.clone());
    let paths = segments(image, &Path::new(DATA_DIR).join(group.to_string()));
    let last = paths.iter().rev().find_map(|path| dump::segment(&disk, path).ok())?;
    let last = last.with_journal(&disk, Path::new(DATA_DIR)).ok()?;
    let first = last.head().frontier.next_index();
    Some(first.plus(last.map_while(|entry| entry.ok()?.ok()).count() as u64))
}
