//! Reads a user's new password from a file, stdin or a prompt.

use std::path::{Path, PathBuf};

use clap::Args;
use tidelog_terminal::{Failure, Globals, secret};

/// Where the new password comes from.
#[derive(Args, Debug)]
pub(super) struct PasswordArgs {
    /// File that holds the new password, or - for stdin. Without --user, --password-file means the
    /// same. The default is a prompt on a terminal, and stdin otherwise
    #[arg(long, value_name = "FILE")]
    new_password_file: Option<PathBuf>,
    /// Give the user no password, so that it logs in only with tokens
    #[arg(long, conflicts_with = "new_password_file")]
    no_password: bool,
}

impl PasswordArgs {
    /// Returns the new password, and the options with which to connect. Those lack
    /// `--password-file` if it named the new password.
    pub(super) fn read(&self, globals: &Globals) -> Result<(Option<String>, Globals), Failure> {
        let mut globals = globals.clone();
        let password = match &self.new_password_file {
            _ if self.no_password => None,
            Some(path) => Some(secret::read_password(path, "--new-password-file")?),
            None => Some(from_default_source(&mut globals)?),
        };
        Ok((password, globals))
    }
}

fn from_default_source(globals: &mut Globals) -> Result<String, Failure> {
    match globals.credentials.password_file.take() {
        // Guessing wrong would give the user the caller's own password.
        Some(_) if globals.credentials.login_user.is_some() => Err(Failure::usage(
            "with --user, --password-file could be your password or the new one",
        )
        .next_step("name the new one with --new-password-file FILE")),
        Some(path) => secret::read_password(&path, "--password-file"),
        None if secret::can_prompt() => prompt_twice(),
        None => secret::read_password(Path::new("-"), "--new-password-file")
            .map_err(|failure| failure.next_step("pass --password-file FILE, or --no-password")),
    }
}

fn prompt_twice() -> Result<String, Failure> {
    let password = secret::prompt("New password: ")?;
    match secret::prompt("Repeat the new password: ")? == password {
        true => Ok(password),
        false => Err(Failure::new("the passwords differ; nothing was changed")),
    }
}
