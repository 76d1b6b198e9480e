//! `tidelog apply`, `diff` and `cluster export`: the cluster as files.
//!
//! `input` and `file` read the declarations. For topics, `cluster` fetches the current state and
//! `difference` compares the two. Each other kind has a module that exports it, and that adds steps to a
//! `plan`. `apply` validates before it changes anything: the files alone, then against the current
//! state, and with a validate-only request where the broker has one.

mod args;
mod cluster;
mod configs;
mod defaults;
mod difference;
mod export;
mod file;
mod input;
mod plan;
mod queues;
mod reset;
mod schemas;
mod security;

use std::io::{self, IsTerminal};
use std::process::ExitCode;

use tidelog_client::Client;

pub(crate) use args::{ApplyArgs, DiffArgs};
pub(crate) use export::{ExportArgs, export};

use difference::{Difference, Pair, columns};
use file::Declared;

use self::args::Prune;
use self::input::Declarations;
use self::plan::{Changes, Plan};
use crate::commands::topic::warn_if_ignored;
use crate::connection::connect;
use crate::terminal::{Color, Exit, Failure, Globals, Page, block_on, confirm, plural, warn};

/// The files compared with the cluster, in the order in which the changes are made.
struct Comparison<'a> {
    defaults: Plan<'a>,
    topics: Vec<Pair>,
    others: Plan<'a>,
}

impl<'a> Comparison<'a> {
    async fn new(
        client: &'a Client,
        declared: Declarations,
        prune: &[Prune],
    ) -> Result<Self, Failure> {
        let defaults = defaults::plan(client, &declared).await?;
        let mut others = Plan::default();
        schemas::plan(&mut others, client, &declared).await?;
        queues::plan(&mut others, client, &declared, prune).await?;
        security::plan(&mut others, client, &declared, prune).await?;
        Ok(Self { defaults, topics: cluster::fetch_pairs(client, declared.topics).await?, others })
    }

    fn differences(&self) -> impl Iterator<Item = Difference> {
        self.defaults
            .differences()
            .chain(self.topics.iter().flat_map(Pair::differences))
            .chain(self.others.differences())
    }

    fn take_conflicts(&mut self) -> Option<Failure> {
        self.defaults
            .conflicts
            .drain(..)
            .chain(self.topics.iter().filter_map(Pair::rejection))
            .chain(self.others.conflicts.drain(..))
            .reduce(Failure::and)
    }
}

/// Shows the differences between the files and the cluster.
pub(crate) fn diff(globals: &Globals, args: &DiffArgs) -> Result<ExitCode, Failure> {
    let declared = input::read(&args.files)?;
    block_on(async {
        let client = connect(globals).await?;
        let differences =
            Vec::from_iter(Comparison::new(&client, declared, &args.prune).await?.differences());
        print(globals, "diff", None, &differences)?;
        Ok(if differences.is_empty() { ExitCode::SUCCESS } else { Exit::Differs.into() })
    })
}

/// Makes the cluster match the files. Asks before it adds partitions, resets configs or prunes.
pub(crate) fn apply(globals: &Globals, args: &ApplyArgs) -> Result<ExitCode, Failure> {
    let declared = input::read(&args.input.files)?;
    block_on(async {
        let client = connect(globals).await?;
        let mut comparison = Comparison::new(&client, declared, &args.input.prune).await?;
        comparison.take_conflicts().map_or(Ok(()), Err)?;
        cluster::check(&client, &comparison.topics).await?;
        print_warnings(globals.color(), &comparison.topics);
        if args.dry_run {
            let differences = Vec::from_iter(
                comparison.differences().map(|difference| difference.applied(false)),
            );
            print(globals, "apply", Some("Planned changes (dry run)"), &differences)?;
            return Ok(ExitCode::SUCCESS);
        }
        let Comparison { defaults, topics, others } = comparison;
        let is_interactive = io::stdin().is_terminal() && io::stderr().is_terminal();
        for consequence in
            consequence(&topics, is_interactive).into_iter().chain(removals(&others.removals))
        {
            confirm(globals, &consequence)?;
        }
        let mut changes = Changes::default();
        defaults.run(&mut changes).await;
        cluster::change(&client, &topics, &mut changes).await?;
        others.run(&mut changes).await;
        print(globals, "apply", None, &changes.differences)?;
        changes.outcomes.finish()
    })
}

fn removals(all: &[String]) -> Option<String> {
    let (shown, rest) = all.split_at(all.len().min(5));
    let more = if rest.is_empty() {
        String::new()
    } else {
        format!("; and {} more, which --dry-run lists", rest.len())
    };
    (!all.is_empty()).then(|| format!("this removes {}{more}", shown.join("; ")))
}

fn print(
    globals: &Globals,
    kind: &'static str,
    title: Option<&str>,
    differences: &[Difference],
) -> Result<(), Failure> {
    let page = |_| match differences.is_empty() {
        true => Page::new().verdict(true, "nothing differs"),
        false => {
            let page = title.into_iter().fold(Page::new(), Page::heading);
            page.table(columns(differences), differences.iter().map(Difference::cells))
        }
    };
    Ok(globals.output().items(kind, differences, page)?)
}

/// Warns about each config that will be reset to its default, and about each declared config that
/// has no effect in Tidelog.
fn print_warnings(color: Color, pairs: &[Pair]) {
    for pair in pairs {
        for reset in pair.resets() {
            let Declared { location, name, .. } = &pair.declared;
            warn(color, &format!("{location}: topic {name}: {reset}"));
        }
    }
    warn_if_ignored(color, pairs.iter().flat_map(|pair| pair.declared.configs.keys()));
}

/// Describes the changes that the user must confirm: added partitions, and configs that are reset
/// to their defaults. A reset needs confirmation only on a terminal, so that existing scripts keep
/// working. They reset a config by deleting it from the file, and don't pass `-y`.
fn consequence(pairs: &[Pair], is_interactive: bool) -> Option<String> {
    let resets = reset_configs(pairs).filter(|_| is_interactive);
    let effects: Vec<String> = resets.into_iter().chain(added_partitions(pairs)).collect();
    (!effects.is_empty()).then(|| format!("this {}", effects.join(", and ")))
}

fn reset_configs(pairs: &[Pair]) -> Option<String> {
    let count = pairs.iter().map(|pair| pair.resets().len() as u64).sum();
    (count > 0).then(|| format!("resets {} that the file omits", plural(count, "config")))
}

fn added_partitions(pairs: &[Pair]) -> Option<String> {
    let grown = |pair: &Pair| {
        let (current, wanted) = pair.more_partitions()?;
        let more = plural(u64::from(wanted - current), "partition");
        Some(format!("{more} to {}", pair.declared.name))
    };
    let grown: Vec<String> = pairs.iter().filter_map(grown).collect();
    let moves = "permanently, so existing keys may map to different partitions";
    (!grown.is_empty()).then(|| format!("adds {} {moves}", grown.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::difference::tests::pair;
    use super::*;

    #[test]
    fn a_reset_needs_confirmation_only_on_a_terminal() {
        let pairs = [pair("", Some((1, 1, &[("retention.ms", "-1")])))];
        assert_eq!(consequence(&pairs, true).unwrap(), "this resets 1 config that the file omits");
        assert_eq!(consequence(&pairs, false), None);
        let pairs = [pair("partitions = 2", Some((1, 1, &[("retention.ms", "-1")])))];
        assert!(consequence(&pairs, true).unwrap().contains("omits, and adds 1 partition to a"));
        assert!(consequence(&pairs, false).unwrap().starts_with("this adds 1 partition to a"));
    }
}
