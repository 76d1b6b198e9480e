//! Saves the counts of each check that passed in `target/reliability/`. The full report takes
//! hours, so an interrupted run resumes from them.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::figures::Figures;

/// The counter of failed attempts before a check passed.
const FAILURES: &str = "proofs that failed before";

/// The cached results for one version of the code, one file per check.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Parts {
    folder: PathBuf,
    /// The files and directories that the checks depend on.
    code: &'static [&'static str],
}

impl Parts {
    /// Opens the cache for the committed version of the paths in `code`. Changes to other paths
    /// don't invalidate it.
    ///
    /// # Errors
    /// Fails if those paths have uncommitted changes, or if git fails.
    pub(crate) fn of_commit(code: &'static [&'static str]) -> Result<Self, String> {
        let changed = git(&["status", "--porcelain", "--"], code)?;
        if !changed.is_empty() {
            return Err(format!("commit first what is to be proven:\n{changed}"));
        }
        let files = git(&["ls-files", "--stage", "--"], code)?;
        let name = format!("{:08x}", crc32c::crc32c(files.as_bytes()));
        let folder =
            Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/reliability").join(name);
        fs::create_dir_all(&folder).map_err(|err| format!("{}: {err}", folder.display()))?;
        Ok(Self { folder, code })
    }

    fn file(&self, name: &str, extension: &str) -> PathBuf {
        self.folder.join(name.replace(' ', "-") + extension)
    }

    /// The path for a check's partial results.
    pub(crate) fn unfinished(&self, name: &str) -> PathBuf {
        self.file(name, ".unfinished")
    }

    /// Whether the code is unchanged since the cache was opened. If not, new results are invalid.
    fn is_current(&self) -> bool {
        self.code.is_empty() || Self::of_commit(self.code).as_ref() == Ok(self)
    }

    /// Deletes the cached results for other versions of the code.
    pub(crate) fn forget_others(kept: &[&Self]) -> io::Result<()> {
        let Some(all) = kept.first().and_then(|parts| parts.folder.parent()) else { return Ok(()) };
        for entry in fs::read_dir(all)? {
            let path = entry?.path();
            if kept.iter().all(|parts| parts.folder.file_name() != path.file_name()) {
                fs::remove_dir_all(path)?;
            }
        }
        Ok(())
    }

    /// Returns a check's counters from the cache, or else calls `run`, which returns `None` on
    /// failure. Failures are counted, so a check that passes on a retry does not hide them. Runs
    /// nothing once the code has changed.
    pub(crate) fn take(
        &self,
        name: &str,
        run: impl FnOnce() -> Option<Figures>,
    ) -> Option<Figures> {
        let path = self.file(name, "");
        if let Ok(text) = fs::read_to_string(&path) {
            eprintln!("{name}: held before");
            return Some(Figures::read(&text));
        }
        if !self.is_current() {
            eprintln!("{name}: left out, for the code was changed");
            return None;
        }
        let failures = self.file(name, ".failures");
        let failed = fs::read_to_string(&failures).map_or(0, |text| text.lines().count() as u64);
        let counted = run();
        if !self.is_current() {
            eprintln!("{name}: has shown nothing, for the code was changed meanwhile");
            return None;
        }
        let Some(mut figures) = counted else {
            if let Err(err) = fs::write(&failures, "it did not hold\n".repeat(failed as usize + 1))
            {
                eprintln!("{name}: that it did not hold cannot be noted: {err}");
            }
            return None;
        };
        figures.count(FAILURES, failed);
        if let Err(err) = self.keep(name, &figures) {
            eprintln!("{name}: held, and will have to be run again, for {err}");
        }
        Some(figures)
    }

    fn keep(&self, name: &str, figures: &Figures) -> io::Result<()> {
        let unfinished = self.unfinished(name);
        fs::write(&unfinished, figures.to_string())?;
        fs::rename(unfinished, self.file(name, ""))
    }
}

/// Runs git on the paths in `code` and returns its output.
fn git(arguments: &[&str], code: &[&str]) -> Result<String, String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let told = Command::new("git").current_dir(root).args(arguments).args(code).output();
    let told = told.map_err(|err| format!("git could not be asked: {err}"))?;
    let text = |bytes| String::from_utf8_lossy(bytes).trim().to_owned();
    if told.status.success() { Ok(text(&told.stdout)) } else { Err(text(&told.stderr)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_that_held_is_not_run_again_and_one_that_did_not_is() {
        let dir = tempfile::tempdir().unwrap();
        let [parts, others] = ["of-this-code", "of-other-code"].map(|code| {
            let folder = dir.path().join(code);
            fs::create_dir(&folder).unwrap();
            Parts { folder, code: &[] }
        });
        let seeds = |failures| {
            let mut figures = Figures::default();
            figures.count("seeds", 7);
            figures.count(FAILURES, failures);
            Some(figures)
        };
        assert_eq!(parts.take("some seeds", || None), None);
        assert_eq!(parts.take("some seeds", || seeds(0)), seeds(1));
        assert_eq!(parts.take("some seeds", || panic!("it held")), seeds(1));

        assert_eq!(others.take("some seeds", || seeds(0)), seeds(0));
        Parts::forget_others(&[&parts]).unwrap();
        assert!(!others.folder.exists());
        assert_eq!(parts.take("some seeds", || None), seeds(1));
    }
}
