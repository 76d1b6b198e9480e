//! Lists the top-level commands under headings.

use std::fmt::Write;

use clap::Command;

/// Each heading with its commands, in the order in which a new user needs them.
pub const GROUPS: [(&str, &[&str]); 8] = [
    ("Topics and records", &["topic", "produce", "consume", "tail", "group"]),
    ("Queues", &["queue", "exchange", "route"]),
    ("Events", &["key", "schema", "transaction", "why"]),
    ("Running brokers", &["dev", "standalone", "server", "doctor", "demo"]),
    (
        "Cluster administration",
        &["cluster", "partition", "connection", "apply", "diff", "mirror", "remote"],
    ),
    ("Security", &["security", "user", "token", "acl", "quota"]),
    ("Diagnostics", &["bench", "debug", "dump"]),
    ("This tool", &["context", "version", "completion", "man"]),
];

/// Replaces the list of commands in the help of `root`.
pub(super) fn add(root: Command) -> Command {
    let (header, literal) = (*root.get_styles().get_header(), *root.get_styles().get_literal());
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    // Writing to a string cannot fail.
    for (heading, names) in GROUPS {
        let _ = writeln!(template, "\n{header}{heading}:{header:#}");
        for command in names.iter().filter_map(|name| root.find_subcommand(name)) {
            let (name, about) =
                (command.get_name(), command.get_about().cloned().unwrap_or_default());
            let _ = writeln!(template, "  {literal}{name:11}{literal:#}  {about}");
        }
    }
    let _ = write!(
        template,
        "\nTo start, run `tidelog dev`. For a command's flags and examples, run `tidelog help COMMAND`.\n\n\
         {header}Global options:{header:#}\n{{options}}{{after-help}}"
    );
    root.help_template(template)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::help::command;

    #[test]
    fn the_help_lists_every_command_once() {
        let mut root = command();
        let mut expected =
            Vec::from_iter(root.get_subcommands().map(|sub| sub.get_name().to_owned()));
        let mut grouped =
            Vec::from_iter(GROUPS.iter().flat_map(|(_, names)| names.iter().copied()));
        expected.sort();
        grouped.sort_unstable();
        assert_eq!(grouped, expected);

        let help = root.render_help().to_string();
        assert!(help.contains("\nQueues:\n  queue        Manage queues"), "{help}");
        assert_eq!(help.matches("\n  topic ").count(), 1, "{help}");
        assert!(help.contains("--bootstrap") && help.contains("Exit codes: "), "{help}");
    }
}
