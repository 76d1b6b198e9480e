//! Where a command finds its credentials: in flags, environment variables or a context.
//!
//! The first of these that names a token or a user decides who the caller is. No secret is read
//! here: [`Login`](crate::Login) does that when a command connects.

use std::ffi::OsString;
use std::fmt;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use clap::Args;
use serde::{Deserialize, Serialize};
use tidelog_text::expand_home;

use crate::saved_path::saved_path;
use crate::{Failure, shell_word};

pub(crate) const TOKEN: &str = "TIDELOG_TOKEN";
const TOKEN_FILE: &str = "TIDELOG_TOKEN_FILE";
pub(crate) const USER: &str = "TIDELOG_USER";
pub(crate) const PASSWORD: &str = "TIDELOG_PASSWORD";
const PASSWORD_FILE: &str = "TIDELOG_PASSWORD_FILE";

/// All environment variables that hold or name credentials.
pub const VARIABLES: [&str; 5] = [TOKEN, TOKEN_FILE, USER, PASSWORD, PASSWORD_FILE];

/// The flags for credentials, which apply to every command.
#[derive(Args, Clone, Debug, Default)]
pub struct CredentialFlags {
    /// File that holds an API token or an OIDC access token. Falls back to the token in
    /// TIDELOG_TOKEN, then TIDELOG_TOKEN_FILE, then the context
    #[arg(long, global = true, value_name = "FILE", help_heading = "Global options")]
    token_file: Option<PathBuf>,
    /// User to log in as, with a password. Falls back to TIDELOG_USER, then the context
    #[arg(long = "user", global = true, value_name = "NAME", help_heading = "Global options")]
    pub login_user: Option<String>,
    /// File that holds the user's password, or - for stdin. Falls back to the password in
    /// TIDELOG_PASSWORD, then TIDELOG_PASSWORD_FILE, then the context, then a prompt
    #[arg(long, global = true, value_name = "FILE", help_heading = "Global options")]
    pub password_file: Option<PathBuf>,
    /// The secret, once it was read. A command may connect many times, but can read a pipe or
    /// prompt only once.
    #[arg(skip)]
    pub(crate) login: Arc<OnceLock<Login>>,
}

impl CredentialFlags {
    /// Returns the options on the command line, or `None` if there are none.
    pub fn options(&self) -> Option<CredentialOptions> {
        let options = CredentialOptions {
            token_file: self.token_file.as_deref().map(expand_home),
            user: self.login_user.clone(),
            password_file: self.password_file.as_deref().map(expand_home),
            variable: None,
        };
        Some(options).filter(|options| *options != CredentialOptions::default())
    }
}

/// Where to find a token, or a user's password. After [`CredentialOptions::resolve`], it names
/// either a token or a user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CredentialOptions {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) token_file: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) user: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) password_file: Option<PathBuf>,
    /// The environment variable that holds the secret, if no file does.
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub variable: Option<&'static str>,
}

impl CredentialOptions {
    /// Takes the credentials from the flags, or else the environment, or else `context`.
    pub fn resolve(
        flags: &CredentialFlags,
        variable: impl Fn(&str) -> Option<OsString>,
        context: Option<Self>,
    ) -> Result<Option<Self>, Failure> {
        let flags = flags.options().unwrap_or_default();
        let environment = Self::from_variables(variable, flags.user.is_some());
        let layers = [flags, environment, context.unwrap_or_default()];
        let chosen = layers.iter().find(|it| it.has_token() || it.user.is_some());
        match chosen {
            Some(Self { user: Some(_), .. }) if chosen.is_some_and(Self::has_token) => {
                Err(Failure::usage("both a token and a user are set")
                    .next_step("a token identifies its user, so remove one of them"))
            }
            Some(Self { user: Some(user), .. }) => Ok(Some(Self::with_password(user, &layers))),
            _ if layers[0].password_file.is_some() => Err(Self::no_user("--password-file")),
            None if layers[1].has_password() => {
                Err(Self::no_user(layers[1].variable.unwrap_or(PASSWORD_FILE)))
            }
            token => Ok(token.map(|it| match it.variable {
                Some(TOKEN) => Self { variable: Some(TOKEN), ..Self::default() },
                _ => Self { token_file: it.token_file.clone(), ..Self::default() },
            })),
        }
    }

    /// Finds the first password that does not belong to another user.
    fn with_password(user: &str, layers: &[Self]) -> Self {
        let is_theirs = |it: &&Self| it.user.as_deref().is_none_or(|other| other == user);
        let found = layers.iter().filter(is_theirs).find(|it| it.has_password());
        let variable = found.and_then(|it| it.variable).filter(|name| *name == PASSWORD);
        let password_file =
            found.and_then(|it| it.password_file.clone()).filter(|_| variable.is_none());
        Self { token_file: None, user: Some(user.to_owned()), password_file, variable }
    }

    fn no_user(option: &str) -> Failure {
        Failure::usage(format!("{option} is set, but no user is")).next_step("pass --user NAME")
    }

    fn from_variables(variable: impl Fn(&str) -> Option<OsString>, wants_password: bool) -> Self {
        let value = |name: &str| variable(name).filter(|value| !value.is_empty());
        let path = |name| value(name).map(|path| expand_home(path.as_ref()));
        let secrets: &[&str] = if wants_password { &[PASSWORD] } else { &[TOKEN, PASSWORD] };
        Self {
            token_file: path(TOKEN_FILE),
            user: value(USER).map(|user| user.to_string_lossy().trim().to_owned()),
            password_file: path(PASSWORD_FILE),
            variable: secrets.iter().copied().find(|name| value(name).is_some()),
        }
    }

    fn has_token(&self) -> bool {
        self.token_file.is_some() || self.variable == Some(TOKEN)
    }

    fn has_password(&self) -> bool {
        self.password_file.is_some() || self.variable == Some(PASSWORD)
    }

    /// Returns what a context saves: absolute paths, and no reference to the environment. Fails if
    /// a file cannot be read.
    pub fn for_context(mut self) -> Result<Option<Self>, Failure> {
        for path in [&mut self.token_file, &mut self.password_file].into_iter().flatten() {
            if !path.is_file() {
                return Err(Failure::usage("a context needs the path of an existing file")
                    .next_step("check --token-file or --password-file"));
            }
            *path = saved_path(path)?;
        }
        self.variable = None;
        Ok(Some(self).filter(|options| *options != Self::default()))
    }
}

/// Formats the options as flags for a shell, followed by the variable that holds the secret.
impl fmt::Display for CredentialOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let file = |flag, path: &PathBuf| format!("{flag} {}", shell_word(&path.to_string_lossy()));
        let words = [
            self.token_file.as_ref().map(|path| file("--token-file", path)),
            self.user.as_ref().map(|user| format!("--user {}", shell_word(user))),
            self.password_file.as_ref().map(|path| file("--password-file", path)),
            self.variable.map(str::to_owned),
        ];
        f.write_str(&Vec::from_iter(words.into_iter().flatten()).join(" "))
    }
}

/// A secret that authenticates the caller.
#[derive(Clone)]
pub enum Login {
    /// `file` is set if the client can read the token from it again, after it was renewed.
    Token {
        /// The token.
        token: String,
        /// The file that it came from.
        file: Option<PathBuf>,
    },
    /// A user with a password.
    Password {
        /// The user's name.
        user: String,
        /// The password.
        password: String,
    },
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::Globals;

    /// Resolves `flags` and the variables in `set`, with a context for the user ada.
    fn resolve(flags: &str, set: &[(&str, &str)]) -> String {
        let globals = Globals::for_tests(flags);
        let variable = |name: &str| set.iter().find(|it| it.0 == name).map(|it| it.1.into());
        let context = toml::from_str("user = 'ada'\npassword_file = 'ada.pw'").unwrap();
        match CredentialOptions::resolve(&globals.credentials, variable, Some(context)) {
            Ok(options) => options.unwrap().to_string(),
            Err(failure) => failure.to_string(),
        }
    }

    #[test]
    fn flags_beat_variables_and_variables_beat_the_context() {
        assert_eq!(resolve("", &[(TOKEN, "")]), "--user ada --password-file ada.pw");
        assert_eq!(resolve("", &[(TOKEN_FILE, "v")]), "--token-file v");
        assert_eq!(resolve("", &[(TOKEN_FILE, "v"), (TOKEN, "secret")]), TOKEN);
        assert_eq!(resolve("--token-file f", &[(TOKEN, "secret")]), "--token-file f");
        assert_eq!(resolve("", &[(PASSWORD, "secret")]), "--user ada TIDELOG_PASSWORD");
        assert_eq!(
            resolve("--password-file f", &[(PASSWORD, "secret")]),
            "--user ada --password-file f"
        );
    }

    #[test]
    fn a_password_is_never_sent_for_another_user() {
        assert_eq!(resolve("--user bob", &[]), "--user bob");
        assert_eq!(resolve("--user bob", &[(USER, "eve"), (PASSWORD, "secret")]), "--user bob");
        let both = [(TOKEN, "secret"), (PASSWORD, "secret")];
        assert_eq!(resolve("--user bob", &both), "--user bob TIDELOG_PASSWORD");
    }

    #[test]
    fn contradictory_options_are_rejected() {
        assert!(resolve("--user bob --token-file f", &[]).contains("both a token and a user"));
        assert!(resolve("--token-file f --password-file g", &[]).contains("--user NAME"));
    }
}
