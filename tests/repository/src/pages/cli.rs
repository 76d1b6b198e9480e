//! Generates `docs/cli.md` from the command-line definition, and checks that it is up to date.

use std::fmt::Write;

use clap::{Arg, Command};
use tidelog::help::{self, EXAMPLES_HEADING, GROUPS};

const HEAD: &str = "\
# Command line

The `tidelog` binary is the server, the admin tool and a local cluster for development. This page is
generated from the code and matches `tidelog COMMAND --help`. `tidelog man DIR` writes man pages, and
`tidelog completion SHELL` prints a shell completion script.
";

/// Renders the whole page.
fn page() -> String {
    let mut root = help::command().disable_help_subcommand(true);
    root.build();
    let mut page = HEAD.to_owned();
    describe(&root, "tidelog", &mut page);
    page
}

fn describe(command: &Command, name: &str, page: &mut String) {
    let is_root = name == "tidelog";
    let about = command.get_about().map(ToString::to_string).unwrap_or_default();
    let usage = command.clone().render_usage().to_string();
    let usage = usage.trim_start_matches("Usage:").trim();
    write(page, &format!("\n## {name}\n\n{about}.\n\n```text\n{usage}\n```\n"));
    let own = |argument: &&Arg| {
        let builtin = ["help", "version"].contains(&argument.get_id().as_str());
        !argument.is_hide_set() && !builtin && (is_root || !argument.is_global_set())
    };
    let arguments: Vec<&Arg> = command.get_arguments().filter(own).collect();
    if !arguments.is_empty() {
        write(page, "\n| Argument | Description |\n|---|---|\n");
        for argument in arguments {
            write(page, &row(argument));
        }
    }
    let visible = || command.get_subcommands().filter(|sub| !sub.is_hide_set());
    if is_root {
        for (heading, names) in GROUPS {
            let commands = names.iter().filter_map(|name| command.find_subcommand(name));
            write(page, &command_table(heading, name, commands));
        }
    } else if visible().next().is_some() {
        write(page, &command_table("Command", name, visible()));
    }
    let more = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    let (notes, examples) = more.split_once(EXAMPLES_HEADING).unwrap_or((&more, ""));
    // Preserve the layout of multi-line text, such as an example file.
    match notes.trim_end() {
        "" => {}
        notes if notes.contains('\n') => write(page, &format!("\n```text\n{notes}\n```\n")),
        notes => write(page, &format!("\n{notes}\n")),
    }
    if !examples.is_empty() {
        let lines = Vec::from_iter(examples.lines().map(str::trim_start)).join("\n");
        write(page, &format!("\n{EXAMPLES_HEADING}\n```text\n{lines}\n```\n"));
    }
    for sub in visible() {
        describe(sub, &format!("{name} {}", sub.get_name()), page);
    }
}

fn command_table<'a>(
    heading: &str,
    parent: &str,
    commands: impl Iterator<Item = &'a Command>,
) -> String {
    let row = |command: &Command| {
        let about = command.get_about().map(ToString::to_string).unwrap_or_default();
        let name = command.get_name();
        format!("| [`{name}`](#{}) | {} |\n", anchor(&format!("{parent} {name}")), cell(&about))
    };
    format!("\n| {heading} | Description |\n|---|---|\n{}", String::from_iter(commands.map(row)))
}

/// Renders the table row of one argument: its syntax, then its help.
fn row(argument: &Arg) -> String {
    let form = match argument.get_short() {
        Some(short) if !argument.is_positional() => format!("-{short}, {argument}"),
        _ => argument.to_string(),
    };
    let mut text = argument.get_help().map(ToString::to_string).unwrap_or_default();
    let takes_values = argument.get_action().takes_values();
    let quoted = |words: Vec<String>| {
        words.iter().map(|word| format!("`{word}`")).collect::<Vec<_>>().join(", ")
    };
    let possible = argument.get_possible_values();
    let possible = possible.iter().filter(|value| !value.is_hide_set());
    let possible: Vec<String> = possible.map(|value| value.get_name().to_owned()).collect();
    if takes_values && !possible.is_empty() {
        text += &format!(". One of {}", quoted(possible));
    }
    let defaults = argument.get_default_values().iter();
    let defaults: Vec<String> =
        defaults.map(|value| value.to_string_lossy().into_owned()).collect();
    if takes_values && !defaults.is_empty() {
        text += &format!(". Default: {}", quoted(defaults));
    }
    if let Some(variable) = argument.get_env() {
        text += &format!(". Variable: `{}`", variable.to_string_lossy());
    }
    format!("| `{}` | {} |\n", cell(&form), cell(&text))
}

/// Escapes text for a Markdown table cell.
fn cell(text: &str) -> String {
    text.replace('|', "\\|").replace('\n', " ")
}

/// Returns the link anchor of a heading.
fn anchor(heading: &str) -> String {
    heading.replace(' ', "-")
}

fn write(page: &mut String, text: &str) {
    page.write_str(text).expect("writing to a String cannot fail");
}

#[test]
fn the_page_is_up_to_date() {
    super::assert_page("docs/cli.md", &page());
}

#[test]
fn the_page_matches_the_help() {
    let page = page();
    for words in [
        "## tidelog topic create\n\nCreate ",
        "| `-p, --partitions <N>` |",
        "`-b, --bootstrap <HOST:PORT>`",
        "Variable: `TIDELOG_BROKER_ID`",
        "One of `table`, `wide`, `json`, `jsonl`",
        "Default: `200000`",
        "Exit codes: 0 ok",
    ] {
        assert!(page.contains(words), "{words} is not in\n{page}");
    }
    // Hidden options must not appear, and global options must appear only once.
    for words in ["--exit-with-parent", "--read-back", "tidelog help"] {
        assert!(!page.contains(words), "{words}");
    }
    assert_eq!(page.matches("--no-color").count(), 1);
}
