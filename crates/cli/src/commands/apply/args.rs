//! Arguments of `tidelog apply` and `tidelog diff`.

use clap::Args;

/// Arguments of `tidelog apply`.
#[derive(Args, Debug)]
#[command(after_help = FILE_HELP)]
pub(crate) struct ApplyArgs {
    /// TOML file that declares the topics, or - for stdin
    #[arg(short, long, value_name = "FILE")]
    pub(super) file: String,
    /// Validate and show the changes without applying them
    #[arg(long)]
    pub(super) dry_run: bool,
}

/// Arguments of `tidelog diff`.
#[derive(Args, Debug)]
#[command(after_help = FILE_HELP)]
pub(crate) struct DiffArgs {
    /// TOML file that declares the topics, or - for stdin
    #[arg(short, long, value_name = "FILE")]
    pub(super) file: String,
}

const FILE_HELP: &str = "\
The file is TOML. Only the name is required:

  [[topic]]
  name = \"orders\"
  partitions = 6
  replication_factor = 3
  configs = { \"retention.ms\" = \"7d\" }

Topics that are not in the file are ignored. An omitted partition count or replication factor is \
not compared. An omitted config is reset to its default: apply warns about this, and asks for \
confirmation on a terminal. Topics and partitions are never deleted. diff exits with 0 if there \
are no differences and with 4 if there are.";
