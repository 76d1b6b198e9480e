//! Checks the `tidelog` command lines in the documentation against the real command-line
//! definition.

use clap::{Arg, Command, CommandFactory};
use tidelog::args::Cli;

use super::pages::{Kind, Page, Snippet};

/// Wrapper programs that run the command that follows their own flags.
const RUNNERS: [&str; 6] = ["sudo", "time", "timeout", "nice", "watch", "env"];

/// Returns an error for each command line in `page` that uses an unknown command or flag.
pub(super) fn errors(page: &Page) -> Vec<String> {
    let mut root = Cli::command();
    root.build();
    let mut errors = Vec::new();
    for snippet in page.snippets() {
        for words in command_lines(&snippet, &root) {
            if let Err(problem) = walk(&root, &words) {
                errors.push(
                    page.at(snippet.line, &format!("{problem}, in: {}", snippet.text.trim())),
                );
            }
        }
    }
    errors
}

/// Counts the `tidelog` command lines in `page`.
pub(super) fn count(page: &Page) -> usize {
    let root = Cli::command();
    page.snippets().iter().map(|snippet| command_lines(snippet, &root).len()).sum()
}

/// Returns the arguments of every `tidelog` invocation in `piece`.
fn command_lines(snippet: &Snippet, root: &Command) -> Vec<Vec<String>> {
    let text = snippet.text.trim();
    match snippet.kind {
        Kind::Shell => {
            let text = text.strip_prefix("$ ").unwrap_or(text);
            split(text).into_iter().filter_map(tidelog_args).collect()
        }
        Kind::Inline => match text.starts_with("tidelog ") {
            true => split(text).into_iter().filter_map(tidelog_args).collect(),
            false => Vec::new(),
        },
        Kind::Toml => Vec::new(),
        Kind::Plain => config_file_args(text, root).into_iter().collect(),
    }
}

/// Splits a shell line into commands and each command into words, dropping comments and quotes.
fn split(line: &str) -> Vec<Vec<String>> {
    let mut commands = vec![Vec::new()];
    let (mut word, mut quote, mut in_word) = (String::new(), None, false);
    for c in line.chars().chain([' ']) {
        match (quote, c) {
            (Some(open), c) if c == open => quote = None,
            (Some(_), c) => word.push(c),
            (None, '\'' | '"') => (quote, in_word) = (Some(c), true),
            (None, '#') if !in_word => break,
            (None, ' ' | '\t' | '|' | ';' | '&' | '(' | ')') => {
                if in_word {
                    commands.last_mut().expect("never empty").push(std::mem::take(&mut word));
                    in_word = false;
                }
                if !c.is_whitespace() {
                    commands.push(Vec::new());
                }
            }
            (None, c) => {
                word.push(c);
                in_word = true;
            }
        }
    }
    commands
}

/// Returns the arguments that follow `tidelog`, if `words` runs it.
fn tidelog_args(words: Vec<String>) -> Option<Vec<String>> {
    let is_assignment = |word: &&String| {
        word.split_once('=').is_some_and(|(name, _)| {
            name.chars().all(|c| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_')
        })
    };
    let words = &words[words.iter().take_while(is_assignment).count()..];
    let (first, rest) = words.split_first()?;
    let after = |word: &str| Some(&rest[rest.iter().position(|one| one == word)? + 1..]);
    match first.as_str() {
        _ if is_tidelog(first) => Some(rest.to_vec()),
        "cargo" => cargo_args(rest, after("--")?),
        "kubectl" => tidelog_args(after("--")?.to_vec()),
        "docker" | "podman" if after("exec").is_some() => {
            let at = rest.iter().rposition(is_tidelog)?;
            let before = &rest[at.checked_sub(1)?];
            // The container may also be named `tidelog`.
            let is_container = before == "exec" || before.starts_with('-');
            (!is_container).then(|| rest[at + 1..].to_vec())
        }
        "docker" | "podman" if after("run").is_some() => {
            let tagged =
                |word: &str| word.split_once(':').is_some_and(|(_, tag)| !tag.contains('/'));
            let is_image = |word: &String| {
                let name = word.rsplit('/').next().unwrap_or_default();
                name == "tidelog" || (name.starts_with("tidelog:") && tagged(word))
            };
            let at = rest.iter().rposition(is_image)?;
            Some(rest[at + 1..].to_vec())
        }
        runner if RUNNERS.contains(&runner) => wrapped_args(rest),
        _ => None,
    }
}

fn is_tidelog(word: &String) -> bool {
    word == "tidelog" || word.ends_with("/tidelog")
}

/// Handles `cargo run`. Other binaries, such as `tests/sim`, are run that way too, but take only
/// flags.
fn cargo_args(cargo: &[String], args: &[String]) -> Option<Vec<String>> {
    let others = ["-p", "--example", "--bin", "--manifest-path"];
    let of_another = cargo.iter().any(|word| others.contains(&word.as_str()))
        && !cargo.iter().any(|word| word == "tidelog-dev");
    let takes_commands = args.first().is_some_and(|word| !word.starts_with('-'));
    (cargo[0] == "run" && !of_another && takes_commands).then(|| args.to_vec())
}

/// Skips a wrapper's flags, their values and numbers, and parses the wrapped command.
fn wrapped_args(words: &[String]) -> Option<Vec<String>> {
    let mut at = 0;
    while let Some(word) = words.get(at) {
        match word.as_str() {
            "-u" | "-g" | "-n" => at += 2,
            word if word.starts_with(|c: char| c == '-' || c.is_ascii_digit()) => at += 1,
            _ => return tidelog_args(words[at..].to_vec()),
        }
    }
    None
}

/// Parses a command in a systemd or YAML file: `ExecStart=`, `command:`, `args:`.
fn config_file_args(line: &str, root: &Command) -> Option<Vec<String>> {
    let line = line.trim_start_matches("- ");
    let (name, value) = line.split_once([':', '='])?;
    let begins = |word: &str| name.trim_matches('"').starts_with(word);
    if !["Exec", "command", "args", "entrypoint", "test"].into_iter().any(begins) {
        return None;
    }
    let listed = value.replace(['[', ']', ',', '"', '\''], " ");
    let words: Vec<String> = listed.split_whitespace().map(str::to_owned).collect();
    if let Some(at) = words.iter().position(is_tidelog) {
        return Some(words[at + 1..].to_vec());
    }
    // The program name may be omitted because it is the image's entry point.
    words.first().is_some_and(|word| root.find_subcommand(word).is_some()).then_some(words)
}

/// Checks that every subcommand and flag in `words` exists.
fn walk(root: &Command, words: &[String]) -> Result<(), String> {
    let mut command = root;
    let mut words = words.iter().map(|word| word.trim_matches(|c| "[]".contains(c)));
    while let Some(word) = words.next() {
        if is_placeholder(word) || [">", "<", ">>", "2>", "\\"].contains(&word) {
            match command.has_subcommands() {
                true => return Ok(()),
                false => continue,
            }
        }
        if word == "--" {
            return Ok(());
        }
        let is_number = word.get(1..).unwrap_or_default().starts_with(|c: char| c.is_ascii_digit());
        if let Some(long) = word.strip_prefix("--") {
            let (name, given) =
                long.split_once('=').map_or((long, false), |(name, _)| (name, true));
            let flag = find(command, name, |flag| flag.get_long() == Some(name))?;
            if takes_value(flag) && !given {
                words.next();
            }
        } else if word.starts_with('-') && word.len() > 1 && !is_number {
            let letters = &word[1..];
            for (at, letter) in letters.char_indices() {
                let name = letter.to_string();
                let flag = find(command, &name, |flag| flag.get_short() == Some(letter))?;
                if takes_value(flag) {
                    if at + letter.len_utf8() == letters.len() {
                        words.next();
                    }
                    break;
                }
            }
        } else if command.has_subcommands() {
            command = command
                .find_subcommand(word)
                .ok_or_else(|| format!("{} has no command {word}", command.get_name()))?;
        }
    }
    Ok(())
}

fn find<'a>(
    command: &'a Command,
    name: &str,
    is_it: impl Fn(&Arg) -> bool,
) -> Result<&'a Arg, String> {
    let flag = command.get_arguments().find(|flag| is_it(flag));
    flag.ok_or_else(|| format!("{} has no flag {name}", command.get_name()))
}

fn takes_value(flag: &Arg) -> bool {
    flag.get_action().takes_values()
}

/// Returns whether `word` is a placeholder, such as `ID`, `<TOPIC>...` or `…`.
fn is_placeholder(word: &str) -> bool {
    let capitals = |c: char| c.is_ascii_uppercase() || "_-".contains(c);
    word.is_empty()
        || word.contains(['<', '…', '$', '{'])
        || word.starts_with("..")
        || (word.starts_with(|c: char| c.is_ascii_uppercase()) && word.chars().all(capitals))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(file: &str, text: &str, expected: &[&str]) {
        let found = errors(&Page::of(file, text));
        assert_eq!(found.len(), expected.len(), "{text}\n{found:?}");
        for (found, expected) in found.iter().zip(expected) {
            assert!(found.contains(expected), "{found}");
        }
    }

    #[test]
    fn valid_command_lines_pass() {
        for line in [
            "tidelog topic create orders -p 3",
            "$ TIDELOG_BOOTSTRAP=a:1 tidelog consume orders --from -5 -n 3 # --no such thing",
            "echo '{\"--x\":1}' | tidelog produce orders -k user-1 && tidelog topic list -o=json",
            "sudo -u tidelog tidelog server -c /etc/tidelog.toml --check",
            "kubectl -n x exec tidelog-0 -- /usr/bin/tidelog cluster health",
            "kubectl scale statefulset/tidelog --replicas 4",
            "docker run -d --name tidelog -v tidelog:/var/lib/tidelog -e A=1 tidelog:0.1.0",
            "docker exec -it tidelog ls --all",
            "sudo systemctl restart tidelog --now",
            "cargo run --release -- demo --records 100",
            "cargo run --release -p other -- --nonsense",
            "tidelog topic [COMMAND]",
            "tidelog partition move orders/0:4,2,3 --wait=10m",
            "other --flag | tidelog",
        ] {
            check("x.md", &format!("```sh\n{line}\n```\n"), &[]);
        }
        check("x.md", "`tidelog bench …`, `tidelog dump segment FILE`, `tidelog-client --x`", &[]);
        check("x.service", "ExecStart=/usr/bin/tidelog server -c /etc/x.toml", &[]);
        check(
            "x.yaml",
            "command: [\"tidelog\", \"cluster\", \"can-stop\", \"--wait\", \"10m\"]",
            &[],
        );
        check("x.yaml", "  args: [\"other\", \"--flag\"]", &[]);
    }

    #[test]
    fn invalid_command_lines_are_reported_with_their_line() {
        check("x.md", "a\n`tidelog topic paint`", &["x.md:2: topic has no command paint"]);
        check("x.md", "`tidelog topic list --colour`", &["list has no flag colour"]);
        check("x.md", "```text\n$ tidelog topic list -qz\n```", &["x.md:2: list has no flag q"]);
        check("x.md", "```sh\nls | tidelog dance; tidelog list\n```", &["dance", "list"]);
        check("x.yaml", "  args: [\"server\", \"--flag\"]", &["server has no flag flag"]);
        check("x.service", "ExecReload=/opt/tidelog reload", &["no command reload"]);
        for runs in [
            "docker run --rm tidelog",
            "docker run -e A=1 host/tidelog:0.1.0",
            "docker compose exec broker1 tidelog",
            "kubectl exec tidelog-0 -- tidelog",
            "sudo -u tidelog A=1 /usr/bin/tidelog",
            "time nice -n 10 tidelog",
        ] {
            check("x.md", &format!("```sh\n{runs} paint\n```"), &["no command paint"]);
        }
        check("x.md", "```sh\ncargo run -- demo --fast\n```", &["demo has no flag fast"]);
    }
}
