//! Checks that the data directory is writable, belongs to this broker, and is not locked by another.

use std::path::{Path, PathBuf};
use std::{fs, io};

use tidelog_broker::{Identity, IdentityError};
use tidelog_log::disk::{DataLock, LockError, OsDisk};
use tidelog_terminal::with_sources;
use tidelog_types::BrokerId;

use super::finding::Finding;

const CHECK: &str = "data directory";
const LOCK: &str = "lock";
const IDENTITY: &str = "identity";

/// A data directory under inspection. Directories created for the checks are removed on drop.
#[derive(Debug)]
pub(super) struct Probe {
    path: PathBuf,
    /// The directories that were created, outermost first.
    made: Vec<PathBuf>,
    /// Whether the configured broker is running in the directory.
    pub(super) is_running: bool,
}

impl Probe {
    /// Creates the directory and any missing parents, as a broker would.
    pub(super) fn begin(path: &Path) -> io::Result<Self> {
        let missing =
            path.ancestors().take_while(|dir| !dir.as_os_str().is_empty() && !dir.exists());
        let mut probe = Self { path: path.to_owned(), made: Vec::new(), is_running: false };
        let missing: Vec<PathBuf> = missing.map(Path::to_owned).collect();
        for dir in missing.into_iter().rev() {
            fs::create_dir(&dir)?;
            probe.made.push(dir);
        }
        // Fail if the path is a regular file, which the `exists` check above also accepts.
        fs::read_dir(path)?;
        Ok(probe)
    }

    /// The directory.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Creates an unnamed temporary file in the directory, which disappears even after a crash.
    pub(super) fn file(&self) -> io::Result<fs::File> {
        tempfile::tempfile_in(&self.path)
    }

    fn is_new(&self) -> bool {
        !self.made.is_empty()
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        for dir in self.made.iter().rev() {
            // Ignore errors. Removal fails if a broker has started using the directory in the
            // meantime, and then the directory must stay.
            let _ = fs::remove_dir(dir);
        }
    }
}

/// Checks the data directory, and returns a handle to it if it is writable.
pub(super) fn inspect(path: &Path, broker: Option<BrokerId>) -> (Vec<Finding>, Option<Probe>) {
    let mut probe = match Probe::begin(path).and_then(|probe| probe.file().map(|_| probe)) {
        Ok(probe) => probe,
        Err(error) => return (vec![judge(path, Err(&error))], None),
    };
    let (lock, identity) = (DataLock::check(path), Identity::read(&OsDisk, path, broker));
    probe.is_running = matches!((&lock, &identity), (Err(LockError::InUse { .. }), Ok(Some(_))));
    let findings = vec![
        judge(path, Ok(probe.is_new())),
        judge_lock(lock, probe.is_running),
        judge_identity(identity),
    ];
    (findings, Some(probe))
}

/// Reports whether the data directory is writable. `seen` is the result of trying to write to it:
/// `Ok(true)` if the directory had to be created first, and `Ok(false)` if it already existed.
fn judge(path: &Path, seen: Result<bool, &io::Error>) -> Finding {
    let path = path.display();
    match seen {
        Ok(false) => Finding::ok(CHECK, format!("{path} is writable")),
        Ok(true) => Finding::ok(CHECK, format!("{path} does not exist but can be created")),
        Err(error) => Finding::fail(
            CHECK,
            format!("cannot create or write to {path}: {error}"),
            "make it writable for the broker's user, or choose another data_dir",
        ),
    }
}

fn judge_lock(seen: Result<(), LockError>, is_running: bool) -> Finding {
    match seen {
        Ok(()) => Finding::ok(LOCK, "no broker is using the data directory"),
        Err(error) if is_running => Finding::note(
            LOCK,
            with_sources(&error),
            "this broker is running: restart it to apply changes",
        ),
        Err(error @ LockError::InUse { .. }) => Finding::fail(
            LOCK,
            with_sources(&error),
            "stop that process, or choose another data_dir",
        ),
        Err(error) => Finding::fail(
            LOCK,
            with_sources(&error),
            "make the lock file writable for the broker's user",
        ),
    }
}

fn judge_identity(seen: Result<Option<Identity>, IdentityError>) -> Finding {
    match seen {
        Ok(None) => {
            Finding::ok(IDENTITY, "the data directory is empty, so this will start as a new broker")
        }
        Ok(Some(identity)) => {
            let broker = identity.node().broker;
            Finding::ok(IDENTITY, format!("broker {broker} of cluster {}", identity.cluster_id))
        }
        Err(error) => Finding::fail(
            IDENTITY,
            with_sources(&error),
            "see docs/runbook.md for how to replace a broker's disk",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::super::finding::Level;
    use super::*;
    use tidelog_types::NodeId;

    fn names(dir: &Path) -> Vec<String> {
        let names = fs::read_dir(dir).unwrap();
        names.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
    }

    #[test]
    fn a_probe_leaves_nothing_behind() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("a/b/data");
        let (findings, probe) = inspect(&data, Some(BrokerId(1)));
        assert!(findings.iter().all(|finding| finding.level == Level::Ok), "{findings:?}");
        assert!(findings[0].seen.ends_with("can be created") && data.exists());
        drop(probe);
        assert_eq!(names(dir.path()), Vec::<String>::new());

        fs::create_dir_all(&data).unwrap();
        let (findings, probe) = inspect(&data, Some(BrokerId(1)));
        assert!(findings[0].seen.ends_with("is writable"), "{findings:?}");
        drop(probe);
        assert_eq!(names(&data), Vec::<String>::new());
    }

    #[test]
    fn files_of_a_broker_that_started_meanwhile_are_kept() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        let probe = Probe::begin(&data).unwrap();
        fs::write(data.join("node.toml"), "").unwrap();
        drop(probe);
        assert_eq!(names(&data), ["node.toml"]);
    }

    #[test]
    fn a_directory_that_cannot_be_one_fails() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        fs::write(&file, "").unwrap();
        for path in [file.clone(), file.join("below"), "/proc/nowhere/data".into()] {
            let (findings, probe) = inspect(&path, None);
            assert!(probe.is_none(), "{path:?}");
            let [Finding { level: Level::Fail, seen, .. }] = &findings[..] else {
                panic!("{findings:?}")
            };
            assert!(seen.contains(path.to_str().unwrap()), "{seen}");
        }
        assert_eq!(names(dir.path()), ["file"]);
    }

    #[test]
    fn a_directory_in_use_or_of_another_broker_fails() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path();
        let held = DataLock::acquire(path).unwrap();
        let identity = Identity::new("c-1".to_owned(), NodeId::new(2, 1), false);
        identity.write(&OsDisk, path).unwrap();
        let (findings, _) = inspect(path, Some(BrokerId(1)));
        let levels: Vec<Level> = findings.iter().map(|finding| finding.level).collect();
        assert_eq!(levels, [Level::Ok, Level::Fail, Level::Fail], "{findings:?}");
        let pid = std::process::id();
        assert!(findings[1].seen.ends_with(&format!("in use by pid {pid}")), "{findings:?}");
        assert!(findings[2].seen.contains("belongs to broker 2"), "{findings:?}");
        drop(held);
        let (findings, _) = inspect(path, Some(BrokerId(2)));
        assert_eq!(findings[1].level, Level::Ok);
        assert_eq!(findings[2], Finding::ok(IDENTITY, "broker 2 of cluster c-1"));
    }
}
