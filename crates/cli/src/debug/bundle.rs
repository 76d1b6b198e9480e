//! `tidelog debug bundle`: collects diagnostics into an archive, called a bundle. Each file in it
//! is called a part, and is collected separately.

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use indicatif::HumanBytes;
use jiff::Timestamp;
use serde::Serialize;
use tidelog_terminal::{Exit, Failure, Globals, Page, plural};
use tokio::time::timeout;

use super::archive::Archive;
use super::{cluster, data};
use crate::version;

/// The timeout for collecting each file of the bundle, so that one unresponsive broker cannot block
/// the command.
const PART_TIMEOUT: Duration = Duration::from_secs(30);

/// The README.txt included in every bundle.
const README: &str = "\
Created by `tidelog debug bundle`. It contains no record keys, values or headers.

version.json           the CLI's version, commit, feature levels, formats
cluster/info.json      output of `tidelog cluster info -o json`; likewise:
cluster/health.json    cluster health
cluster/brokers.json   cluster brokers
cluster/topics.json    topic describe, for all topics: configs, partitions, offsets
cluster/raft.json      partition raft, for all partitions
cluster/groups.json    group describe, for all groups, with and without --lag
brokers/ID/            each broker's effective configuration and metrics
data/                  with --data: file names and sizes, segment headers, votes, identity

If a part could not be collected, NAME.error.txt gives the reason.
The bundle has no log lines. Collect each broker's stderr separately (journalctl -u tidelog).
";

/// Arguments of `debug bundle`.
#[derive(Args, Debug)]
pub(crate) struct BundleArgs {
    /// The file to write [default: tidelog-bundle-TIME.tar.gz]
    #[arg(short, long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Also include file listings and segment headers from this data directory. The broker may be
    /// running
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
}

/// The result of writing a bundle.
#[derive(Debug, Serialize)]
struct Bundled {
    file: String,
    bytes: u64,
    parts: u64,
    /// The parts that could not be collected, with the reasons.
    missing: Vec<Missing>,
}

#[derive(Debug, Serialize)]
struct Missing {
    part: String,
    reason: String,
}

pub(super) async fn run(globals: &Globals, args: &BundleArgs) -> Result<ExitCode, Failure> {
    let path = args.file.clone().unwrap_or_else(|| {
        PathBuf::from(format!(
            "tidelog-bundle-{}.tar.gz",
            Timestamp::now().strftime("%Y%m%dT%H%M%SZ")
        ))
    });
    let archive = Archive::create(&path).map_err(|error| not_written(&path, &error))?;
    let mut bundle = Bundle { archive, path, parts: 0, missing: Vec::new() };
    bundle.put("README.txt".to_owned(), Ok(README.into()))?;
    bundle.put("version.json".to_owned(), version::json())?;
    cluster::gather(globals, &mut bundle).await?;
    if let Some(dir) = &args.data {
        data::gather(dir, &mut bundle)?;
    }
    bundle.finish(globals)
}

/// A bundle being written.
pub(super) struct Bundle {
    archive: Archive,
    path: PathBuf,
    parts: u64,
    missing: Vec<Missing>,
}

impl Bundle {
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

    fn finish(self, globals: &Globals) -> Result<ExitCode, Failure> {
        let Self { archive, path, parts, missing, .. } = self;
        let bytes = archive.finish().map_err(|error| not_written(&path, &error))?;
        let file = path.display().to_string();
        let bundled = Bundled { file, bytes, parts, missing };
        globals.output().item("debug.bundle", &bundled, |_| bundled.page())?;
        Ok(if bundled.missing.is_empty() { ExitCode::SUCCESS } else { Exit::Partial.into() })
    }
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

fn not_written(path: &Path, error: &io::Error) -> Failure {
    let failure = Failure::because(format!("cannot write {}", path.display()), error);
    match error.kind() {
        io::ErrorKind::AlreadyExists => failure.next_step("choose another file name with -f"),
        _ => failure,
    }
}
