//! Arguments of `tidelog apply` and `tidelog diff`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

/// Arguments of `tidelog apply`.
#[derive(Args, Debug)]
pub(crate) struct ApplyArgs {
    #[command(flatten)]
    pub(super) input: DiffArgs,
    /// Validate and show the changes without applying them
    #[arg(long)]
    pub(super) dry_run: bool,
}

/// Arguments of `tidelog diff`.
#[derive(Args, Debug)]
#[command(after_help = FILE_HELP)]
pub(crate) struct DiffArgs {
    /// TOML file, folder of such files, or - for stdin; repeatable
    #[arg(short, long = "file", value_name = "FILE", required = true, num_args = 1..)]
    pub(super) files: Vec<PathBuf>,
    /// Remove what the files omit, of these kinds; bindings only from the exchanges in the files
    #[arg(long, value_name = "KINDS", value_delimiter = ',')]
    pub(super) prune: Vec<Prune>,
}

/// What `apply` can remove. None of these holds records or secrets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Prune {
    Acls,
    Bindings,
    Quotas,
}

const FILE_HELP: &str = "\
The files are TOML, with the tables topic, queue, exchange, schema, user, acl and quota. \
`tidelog cluster export DIR` writes them from a running cluster.

  [[topic]]
  name = \"orders\"
  partitions = 6
  replication_factor = 3
  configs = { \"retention.ms\" = \"7d\" }

Resources that are not in the files are ignored. An omitted partition count or replication factor is \
not compared. An omitted topic config is reset to its default: apply warns about this, and asks for \
confirmation on a terminal. Nothing is deleted without --prune. diff exits with 0 if there \
are no differences and with 4 if there are.";
