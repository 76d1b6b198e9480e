//! `tidelog debug bundle`: collects diagnostics into an archive, called a bundle. Each file in it
//! is called a part, and is collected separately.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use jiff::Timestamp;
use tidelog_terminal::{Failure, Globals};

use super::archive::Archive;
use super::contents::{Bundle, not_written};
use super::{cluster, data};
use crate::version;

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

pub(super) async fn run(globals: &Globals, args: &BundleArgs) -> Result<ExitCode, Failure> {
    let path = args.file.clone().unwrap_or_else(|| {
        PathBuf::from(format!(
            "tidelog-bundle-{}.tar.gz",
            Timestamp::now().strftime("%Y%m%dT%H%M%SZ")
        ))
    });
    let archive = Archive::create(&path).map_err(|error| not_written(&path, &error))?;
    let mut bundle = Bundle::new(archive, path);
    bundle.put("README.txt".to_owned(), Ok(README.into()))?;
    bundle.put("version.json".to_owned(), version::json())?;
    cluster::gather(globals, &mut bundle).await?;
    if let Some(dir) = &args.data {
        data::gather(dir, &mut bundle)?;
    }
    bundle.finish(globals)
}
