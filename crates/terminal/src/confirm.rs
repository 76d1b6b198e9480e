//! Confirmation prompts for destructive commands.

use std::io::{self, BufRead, IsTerminal, Write};

use tidelog_text::escape_controls;

use crate::{Failure, Globals, Target};

/// Shows a command's `consequence` and the affected cluster, and asks for confirmation unless `-y`
/// is set.
///
/// # Errors
/// If the user declines, or there is no terminal to prompt on.
pub fn confirm(globals: &Globals, consequence: &str) -> Result<(), Failure> {
    confirm_local(globals, &format!("on {}, {consequence}", Target::find(globals)?))
}

/// Like [`confirm`], for a change that affects no cluster.
///
/// # Errors
/// If the user declines, or there is no terminal to prompt on.
pub fn confirm_local(globals: &Globals, consequence: &str) -> Result<(), Failure> {
    if globals.yes {
        return Ok(());
    }
    if !is_interactive() {
        return Err(Failure::usage(format!(
            "{consequence}; cannot ask for confirmation without a terminal"
        ))
        .next_step("pass -y to confirm"));
    }
    ask(consequence, &mut io::stdin().lock(), &mut io::stderr())
}

/// Whether there is a terminal to prompt on.
pub fn is_interactive() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

fn ask(
    consequence: &str,
    answers: &mut impl BufRead,
    screen: &mut impl Write,
) -> Result<(), Failure> {
    write!(screen, "{}. Continue? [y/N] ", escape_controls(consequence))?;
    screen.flush()?;
    let mut answer = String::new();
    answers.read_line(&mut answer)?;
    match answer.trim().to_ascii_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Failure::new("cancelled; nothing was changed")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_yes_is_yes() {
        let answer = |text: &str| ask("it goes", &mut text.as_bytes(), &mut Vec::new()).is_ok();
        assert!(answer("y\n") && answer("YES\n"));
        assert!(!answer("\n") && !answer("") && !answer("n\n") && !answer("yeah\n"));
    }
}
