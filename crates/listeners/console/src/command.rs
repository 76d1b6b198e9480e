//! Writes the `tidelog` command that does the same as an action in the console.

use std::fmt::{self, Write};

use tidelog_types::shell_word;

use crate::format::is_hidden;

/// Longer arguments are replaced with a placeholder.
const ARGUMENT_BYTES_MAX: usize = 2_000;

/// A command line that is safe to paste into bash or zsh.
#[derive(Clone, Debug)]
pub(crate) struct Command {
    words: String,
    arguments: Vec<String>,
    options: String,
}

impl Command {
    /// `subject` is the topic, group or queue that the subcommand `words` acts on.
    pub(crate) fn new(words: &str, subject: &str) -> Self {
        Self {
            words: format!("tidelog {words}"),
            arguments: vec![subject.to_owned()],
            options: String::new(),
        }
    }

    /// Adds a positional argument after the subject.
    pub(crate) fn argument(mut self, value: &str) -> Self {
        self.arguments.push(value.to_owned());
        self
    }

    /// Adds an option, unless its value is empty.
    pub(crate) fn option(mut self, name: &str, value: &str) -> Self {
        if !value.is_empty() {
            let separator = if value.starts_with('-') { '=' } else { ' ' };
            self.options += &format!(" --{name}{separator}{}", quote(value));
        }
        self
    }

    /// Like [`Command::option`], for an option whose value must follow an equals sign.
    pub(crate) fn assignment(self, name: &str, value: &str) -> Self {
        self.flag_if(&format!("{name}={}", quote(value)), !value.is_empty())
    }

    pub(crate) fn flag(mut self, name: &str) -> Self {
        self.options += &format!(" --{name}");
        self
    }

    pub(crate) fn flag_if(self, name: &str, is_set: bool) -> Self {
        if is_set { self.flag(name) } else { self }
    }

    /// Pipes one line into the command.
    pub(crate) fn input(mut self, line: &str) -> Self {
        self.words = format!("printf '%s\\n' {} | {}", quote(line), self.words);
        self
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { words, arguments, options } = self;
        let quoted = Vec::from_iter(arguments.iter().map(|it| quote(it))).join(" ");
        match arguments.iter().any(|it| it.starts_with('-') && it != "-") {
            true => write!(f, "{words}{options} -- {quoted}"),
            false => write!(f, "{words} {quoted}{options}"),
        }
    }
}

fn quote(text: &str) -> String {
    if text.len() > ARGUMENT_BYTES_MAX {
        return "\"${TEXT:?set TEXT to the text that is too long to show}\"".to_owned();
    } else if !text.chars().any(|c| c.is_control() || is_hidden(c)) {
        return shell_word(text);
    }
    // A terminal would act on control characters, even inside quotes.
    let mut quoted = "$'".to_owned();
    for byte in text.bytes() {
        match byte {
            b' '..=b'~' if !b"'\\".contains(&byte) => quoted.push(byte.into()),
            _ => write!(quoted, "\\x{byte:02x}").expect("writing to a string cannot fail"),
        }
    }
    quoted + "'"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bash_reads_every_argument_back_unchanged() {
        for text in [
            "plain",
            "a=b",
            "two words",
            "it's",
            "$(id) `id` !!",
            "a\nb\t\x1b[2J",
            "\u{202e}é",
            "~",
            "*",
        ] {
            let script = format!("printf %s {}", quote(text));
            let output = std::process::Command::new("bash").args(["-c", &script]).output().unwrap();
            assert_eq!(String::from_utf8(output.stdout).unwrap(), text);
        }
    }

    #[test]
    fn a_name_is_never_read_as_an_option() {
        let command = Command::new("group seek", "--yes").option("to", "-1").option("topic", "");
        assert_eq!(command.to_string(), "tidelog group seek --to=-1 -- --yes");
    }
}
