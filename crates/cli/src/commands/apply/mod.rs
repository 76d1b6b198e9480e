//! `tidelog apply` and `tidelog diff`: manage topics declaratively from a file.
//!
//! The `file` module parses the declared topics, `cluster` fetches their current state, and
//! `difference` compares the two. `apply` validates everything before it changes anything. First it
//! checks the file alone. Then it checks the file against the current state. Finally it sends each
//! change to the cluster as a validate-only request.

mod args;
mod cluster;
mod configs;
mod difference;
mod file;
mod reset;

use std::io::{self, IsTerminal};
use std::process::ExitCode;

pub(crate) use args::{ApplyArgs, DiffArgs};

use difference::{COLUMNS, Difference, Pair};
use file::Declared;

use crate::commands::topic::warn_if_ignored;
use crate::connection::connect;
use crate::terminal::{Color, Exit, Failure, Globals, Page, block_on, confirm, plural, warn};

/// Shows the differences between the file and the cluster.
pub(crate) fn diff(globals: &Globals, args: &DiffArgs) -> Result<ExitCode, Failure> {
    let declared = file::read(&args.file)?;
    block_on(async {
        let client = connect(globals).await?;
        let pairs = cluster::fetch_pairs(&client, declared).await?;
        let differences: Vec<_> = pairs.iter().flat_map(Pair::differences).collect();
        print(globals, "diff", None, &differences)?;
        Ok(if differences.is_empty() { ExitCode::SUCCESS } else { Exit::Differs.into() })
    })
}

/// Makes the cluster match the file. Asks before it adds partitions or resets configs.
pub(crate) fn apply(globals: &Globals, args: &ApplyArgs) -> Result<ExitCode, Failure> {
    let declared = file::read(&args.file)?;
    block_on(async {
        let client = connect(globals).await?;
        let pairs = cluster::fetch_pairs(&client, declared).await?;
        if let Some(failure) = pairs.iter().filter_map(Pair::rejection).reduce(Failure::and) {
            return Err(failure);
        }
        cluster::check(&client, &pairs).await?;
        print_warnings(globals.color(), &pairs);
        if args.dry_run {
            let differences = pairs.iter().flat_map(Pair::differences);
            let differences: Vec<_> = differences.map(|one| one.applied(false)).collect();
            let title = "Planned changes (dry run)";
            print(globals, "apply", Some(title), &differences)?;
            return Ok(ExitCode::SUCCESS);
        }
        let is_interactive = io::stdin().is_terminal() && io::stderr().is_terminal();
        if let Some(consequence) = consequence(&pairs, is_interactive) {
            confirm(globals, &consequence)?;
        }
        let (differences, outcomes) = cluster::change(&client, &pairs).await?;
        print(globals, "apply", None, &differences)?;
        outcomes.finish()
    })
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
            page.table(COLUMNS, differences.iter().map(Difference::cells))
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
