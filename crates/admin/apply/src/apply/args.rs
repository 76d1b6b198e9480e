//! Arguments of `tidelog apply` and `tidelog diff`.

use std::path::PathBuf;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, ValueEnum};
use tidelog_terminal::principal::principal;

/// Arguments of `tidelog apply`.
#[derive(Args, Debug)]
pub struct ApplyArgs {
    #[command(flatten)]
    pub(super) input: DiffArgs,
    /// Validate and show the changes without applying them
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Change nothing if a change can delete data, lifts a guard or suspends a route, even with -y
    #[arg(long)]
    pub(super) non_destructive: bool,
    /// Also set the password of an existing user that cannot log in with its password_file
    #[arg(long)]
    pub(super) update_passwords: bool,
}

/// Arguments of `tidelog diff`.
#[derive(Args, Debug)]
#[command(after_help = FILE_HELP)]
pub struct DiffArgs {
    /// TOML file, folder of such files, or - for stdin; repeatable
    #[arg(short, long = "file", value_name = "FILE", required = true, num_args = 1..)]
    pub(super) files: Vec<PathBuf>,
    /// Replication factor of all topics, in place of the one in the files
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(super) replication_factor: Option<u32>,
    #[command(flatten)]
    pub(super) pruning: Pruning,
}

/// What to remove if the files omit it.
#[derive(Args, Debug, Default)]
pub(super) struct Pruning {
    /// Remove what the files omit, of these kinds; bindings only from the exchanges in the files
    #[arg(long, value_name = "KINDS", value_delimiter = ',')]
    pub(super) prune: Vec<Prune>,
    /// Prune only where an ACL's resource, a binding's destination or a quota's user starts with this; repeatable
    #[arg(long, value_name = "PREFIX", requires = "prune", value_parser = NonEmptyStringValueParser::new())]
    prune_prefix: Vec<String>,
    /// Prune only the ACLs, bindings and quotas of this principal; repeatable
    #[arg(long, value_name = "PRINCIPAL", requires = "prune", value_parser = principal)]
    pub(super) prune_principal: Vec<String>,
}

impl Pruning {
    pub(super) fn includes(&self, kind: Prune) -> bool {
        self.prune.contains(&kind)
    }

    /// Whether an omitted item is removed. One that belongs to the whole cluster has an empty name and principal.
    pub(super) fn removes(&self, kind: Prune, name: &str, principal: &str) -> bool {
        self.includes(kind)
            && (self.prune_prefix.is_empty()
                || self.prune_prefix.iter().any(|prefix| name.starts_with(prefix)))
            && (self.prune_principal.is_empty()
                || self.prune_principal.iter().any(|listed| listed == principal))
    }
}

/// What `apply` can remove.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Prune {
    Acls,
    Bindings,
    Defaults,
    Quotas,
}

const FILE_HELP: &str = "\
The files are TOML, with the tables defaults, topic, queue, exchange, schema, user, acl and quota. \
`tidelog cluster export DIR` writes them from a running cluster.

  [[topic]]
  name = \"orders\"
  partitions = 6
  replication_factor = 3
  configs = { \"retention.ms\" = \"7d\" }

Resources that are not in the files stay, but topics and subjects inherit the defaults. Omitted \
defaults and queue settings keep their values. An omitted partition count or replication factor is \
not compared. An omitted topic config is reset to its default: both commands warn of each change that can \
delete data, and apply asks for confirmation on a terminal. No resource is removed without --prune. diff exits with 0 if there \
are no differences and with 4 if there are.";
