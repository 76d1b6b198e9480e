//! Reads the token or password that a command logs in with.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use tidelog_client::Credentials;

use crate::credentials::{Login, PASSWORD, TOKEN, USER};
use crate::{CredentialOptions, Failure, Globals, secret};

impl Login {
    /// Reads the secret that `options` refer to. Later calls return the same secret.
    pub fn read(
        globals: &Globals,
        options: Option<&CredentialOptions>,
    ) -> Result<Option<Self>, Failure> {
        let (Some(options), cached) = (options, &globals.credentials.login) else {
            return Ok(None);
        };
        if let Some(login) = cached.get() {
            return Ok(Some(login.clone()));
        }
        let login = match &options.user {
            Some(user) => Self::Password { user: user.clone(), password: password(user, options)? },
            None => token(options)?,
        };
        Ok(Some(cached.get_or_init(|| login).clone()))
    }

    /// Returns the credentials for a client.
    pub(crate) fn for_client(&self) -> Credentials {
        match self {
            Self::Token { file: Some(file), .. } => Credentials::token_file(file),
            Self::Token { token, .. } => Credentials::token(token),
            Self::Password { user, password } => Credentials::password(user, password),
        }
    }

    /// Returns the value of HTTP's `Authorization` header.
    pub fn authorization(&self) -> String {
        match self {
            Self::Token { token, .. } => format!("Bearer {token}"),
            Self::Password { user, password } => {
                format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))
            }
        }
    }

    /// Returns the environment variables that pass the secret to another `tidelog` process.
    pub fn variables(&self) -> Vec<(&'static str, &str)> {
        match self {
            Self::Token { token, .. } => vec![(TOKEN, token)],
            Self::Password { user, password } => vec![(USER, user), (PASSWORD, password)],
        }
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Login(***)")
    }
}

fn token(options: &CredentialOptions) -> Result<Login, Failure> {
    let Some(path) = &options.token_file else {
        return Ok(Login::Token { token: secret::token(&variable(TOKEN)?, TOKEN)?, file: None });
    };
    let (text, source) = secret::read_file(path, "--token-file")?;
    let token = secret::token(&text, &source)?;
    // The client reads only plain text, and a pipe is empty by now.
    let is_plain =
        path.is_file() && std::fs::read_to_string(path).is_ok_and(|text| text.trim() == token);
    Ok(Login::Token { token, file: is_plain.then(|| path.clone()) })
}

fn password(user: &str, options: &CredentialOptions) -> Result<String, Failure> {
    match (&options.password_file, options.variable) {
        (Some(path), _) => secret::read_password(path, "--password-file"),
        (None, Some(name)) => secret::password(&variable(name)?, name),
        (None, None) if secret::can_prompt() => secret::prompt("Password: "),
        (None, None) => Err(Failure::usage(format!("no password is set for user {user}"))
            .next_step(format!("pass --password-file FILE, or set {PASSWORD}"))),
    }
}

fn variable(name: &str) -> Result<String, Failure> {
    std::env::var(name).map_err(|_| Failure::usage(format!("{name} is not UTF-8")))
}
