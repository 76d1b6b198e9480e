//! Reads a client's settings from the environment variables of the command line.

use std::ffi::OsString;

use super::ClientBuilder;
use crate::settings::invalid;
use crate::{Credentials, Error};

const DEFAULT_BOOTSTRAP: &str = "127.0.0.1:7071";

/// The variables that name TLS files, with their settings.
const TLS_FILES: [(&str, &str); 3] = [
    ("TIDELOG_TLS_CA", "ssl.ca.location"),
    ("TIDELOG_TLS_CERT", "ssl.certificate.location"),
    ("TIDELOG_TLS_KEY", "ssl.key.location"),
];

type Lookup<'a> = &'a dyn Fn(&str) -> Option<OsString>;

impl ClientBuilder {
    pub(super) fn from_variables(lookup: Lookup<'_>) -> Self {
        read(lookup).unwrap_or_else(|error| {
            let mut builder = Self::new(Vec::new());
            builder.setting_error = Some(error);
            builder
        })
    }
}

fn read(lookup: Lookup<'_>) -> Result<ClientBuilder, Error> {
    let bootstrap =
        text(lookup, "TIDELOG_BOOTSTRAP")?.unwrap_or_else(|| DEFAULT_BOOTSTRAP.to_owned());
    let addresses = bootstrap.split(',').map(str::trim).filter(|address| !address.is_empty());
    let mut builder = ClientBuilder::new(addresses.map(with_port).collect());
    let switch = text(lookup, "TIDELOG_TLS")?.unwrap_or_default();
    let mut uses_tls = match switch.trim().to_ascii_lowercase().as_str() {
        "true" | "1" => true,
        "false" | "0" | "" => false,
        _ => return Err(invalid("TIDELOG_TLS", &switch, "must be true or false")),
    };
    for (variable, key) in TLS_FILES {
        if let Some(path) = text(lookup, variable)? {
            (builder, uses_tls) = (builder.set(key, &path), true);
        }
    }
    if uses_tls {
        builder = builder.set("security.protocol", "SSL");
    }
    Ok(credentials(lookup)?.into_iter().fold(builder, ClientBuilder::credentials))
}

fn credentials(lookup: Lookup<'_>) -> Result<Option<Credentials>, Error> {
    let token = text(lookup, "TIDELOG_TOKEN")?.map(Credentials::token);
    let token = token.or(text(lookup, "TIDELOG_TOKEN_FILE")?.map(Credentials::token_file));
    let unusable = |reason: &str| Err(Error::Credentials { reason: reason.to_owned() });
    match (token, text(lookup, "TIDELOG_USER")?, password(lookup)?) {
        (Some(_), Some(_), _) => unusable("both a token and TIDELOG_USER are set"),
        (None, Some(user), Some(password)) => {
            Ok(Some(Credentials::password(user.trim(), password)))
        }
        (None, Some(_), None) => unusable("TIDELOG_USER is set, but TIDELOG_PASSWORD is not"),
        (None, None, Some(_)) => unusable("a password is set, but TIDELOG_USER is not"),
        (token, None, _) => Ok(token),
    }
}

fn password(lookup: Lookup<'_>) -> Result<Option<String>, Error> {
    const FILE: &str = "TIDELOG_PASSWORD_FILE";
    match (text(lookup, "TIDELOG_PASSWORD")?, text(lookup, FILE)?) {
        (None, Some(path)) => {
            let text = std::fs::read_to_string(&path);
            let text =
                text.map_err(|err| invalid(FILE, &path, format!("cannot read the file: {err}")))?;
            Ok(Some(text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']).to_owned()))
        }
        (password, _) => Ok(password),
    }
}

/// Returns a variable unless it is missing or empty.
fn text(lookup: Lookup<'_>, name: &str) -> Result<Option<String>, Error> {
    let value = lookup(name).filter(|value| !value.is_empty());
    value
        .map(|value| value.into_string().map_err(|_| invalid(name, "", "is not UTF-8")))
        .transpose()
}

/// Adds the default port, as the command line does.
fn with_port(address: &str) -> String {
    if address.ends_with(']') || !address.contains(':') {
        format!("{address}:7071")
    } else {
        address.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(variables: &[(&str, &str)]) -> String {
        let lookup = |name: &str| variables.iter().find(|it| it.0 == name).map(|it| it.1.into());
        let builder = ClientBuilder::from_variables(&lookup);
        builder.setting_error.as_ref().map_or_else(|| format!("{builder:?}"), Error::to_string)
    }

    #[test]
    fn variables_become_settings_or_name_their_mistake() {
        let (user, password) = (("TIDELOG_USER", "ada"), ("TIDELOG_PASSWORD", "s3cret"));
        for (variables, expected) in [
            (&[("TIDELOG_BOOTSTRAP", "")][..], r#"["127.0.0.1:7071"]"#),
            (&[("TIDELOG_BOOTSTRAP", "a, b:1,[::1],")], r#"["a:7071", "b:1", "[::1]:7071"]"#),
            (&[("TIDELOG_TLS_CA", "ca.pem")], "is_on: true"),
            (&[("TIDELOG_TLS", "maybe")], "must be true or false"),
            (&[("TIDELOG_TOKEN_FILE", "t")], "token_file"),
            (&[user, password], r#"password("ada", ***)"#),
            (&[user], "TIDELOG_PASSWORD is not"),
            (&[password], "TIDELOG_USER is not"),
            (&[user, ("TIDELOG_TOKEN", "s3cret")], "both a token and"),
            (&[user, ("TIDELOG_PASSWORD_FILE", "missing")], "cannot read the file"),
        ] {
            let settings = settings(variables);
            assert!(settings.contains(expected) && !settings.contains("s3cret"), "{settings}");
        }
    }
}
