//! Checks the configuration keys, environment variables and metrics that the documentation names.

use std::collections::BTreeSet;

use clap::{Command, CommandFactory};
use tidelog::args::Cli;

use super::pages::{Kind, Page, Snippet, first_column};

/// `TIDELOG_*` variables that are neither configuration keys nor arguments, and what uses them.
const OTHER_VARIABLES: [&str; 14] = [
    "TIDELOG_BINARY",       // deploy/rolling-restart
    "TIDELOG_BOOTSTRAP",    // selects the cluster
    "TIDELOG_COMMIT",       // builds without a git repository
    "TIDELOG_CONFIG",       // the contexts file
    "TIDELOG_CONTEXT",      // selects the cluster
    "TIDELOG_E2E_ROUNDS",   // end-to-end tests
    "TIDELOG_E2E_SEED",     // end-to-end tests
    "TIDELOG_E2E_TALLY",    // end-to-end tests
    "TIDELOG_FAILPOINT",    // fault injection builds
    "TIDELOG_FAULTS",       // fault injection builds
    "TIDELOG_IMAGE",        // the image that Compose runs
    "TIDELOG_NODE_MODULES", // end-to-end tests
    "TIDELOG_PORT",         // set by Kubernetes for a service named tidelog
    "TIDELOG_PYTHON",       // end-to-end tests
];

/// Keys of Kafka's clients that look like keys of our `security` section.
const KAFKA_KEYS: [&str; 1] = ["security.protocol"];

/// The configuration keys and environment variables that exist.
pub(super) struct Known {
    keys: BTreeSet<String>,
    variables: BTreeSet<String>,
}

impl Known {
    /// Collects them from the command-line definition and `docs/config.md`, which another test
    /// checks against the code.
    pub(super) fn read() -> Self {
        let page = Page::read("docs/config.md").expect("docs/config.md exists");
        // The pages call their example network `external`, and the Compose files have `bridge`.
        let examples = ["external.client", "external.kafka", "bridge.client", "bridge.kafka"].map(
            |listener| {
                let text = page.text.replace("NAME.PROTOCOL", listener);
                text.replace("NAME_PROTOCOL", &listener.replace('.', "_").to_uppercase())
            },
        );
        let text = page.text.clone() + &examples.concat();
        let keys = first_column(&text);
        let mut variables: BTreeSet<String> =
            OTHER_VARIABLES.into_iter().map(str::to_owned).collect();
        let rows = text.lines().filter(|line| line.starts_with("| `"));
        variables.extend(rows.filter_map(|row| Some(row.rsplit('`').nth(1)?.to_owned())));
        collect_variables(&Cli::command(), &mut variables);
        variables.extend(tidelog_terminal::tls::VARIABLES.map(str::to_owned));
        variables.extend(tidelog_terminal::credentials::VARIABLES.map(str::to_owned));
        Self { keys, variables }
    }

    /// Returns an error for each unknown key in one of the broker's configuration sections.
    pub(super) fn unknown_keys(&self, page: &Page) -> Vec<String> {
        let snippets = page.snippets();
        // Check top-level keys only in broker configurations: pages also show other programs'
        // files.
        let is_broker_config = snippets.iter().any(|snippet| {
            snippet.kind == Kind::Toml && snippet.text.trim_start().starts_with("data_dir")
        });
        // A mirror's source file has a section `tls` of its own.
        let is_source_file = !is_broker_config && page.text.contains("```toml\nbootstrap = ");
        let mut section = (0, String::new());
        let mut errors = Vec::new();
        for snippet in &snippets {
            let key = match snippet.kind {
                Kind::Inline => in_backticks(&snippet.text).filter(|key| self.is_in_section(key)),
                Kind::Toml if is_source_file => None,
                Kind::Toml | Kind::Plain => {
                    let key = in_toml(snippet, &mut section);
                    key.filter(|key| {
                        self.is_in_section(key) || (is_broker_config && !key.contains('.'))
                    })
                }
                Kind::Shell => None,
            };
            if let Some(key) = key.filter(|key| !self.is_key(key)) {
                errors.push(page.at(snippet.line, &format!("configuration key {key}")));
            }
        }
        errors
    }

    fn is_in_section(&self, name: &str) -> bool {
        let Some((section, rest)) = name.split_once('.') else { return false };
        let prefix = format!("{section}.");
        let dots = |name: &str| name.matches('.').count();
        // A name with more dots belongs to another program, such as Kafka's
        // `log.flush.interval.messages`.
        let is_near = |key: &&String| key.starts_with(&prefix) && dots(name) <= dots(key);
        !rest.is_empty() && !KAFKA_KEYS.contains(&name) && self.keys.iter().any(|key| is_near(&key))
    }

    /// Returns whether `name` is a key, a section, or a key prefix followed by `*`.
    fn is_key(&self, name: &str) -> bool {
        let is_begun = |begin: &str| self.keys.iter().any(|key| key.starts_with(begin));
        match name.strip_suffix('*') {
            Some(begin) => is_begun(begin),
            None => self.keys.contains(name) || is_begun(&format!("{name}.")),
        }
    }

    /// Returns an error for each unknown `TIDELOG_*` variable.
    pub(super) fn unknown_variables(&self, page: &Page) -> Vec<String> {
        let is_begun = |begin: &str| self.variables.iter().any(|name| name.starts_with(begin));
        let mut errors = Vec::new();
        for (line, name) in tokens(&page.text, "TIDELOG_") {
            // `TIDELOG_…` and `TIDELOG_LISTENER_*` are prefixes.
            let known = self.variables.contains(name) || (name.ends_with('_') && is_begun(name));
            if !known {
                errors.push(page.at(line, &format!("variable {name}")));
            }
        }
        errors
    }
}

fn collect_variables(command: &Command, into: &mut BTreeSet<String>) {
    let names = command.get_arguments().filter_map(|argument| argument.get_env());
    into.extend(names.map(|name| name.to_string_lossy().into_owned()));
    command.get_subcommands().for_each(|sub| collect_variables(sub, into));
}

/// Extracts the key from `raft.heartbeat` or `raft.heartbeat = "200ms"`. Ignores file names and
/// calls.
fn in_backticks(text: &str) -> Option<String> {
    let name = text.split([' ', '=', ':']).next()?;
    let fits = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "_.*".contains(c);
    let is_file = [".rs", ".md", ".toml", ".proto"].iter().any(|ending| name.ends_with(ending));
    (name.chars().all(fits) && !is_file).then(|| name.to_owned())
}

/// Returns the key that a TOML line sets, prefixed with the current section of its code block.
fn in_toml(snippet: &Snippet, (last_line, section): &mut (usize, String)) -> Option<String> {
    if snippet.line != *last_line + 1 {
        section.clear();
    }
    *last_line = snippet.line;
    // Check commented-out settings too, since users will uncomment them.
    let text = snippet.text.trim().trim_start_matches("# ");
    if let Some(name) = text.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        *section = format!("{}.", name.0);
        return None;
    }
    let (key, _) = text.split_once('=')?;
    let key = key.trim_end();
    let fits = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "_.".contains(c);
    (!key.is_empty() && key.chars().all(fits)).then(|| format!("{section}{key}"))
}

/// Returns the identifiers that start with `begin`, with their line numbers.
fn tokens<'a>(text: &'a str, begin: &str) -> Vec<(usize, &'a str)> {
    let is_end = |c: char| !c.is_ascii_alphanumeric() && c != '_';
    let mut found = Vec::new();
    for (line, text) in (1..).zip(text.lines()) {
        let words = text.split(is_end).filter(|word| word.starts_with(begin));
        found.extend(words.map(|word| (line, word)));
    }
    found
}

/// Returns an error for each metric that is not in `metrics`. With `None`, every metric is unknown.
pub(super) fn unknown_metrics(page: &Page, metrics: Option<&BTreeSet<String>>) -> Vec<String> {
    let known = |name: &str| metrics.is_some_and(|metrics| is_metric(name, metrics));
    let named = tokens(&page.text, "tidelog_").into_iter();
    // Metric names have no digits: `tidelog_broker1_1` is a container name.
    let named = named.filter(|(_, name)| !name.contains(|c: char| c.is_ascii_digit()));
    // This one is a server property of AMQP.
    let named = named.filter(|(_, name)| *name != "tidelog_version");
    let errors = named.filter(|(_, name)| !is_crate_name(name) && !known(name));
    errors.map(|(line, name)| page.at(line, &format!("metric {name}"))).collect()
}

/// Returns whether `name` is a metric, a histogram series, or a prefix of metric names.
fn is_metric(name: &str, metrics: &BTreeSet<String>) -> bool {
    let series = ["_bucket", "_sum", "_count"];
    let base = series.iter().find_map(|series| name.strip_suffix(series));
    metrics.contains(name)
        || base.is_some_and(|base| metrics.contains(base))
        || (name.ends_with('_') && metrics.iter().any(|metric| metric.starts_with(name)))
}

/// Returns whether `name` is a crate name, as used in log filters, or the fault injection flag.
fn is_crate_name(name: &str) -> bool {
    let crates = [
        "broker", "checker", "client", "core", "fuzz", "log", "proto", "raft", "sim", "state",
        "testing", "types", "faults",
    ];
    name.strip_prefix("tidelog_").is_some_and(|name| crates.contains(&name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_keys_are_reported_with_their_line() {
        let known = Known::read();
        let errors = |path: &str, text: &str| known.unknown_keys(&Page::of(path, text));
        let good = "`raft.heartbeat`, `limits.*`, `log.rs`, `log.flush.ms`, `retention.ms`, \
            `listener.client`\n\
                    ```toml\n[raft]\nheartbeat = \"1s\"\n```\n```toml\nname = 1\n```\n";
        assert_eq!(errors("x.md", good), [""; 0]);
        assert_eq!(errors("x.md", "a\n`raft.tempo`"), ["x.md:2: configuration key raft.tempo"]);
        let text = "```toml\n[listener.client]\nbound = 1\n```\n";
        assert_eq!(errors("x.md", text), ["x.md:3: configuration key listener.client.bound"]);
        let text = "data_dir = \"d\"\ncolour = 3\n# [storage]\n# free = 1\n";
        let expected =
            ["x.toml:2: configuration key colour", "x.toml:4: configuration key storage.free"];
        assert_eq!(errors("x.toml", text), expected);
    }

    #[test]
    fn unknown_variables_are_reported() {
        let known = Known::read();
        let errors = |text: &str| known.unknown_variables(&Page::of("x.yaml", text));
        let good = "TIDELOG_BROKER_ID, TIDELOG_RAFT_HEARTBEAT=1s, `TIDELOG_…`, TIDELOG_LISTENER_*";
        assert_eq!(errors(good), [""; 0]);
        assert_eq!(errors("\nTIDELOG_RAFT_TEMPO: 1"), ["x.yaml:2: variable TIDELOG_RAFT_TEMPO"]);
    }

    #[test]
    fn metrics_are_looked_up_with_their_series() {
        let metrics = BTreeSet::from(["tidelog_sync_seconds".to_owned(), "tidelog_up".to_owned()]);
        let errors = |text: &str| unknown_metrics(&Page::of("x.md", text), Some(&metrics));
        let good = "tidelog_up{a=\"b\"} tidelog_sync_seconds_bucket tidelog_sync_* \
            tidelog_raft=debug \
                    tidelog_broker1_1";
        assert_eq!(errors(good), [""; 0]);
        assert_eq!(errors("tidelog_down"), ["x.md:1: metric tidelog_down"]);
        assert_eq!(unknown_metrics(&Page::of("x.md", "tidelog_up"), None).len(), 1);
    }
}
