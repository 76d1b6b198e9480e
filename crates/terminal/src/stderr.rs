//! Prints errors and warnings on stderr.

use std::io::{self, IsTerminal, Write};

use anstyle::{AnsiColor, Style};
use tidelog_text::escape_controls;
use tidelog_types::inventory;

use crate::redaction::hide_tokens;
use crate::{Color, Failure};

/// Prints why a command failed.
pub fn report(failure: &Failure, color: Color) {
    failure.lines().iter().for_each(|line| print_labeled("error", AnsiColor::Red, color, line));
}

/// Prints a warning on stderr.
pub fn warn(color: Color, message: &str) {
    print_labeled("warning", AnsiColor::Yellow, color, &hide_tokens(&escape_controls(message)));
}

/// Names the kinds of state that a move has not carried.
pub fn note_differences(color: Color, path: inventory::Path) {
    print_labeled("note", AnsiColor::Cyan, color, &path.differences());
}

fn print_labeled(label: &str, hue: AnsiColor, color: Color, line: &str) {
    let style = match io::stderr().is_terminal() && color.is_allowed() {
        true => hue.on_default().bold(),
        false => Style::new(),
    };
    // Ignore a failed write. If stderr is closed, the exit code is the only way to report an error.
    let _ = writeln!(io::stderr(), "{style}{label}{style:#}: {line}");
}
