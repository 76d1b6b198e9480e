//! The files of a debug bundle, and the failures to collect them.

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use indicatif::HumanBytes;
use serde::Serialize;
use tidelog_terminal::{Exit, Failure, Globals, Page, plural};
use tokio::time::timeout;

use super::archive::Archive;

/// The timeout for collecting each file of the bundle, so that one unresponsive broker cannot block
/// the command.
pub(super) const PART_TIMEOUT: Duration = Duration::from_secs(30);

/// The result of writing a bundle.
#[derive(Debug, Serialize)]
pub(super) struct Bundled {
    file: String,
    bytes: u64,
    parts: u64,
    /// The parts that could not be collected, with the reasons.
    missing: Vec<Missing>,
}

#[derive(Debug, Serialize)]
pub(super) struct Missing {
    part: String,
    reason: String,
}

impl Bundled {
    fn page(&self) -> Page {
        let size = HumanBytes(self.bytes);
        let parts = plural(self.parts, "part");
        let sentence = format!("{}: {parts}, {size}", self.file);
        match self.missing.len() as u64 {
            0 => Page::new().verdict(true, sentence),
            missing => Page::new().verdict(
                false,
                format!(
                    "{sentence}; {} missing, see the *.error.txt files in the archive",
                    plural(missing, "part")
                ),
            ),
        }
    }
}

pub(super) fn not_written(path: &Path, error: &io::Error) -> Failure {
    let failure = Failure::because(format!("cannot write {}", path.display()), error);
    match error.kind() {
        io::ErrorKind::AlreadyExists => failure.next_step("choose another file name with -f"),
        _ => failure,
    }
}

/// A bundle being written.
pub(super) struct Bundle {
    archive: Archive,
    path: PathBuf,
    parts: u64,
    missing: Vec<Missing>,
}

impl Bundle {
    pub(super) const fn new(archive: Archive, path: PathBuf) -> Self {
        Self { archive, path, parts: 0, missing: Vec::new() }
    }

    /// Awaits `part`, which produces the contents of one file, and adds the result to the bundle as
    /// `name`. A timeout is recorded like any other failure to collect the file.
    pub(super) async fn take(
        &mut self,
        name: impl Into<String>,
        part: impl Future<Output = Result<Vec<u8>, Failure>>,
    ) -> Result<(), Failure> {
        let late = || Failure::new(format!("timed out after {} s", PART_TIMEOUT.as_secs()));
        let part = timeout(PART_TIMEOUT, part).await.unwrap_or_else(|_| Err(late()));
        self.put(name.into(), part)
    }

    /// Adds the file `name` to the bundle or, if `part` is an error, a file that describes the
    /// error. Fails only if the archive cannot be written.
    pub(super) fn put(
        &mut self,
        name: String,
        part: Result<Vec<u8>, Failure>,
    ) -> Result<(), Failure> {
        let not_written = |error: io::Error| not_written(&self.path, &error);
        match part {
            Ok(bytes) => {
                self.archive.add(&name, &bytes).map_err(not_written)?;
                eprintln!("{name}: {}", HumanBytes(bytes.len() as u64));
                self.parts += 1;
            }
            Err(failure) => {
                let reason = failure.to_string();
                let line = format!("{reason}\n");
                self.archive
                    .add(&format!("{name}.error.txt"), line.as_bytes())
                    .map_err(not_written)?;
                eprintln!("{name}: could not be collected: {reason}");
                self.missing.push(Missing { part: name, reason });
            }
        }
        Ok(())
    }

    pub(super) fn finish(self, globals: &Globals) -> Result<ExitCode, Failure> {
        let Self { archive, path, parts, missing, .. } = self;
        let bytes = archive.finish().map_err(|error| not_written(&path, &error))?;
        let file = path.display().to_string();
        let bundled = Bundled { file, bytes, parts, missing };
        globals.output().item("debug.bundle", &bundled, |_| bundled.page())?;
        Ok(if bundled.missing.is_empty() { ExitCode::SUCCESS } else { Exit::Partial.into() })
    }
}
