//! The working directory of a command that starts its own cluster.

use std::path::{Path, PathBuf};

use tempfile::TempDir;

use super::Error;

/// The directory for data and logs. A temporary directory is removed on drop.
#[derive(Debug)]
pub enum WorkDir {
    /// A directory chosen by the user, which was initially empty.
    Given(PathBuf),
    /// A temporary directory.
    Temporary(TempDir),
}

impl WorkDir {
    /// Uses the given directory, creating it if needed, or else creates a temporary directory whose
    /// name starts with `prefix`.
    ///
    /// # Errors
    /// Fails if the directory cannot be created or is not empty. Files from an earlier run would be
    /// mistaken for this run's.
    pub fn new(given: Option<&Path>, prefix: &str) -> Result<Self, Error> {
        let Some(given) = given else {
            let work_dir = tempfile::Builder::new().prefix(prefix).tempdir();
            return work_dir
                .map(Self::Temporary)
                .map_err(Error::at("create", &std::env::temp_dir()));
        };
        let given = std::path::absolute(given).map_err(Error::at("find", given))?;
        std::fs::create_dir_all(&given).map_err(Error::at("create", &given))?;
        let mut entries = std::fs::read_dir(&given).map_err(Error::at("list", &given))?;
        if entries.next().is_some() {
            let problem = "is not empty: choose an empty or new directory";
            return Err(Error::Unfit { dir: given, problem: problem.to_owned() });
        }
        Ok(Self::Given(given))
    }

    /// The directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        match self {
            Self::Given(path) => path,
            Self::Temporary(work_dir) => work_dir.path(),
        }
    }

    /// Keeps the directory instead of removing it on drop, and returns its path.
    #[must_use]
    pub fn keep(self) -> PathBuf {
        match self {
            Self::Given(path) => path,
            Self::Temporary(work_dir) => work_dir.keep(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_given_directory_is_created_and_must_be_empty() {
        let dir = tempfile::tempdir().unwrap();
        let new = dir.path().join("new");
        let work_dir = WorkDir::new(Some(&new), "x").unwrap();
        assert_eq!(work_dir.path(), new);
        drop(work_dir);
        assert!(new.exists());
        let error = WorkDir::new(Some(dir.path()), "x").unwrap_err().to_string();
        assert!(error.contains("is not empty"), "{error}");
    }

    #[test]
    fn a_temporary_directory_is_removed_unless_kept() {
        let work_dir = || WorkDir::new(None, "tidelog-place-").unwrap();
        let gone = work_dir().path().to_owned();
        assert!(!gone.exists());
        let kept = work_dir().keep();
        assert!(kept.exists());
        std::fs::remove_dir(kept).unwrap();
    }
}
