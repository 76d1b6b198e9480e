//! The folder of an export. A hidden list of its files lets a later export replace them, and no others.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Component, Path, PathBuf};

use tidelog_terminal::{Failure, Globals, confirm_local};
use tidelog_types::CollectTree;

/// Has a line `CHECKSUM PATH` for each file.
const MANIFEST: &str = ".tidelog-export";

pub(super) struct Folder<'a> {
    root: &'a Path,
    /// The files of the last export, with their checksums.
    exported: BTreeMap<PathBuf, String>,
}

impl<'a> Folder<'a> {
    /// Fails unless the folder is new, empty or an earlier export.
    pub(super) fn open(root: &'a Path) -> Result<Self, Failure> {
        let manifest = fs::read_to_string(root.join(MANIFEST));
        let mut entries = fs::read_dir(root).into_iter().flatten().flatten();
        if manifest.is_err()
            && entries.any(|entry| !entry.file_name().to_string_lossy().starts_with('.'))
        {
            return Err(Failure::usage(format!("{} is not empty", root.display())).next_step(
                format!("name a new folder, or one that has the {MANIFEST} of an earlier export"),
            ));
        }
        let manifest = manifest.unwrap_or_default();
        let lines = manifest.lines().filter_map(|line| line.split_once(' '));
        let files = lines.map(|(checksum, path)| (PathBuf::from(path), checksum.to_owned()));
        let is_inside =
            |path: &Path| path.components().all(|part| matches!(part, Component::Normal(_)));
        Ok(Self { root, exported: files.filter(|(path, _)| is_inside(path)).collect_tree() })
    }

    /// Replaces the last export with `texts`. Asks before it loses a person's edits, or removes a file for
    /// an export that is not complete.
    pub(super) fn replace(
        &self,
        globals: &Globals,
        texts: &BTreeMap<PathBuf, String>,
        is_complete: bool,
    ) -> Result<(), Failure> {
        let stale = Vec::from_iter(
            self.exported
                .keys()
                .filter(|path| !texts.contains_key(*path) && self.root.join(path).exists()),
        );
        let edited = Vec::from_iter(
            texts
                .keys()
                .chain(stale.iter().copied())
                .filter(|path| self.is_edited(path, texts.get(*path))),
        );
        if !edited.is_empty() {
            confirm_local(globals, &format!("this discards the edits to {}", names(&edited)))?;
        }
        if !is_complete && !stale.is_empty() {
            confirm_local(
                globals,
                &format!("this export is partial, and removes {}", names(&stale)),
            )?;
        }
        texts.iter().try_for_each(|(path, text)| write(&self.root.join(path), text))?;
        for path in stale.into_iter().map(|path| self.root.join(path)) {
            fs::remove_file(&path).map_err(|error| {
                Failure::because(format!("cannot remove {}", path.display()), &error)
            })?;
        }
        let lines = Vec::from_iter(
            texts
                .iter()
                .map(|(path, text)| format!("{} {}\n", checksum(text.as_bytes()), path.display())),
        );
        write(&self.root.join(MANIFEST), &lines.concat())
    }

    /// Whether a file has other contents than the last export and the new one.
    fn is_edited(&self, path: &Path, new: Option<&String>) -> bool {
        let Ok(current) = fs::read(self.root.join(path)).map(|bytes| checksum(&bytes)) else {
            return false;
        };
        self.exported.get(path) != Some(&current)
            && new.is_none_or(|new| checksum(new.as_bytes()) != current)
    }
}

/// Ignores carriage returns, which Git may add on checkout.
fn checksum(bytes: &[u8]) -> String {
    format!("{:08x}", bytes.split(|byte| *byte == b'\r').fold(0, crc32c::crc32c_append))
}

fn names(paths: &[&PathBuf]) -> String {
    Vec::from_iter(paths.iter().map(|path| path.display().to_string())).join(", ")
}

fn write(path: &Path, text: &str) -> Result<(), Failure> {
    path.parent()
        .map_or(Ok(()), fs::create_dir_all)
        .and_then(|()| fs::write(path, text))
        .map_err(|error| Failure::because(format!("cannot write {}", path.display()), &error))
}
