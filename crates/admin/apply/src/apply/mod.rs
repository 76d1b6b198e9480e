//! `tidelog apply`, `diff` and `cluster export`: the cluster as files.
//!
//! `input` and `file` read the declarations. For topics, `cluster` fetches the current state and
//! `difference` compares the two. Each other kind has a module that exports it, and that adds steps to a
//! `plan`. `apply` validates before it changes anything: the files alone, then against the current
//! state, and with a validate-only request where the broker has one. The broker also says what the changes
//! put at risk, which decides the prompts and the order of the steps.

mod args;
mod cluster;
mod comparison;
mod configs;
mod declarations;
mod defaults;
mod difference;
mod exchanges;
mod export;
mod file;
mod folder;
mod input;
mod location;
mod passwords;
mod plan;
mod queue_topics;
mod queues;
mod reset;
mod route_users;
mod schemas;
mod security;
mod startup;

use std::process::ExitCode;

use tidelog_terminal::config_value::warn_if_ignored;
use tidelog_terminal::connection::{Risks, connect};
use tidelog_terminal::{
    Color, Exit, Failure, Globals, Page, block_on, confirm, is_interactive, plural, warn,
};

use self::comparison::Comparison;
use self::passwords::ChangedPasswords;
use self::reset::Reset;
pub use args::{ApplyArgs, DiffArgs};
use declarations::Declared;
use difference::{Difference, Pair, columns};
pub use export::{ExportArgs, export};
pub use startup::StartupFiles;

/// Shows the differences between the files and the cluster, and what applying them puts at risk.
pub fn diff(globals: &Globals, args: &DiffArgs) -> Result<ExitCode, Failure> {
    let declared = input::read(&args.files)?;
    block_on(async {
        let client = connect(globals).await?;
        let comparison = Comparison::new(&client, declared, args).await?;
        let differences = Vec::from_iter(comparison.differences());
        print(globals, "diff", None, &differences)?;
        comparison.others.warnings.iter().for_each(|text| warn(globals.color(), text));
        if differences.is_empty() {
            return Ok(ExitCode::SUCCESS);
        }
        Risks::show(globals, &client, &comparison.others.changes).await;
        Ok(Exit::Differs.into())
    })
}

/// Makes the cluster match the files.
pub fn apply(globals: &Globals, args: &ApplyArgs) -> Result<ExitCode, Failure> {
    let declared = input::read(&args.input.files)?;
    block_on(async {
        let client = connect(globals).await?;
        let passwords = match args.update_passwords {
            true => ChangedPasswords::find(globals, &client, &declared).await?,
            false => ChangedPasswords::default(),
        };
        let mut comparison = Comparison::new(&client, declared, &args.input).await?;
        passwords.plan(&mut comparison.others, &client);
        let risks = check(globals, &mut comparison).await?;
        if let Some(summary) = risks.summary().filter(|_| args.non_destructive) {
            return Err(Failure::new(format!("this {summary}"))
                .next_step("nothing was changed: correct the files, or omit --non-destructive"));
        }
        if args.dry_run {
            let differences = Vec::from_iter(
                comparison.differences().map(|difference| difference.applied(false)),
            );
            print(globals, "apply", Some("Planned changes (dry run)"), &differences)?;
            return Ok(ExitCode::SUCCESS);
        }
        ask(globals, &comparison, &risks)?;

        let new_queues = std::mem::take(&mut comparison.new_queues);
        let (differences, outcomes) = comparison.run(&risks).await;
        print(globals, "apply", None, &differences)?;
        queue_topics::warn_if_unprotected(globals, &client, &new_queues).await;
        outcomes.finish()
    })
}

/// Validates the changes, prints their warnings, and returns what they put at risk.
async fn check(globals: &Globals, comparison: &mut Comparison<'_>) -> Result<Risks, Failure> {
    let risks = comparison.check().await?;
    print_warnings(globals.color(), &comparison.topics, &risks);
    comparison.others.warnings.iter().for_each(|text| warn(globals.color(), text));
    risks.warn(globals);
    Ok(risks)
}

fn ask(globals: &Globals, comparison: &Comparison<'_>, risks: &Risks) -> Result<(), Failure> {
    // Without a preview, a script may still create resources and change access.
    let is_harmless = matches!(risks, Risks::Unknown(_)) && !comparison.changes_existing();
    let destruction = risks.question().filter(|_| !is_harmless);
    let consequence = consequence(&comparison.topics, destruction, is_interactive());
    consequence
        .into_iter()
        .chain(removals(&comparison.others.removals))
        .try_for_each(|text| confirm(globals, &text))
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
fn print_warnings(color: Color, pairs: &[Pair], risks: &Risks) {
    for pair in pairs {
        for reset in pair.resets() {
            let Declared { location, name, .. } = &pair.declared;
            let is_at_risk = risks.may_have(|risk| {
                risk.kind == "topic"
                    && risk.name == name.as_str()
                    && risk.records.is_some()
                    && risk.message.contains(reset.key)
            });
            let reset = Reset { is_at_risk, ..reset };
            warn(color, &format!("{location}: topic {name}: {reset}"));
        }
    }
    warn_if_ignored(color, pairs.iter().flat_map(|pair| pair.declared.configs.keys()));
}

/// Describes the changes that the user must confirm: added partitions, and configs that are reset
/// to their defaults. A reset that puts no record at risk needs confirmation only on a terminal.
fn consequence(
    pairs: &[Pair],
    destruction: Option<String>,
    is_interactive: bool,
) -> Option<String> {
    let resets = reset_configs(pairs).filter(|_| is_interactive);
    let effects: Vec<String> =
        resets.into_iter().chain(added_partitions(pairs)).chain(destruction).collect();
    (!effects.is_empty()).then(|| format!("this {}", effects.join(", and ")))
}

fn reset_configs(pairs: &[Pair]) -> Option<String> {
    let count = pairs.iter().map(|pair| pair.resets().len() as u64).sum::<u64>();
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
        assert_eq!(
            consequence(&pairs, None, true).unwrap(),
            "this resets 1 config that the file omits"
        );
        assert_eq!(consequence(&pairs, None, false), None);
        let pairs = [pair("partitions = 2", Some((1, 1, &[("retention.ms", "-1")])))];
        assert!(
            consequence(&pairs, None, true).unwrap().contains("omits, and adds 1 partition to a")
        );
        assert!(
            consequence(&pairs, None, false).unwrap().starts_with("this adds 1 partition to a")
        );
    }
}
