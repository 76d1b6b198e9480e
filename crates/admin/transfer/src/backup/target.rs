//! The output file of an export, which gets its final name only when complete.

use std::fs::{self, File};
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};

use tempfile::{Builder, NamedTempFile};
use tidelog_terminal::{Failure, with_sources};
use tidelog_text::expand_home;
use tidelog_types::TopicName;

use super::contents::Contents;
use super::format::End;

/// The file name suffix after the topic name.
const SUFFIX: &str = ".backup.jsonl";
/// The longest file name that common file systems allow.
const NAME_BYTES_MAX: usize = 255;

/// Whether `path` is `-`, which means stdin or stdout.
pub(super) fn is_stdio(path: &Path) -> bool {
    path.as_os_str() == "-"
}

/// Whether an export of this many `topics` writes a file for each into the directory `to`.
pub(super) fn is_directory(to: &Path, topics: usize) -> bool {
    let has_slash = to.as_os_str().as_encoded_bytes().ends_with(b"/");
    !is_stdio(to) && (topics > 1 || has_slash || expand_home(to).is_dir())
}

/// Returns the output path for each topic.
///
/// # Errors
/// Fails if one of the files already exists, or the directory cannot be created.
pub(super) fn files(to: &Path, topics: &[TopicName]) -> Result<Vec<PathBuf>, Failure> {
    if is_stdio(to) {
        return match topics {
            [_] => Ok(vec![to.to_owned()]),
            _ => Err(Failure::usage("a backup holds one topic, so --to - cannot export several")
                .next_step("name one topic, or a directory with --to")),
        };
    }
    let to = &expand_home(to);
    let directory = is_directory(to, topics.len());
    if directory {
        fs::create_dir_all(to).map_err(|error| failed("create", to, &error))?;
    }
    let file = |topic: &TopicName| match directory {
        true => to.join(file_name(topic)),
        false => to.to_owned(),
    };
    let files: Vec<PathBuf> = topics.iter().map(file).collect();
    match files.iter().find(|file| file.symlink_metadata().is_ok()) {
        Some(file) => Err(Failure::usage(format!("{} already exists", file.display()))
            .next_step("nothing was exported: delete the file, or choose another path with --to")),
        None => Ok(files),
    }
}

/// Returns `TOPIC.backup.jsonl`. A name that is too long is truncated, and a checksum of the full
/// name keeps it unique.
fn file_name(topic: &TopicName) -> String {
    let name = topic.as_str();
    if name.len() + SUFFIX.len() <= NAME_BYTES_MAX {
        return format!("{name}{SUFFIX}");
    }
    let tail = format!("~{:08x}{SUFFIX}", crc32c::crc32c(name.as_bytes()));
    format!("{}{tail}", &name[..NAME_BYTES_MAX - tail.len()])
}

/// A temporary file in the same directory as the final file. It is deleted on drop.
#[derive(Debug)]
pub(super) struct Draft {
    file: NamedTempFile,
    path: PathBuf,
}

impl Draft {
    /// Creates a temporary file that [`Draft::publish`] will rename to `path`.
    pub(super) fn create(path: &Path) -> Result<Self, Failure> {
        let draft = Builder::new().prefix(".tidelog-export-").tempfile_in(directory(path));
        let file = draft.map_err(|error| failed("write", path, &error))?;
        Ok(Self { file, path: path.to_owned() })
    }

    /// The open temporary file.
    pub(super) fn file(&self) -> &File {
        self.file.as_file()
    }

    /// Syncs the file, reads it back to check that its last line holds the expected totals (`end`),
    /// and durably renames it to its final path.
    pub(super) fn publish(self, end: &End) -> Result<(), Failure> {
        let Self { file, path } = self;
        let sync = file.as_file().sync_all();
        sync.map_err(|error| failed("sync", &path, &error))?;
        let again = File::open(file.path()).map_err(|error| failed("read", &path, &error))?;
        let contents = Contents::check(BufReader::new(again));
        let contents = contents.map_err(|damage| failed("read", &path, &damage))?;
        assert!(contents.end == *end, "the end marker read back differs from the one written");
        let persisted = file.persist_noclobber(&path);
        persisted.map_err(|error| failed("rename the temporary file to", &path, &error.error))?;
        let synced = File::open(directory(&path)).and_then(|directory| directory.sync_all());
        synced.map_err(|error| failed("sync the directory of", &path, &error))
    }
}

fn directory(path: &Path) -> &Path {
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    directory.unwrap_or(Path::new("."))
}

/// The error for a failed operation on `path`.
pub(super) fn failed(
    doing: &str,
    path: &Path,
    error: &(dyn std::error::Error + 'static),
) -> Failure {
    Failure::new(format!("cannot {doing} {}: {}", path.display(), with_sources(error)))
}

/// Returns a function for `map_err` that turns an I/O error into a failure to write `path`.
pub(super) fn write_error(path: &Path) -> impl Fn(io::Error) -> Failure {
    let path = if is_stdio(path) { Path::new("stdout") } else { path };
    move |error| failed("write", path, &error)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topics(names: &[&str]) -> Vec<TopicName> {
        names.iter().map(|name| TopicName::new(name).unwrap()).collect()
    }

    #[test]
    fn one_topic_goes_to_a_file_and_several_to_a_directory() {
        let dir = tempfile::tempdir().unwrap();
        let to =
            |name: &str, names: &[&str]| files(&dir.path().join(name), &topics(names)).unwrap();
        assert_eq!(to("x", &["a"]), [dir.path().join("x")]);
        assert_eq!(to("y/", &["a"]), [dir.path().join("y/a.backup.jsonl")]);
        assert_eq!(to("y", &["a"]), [dir.path().join("y/a.backup.jsonl")], "the directory exists");
        let both = ["z/a.backup.jsonl", "z/b.backup.jsonl"].map(|name| dir.path().join(name));
        assert_eq!(to("z", &["a", "b"]), both);
        fs::write(&both[1], "").unwrap();
        let refused = files(&dir.path().join("z"), &topics(&["a", "b"])).unwrap_err().to_string();
        assert!(refused.contains("z/b.backup.jsonl already exists"), "{refused}");
    }

    #[test]
    fn the_longest_topic_names_get_distinct_files() {
        let dir = tempfile::tempdir().unwrap();
        let names = ["a", "b"].map(|last| "x".repeat(248) + last);
        for file in files(dir.path(), &topics(&[&names[0], &names[1]])).unwrap() {
            Draft::create(&file).unwrap();
            File::create_new(file).unwrap();
        }
    }

    #[test]
    fn a_draft_that_is_dropped_leaves_nothing() {
        let dir = tempfile::tempdir().unwrap();
        drop(Draft::create(&dir.path().join("x")).unwrap());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
