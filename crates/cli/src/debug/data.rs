//! Collects file names, sizes and headers from a data directory. Record data is never included.

use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::Serialize;
use tidelog_log::disk::OsDisk;
use tidelog_log::dump;
use tidelog_terminal::output::{json, json_list};
use tidelog_terminal::{Failure, with_sources};

use crate::debug::contents::Bundle;

/// The broker's identity file, which contains no secrets.
const IDENTITY: &str = "node.toml";

/// The maximum number of files to list. A longer listing is marked as truncated.
const FILES_MAX: usize = 100_000;

/// A listing of the files in the data directory and its subdirectories.
#[derive(Debug, Serialize)]
struct Files {
    /// Whether the listing was truncated because there are more than `FILES_MAX` files.
    more: bool,
    files: Vec<File>,
}

#[derive(Debug, Serialize)]
struct File {
    path: String,
    bytes: u64,
}

/// A segment's header, or the error from reading it.
#[derive(Debug, Serialize)]
struct Segment {
    path: String,
    head: Option<Head>,
    problem: Option<String>,
}

#[derive(Debug, Serialize)]
struct Head {
    group: String,
    bytes: u64,
    first_index: u64,
    base_offset: u64,
    generation: String,
    chain: String,
}

pub(super) fn gather(dir: &Path, bundle: &mut Bundle) -> Result<(), Failure> {
    let listed = list(dir).map_err(|error| unreadable(dir, &error));
    let files = listed.as_ref().map_or(&[][..], |files| &files.files);
    let is_segment = |file: &&File| {
        let path = Path::new(&file.path);
        // A segment is a `.log` file in a replica's subdirectory. Checking the path's depth
        // excludes `votes.log`, which is at the top level.
        path.extension().is_some_and(|e| e == "log") && path.components().count() == 2
    };
    let segments: Vec<Segment> =
        files.iter().filter(is_segment).map(|file| head(dir, &file.path)).collect();
    bundle.put("data/segments.json".to_owned(), json_list("debug.segments", &segments))?;
    bundle
        .put("data/files.json".to_owned(), listed.and_then(|files| json("debug.files", &files)))?;
    let votes = dump::votes(&OsDisk, &dir.join("votes.log"));
    let votes = votes.map_err(|error| Failure::new(with_sources(&error)));
    let votes = votes.and_then(|votes| json_list("dump.votes", &crate::dump::votes(&votes)));
    bundle.put("data/votes.json".to_owned(), votes)?;
    let identity = fs::read(dir.join(IDENTITY));
    let identity = identity.map_err(|error| unreadable(&dir.join(IDENTITY), &error));
    bundle.put(format!("data/{IDENTITY}"), identity)
}

fn head(dir: &Path, path: &str) -> Segment {
    let (head, problem) = match dump::segment(&OsDisk, &dir.join(path)) {
        Ok(segment) => {
            let head = segment.head();
            let head = Head {
                group: head.group.to_string(),
                bytes: head.bytes,
                first_index: head.frontier.next_index().0,
                base_offset: head.frontier.next_offset.0,
                generation: format!("{:016x}", head.generation),
                chain: format!("{:08x}", head.frontier.chain),
            };
            (Some(head), None)
        }
        Err(error) => (None, Some(with_sources(&error))),
    };
    Segment { path: path.to_owned(), head, problem }
}

/// Lists all files under a directory, without following symbolic links.
fn list(dir: &Path) -> io::Result<Files> {
    let (mut files, mut folders) = (Vec::new(), vec![PathBuf::new()]);
    let mut more = false;
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(dir.join(&folder))? {
            let entry = entry?;
            let path = folder.join(entry.file_name());
            let metadata = match entry.metadata() {
                Ok(metadata) => metadata,
                // A running broker may have deleted the file since it was listed.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) => return Err(error),
            };
            if metadata.is_dir() {
                folders.push(path);
            } else if files.len() < FILES_MAX {
                files.push(File { path: path.display().to_string(), bytes: metadata.len() });
            } else {
                more = true;
            }
        }
    }
    files.sort_by(|a, b| a.path.cmp(&b.path));
    Ok(Files { more, files })
}

fn unreadable(path: &Path, error: &io::Error) -> Failure {
    Failure::because(format!("cannot read {}", path.display()), error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_listed_with_their_folders_and_sizes() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("a/b")).unwrap();
        fs::write(dir.path().join("a/b/x"), "123").unwrap();
        fs::write(dir.path().join("node.toml"), "").unwrap();
        let files = list(dir.path()).unwrap();
        let found: Vec<_> = files.files.iter().map(|f| (f.path.as_str(), f.bytes)).collect();
        assert_eq!(found, [("a/b/x", 3), ("node.toml", 0)]);
        assert!(!files.more);
        assert!(list(&dir.path().join("nothing")).is_err());
    }

    #[test]
    fn an_invalid_segment_is_reported_without_failing() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("x.log"), "key and value").unwrap();
        let segment = head(dir.path(), "x.log");
        assert!(segment.head.is_none());
        let problem = segment.problem.unwrap();
        assert!(!problem.contains('\n') && !problem.contains("key and value"), "{problem}");
    }
}
